//! Checks that nodes have the same state at the same revision and that no node failed, whichever faults were injected.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{History, StateHash, TreeRoot};

use super::{Checker, Findings, Rule, Violation};

/// The checker. It applies to every workload.
pub const CHECKER: Checker =
    Checker { name: "agreement", what: "nodes have the same state at the same revision, and none fails", analyse };

/// The result of comparing the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreed {
    /// Divergences and node failures.
    pub violations: Vec<Violation>,
    /// Nodes that reported no final state hash, or reported it at a different revision than the others.
    pub silent: Vec<u64>,
    /// The number of revisions at which more than one node reported a state hash.
    pub compared: usize,
    /// The number of audit log sizes at which more than one node reported a root.
    pub logs: usize,
}

fn analyse(history: &History) -> Findings {
    let Agreed { violations, silent, compared, logs } = check(history);
    if let Some(system) = &history.run.system {
        let facts = vec![format!("no states compared: {system} exposes no state hashes")];
        return Findings { violations, facts, ..Findings::default() };
    }
    let doubts = silent.iter().map(|node| format!("node {node} did not report its final state hash")).collect();
    let facts = vec![format!("states compared at {compared} revisions, and audit logs at {logs} sizes")];
    Findings { violations, doubts, facts, ..Findings::default() }
}

/// Compares the nodes.
pub fn check(history: &History) -> Agreed {
    let mut by_revision: BTreeMap<u64, Vec<&StateHash>> = BTreeMap::new();
    for hash in &history.hashes {
        by_revision.entry(hash.revision).or_default().push(hash);
    }
    let compared = by_revision.values().filter(|hashes| hashes.iter().any(|hash| hash.node != hashes[0].node)).count();
    let mut agreed = Agreed { compared, ..Agreed::default() };
    for (revision, hashes) in &by_revision {
        if hashes.iter().any(|other| other.hash != hashes[0].hash) {
            let text: Vec<String> = hashes.iter().map(|hash| format!("node {} has {}", hash.node, hash.hash)).collect();
            agreed.violations.push(wrong(Rule::Agreement, format!("at revision {revision} {}", text.join(", "))));
        }
    }
    let mut by_size: BTreeMap<u64, Vec<&TreeRoot>> = BTreeMap::new();
    for root in &history.roots {
        by_size.entry(root.size).or_default().push(root);
    }
    agreed.logs = by_size.values().filter(|roots| roots.iter().any(|root| root.node != roots[0].node)).count();
    for (size, roots) in &by_size {
        if roots.iter().any(|other| other.root != roots[0].root) {
            let text: BTreeSet<String> =
                roots.iter().map(|root| format!("node {} says {}", root.node, root.root)).collect();
            let text = text.into_iter().collect::<Vec<_>>().join(", ");
            agreed.violations.push(wrong(Rule::Agreement, format!("of the first {size} leaves {text}")));
        }
    }
    let last = by_revision.last_key_value().map_or_default(|(_, hashes)| hashes.as_slice());
    agreed.silent = history.remaining().filter(|node| last.iter().all(|hash| hash.node != *node)).collect();
    let alarms = history.alarms.iter().map(|alarm| wrong(Rule::Health, format!("node {}: {}", alarm.node, alarm.what)));
    agreed.violations.extend(alarms);
    agreed
}

fn wrong(rule: Rule, detail: String) -> Violation {
    Violation { rule, key: None, operations: Vec::new(), events: Vec::new(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::history;
    use crate::history::{Alarm, Retired};

    fn agreed(hashes: &[(u64, u64, &str)]) -> Agreed {
        let mut history = history([]);
        history.hashes = hashes
            .iter()
            .map(|(node, revision, hash)| StateHash { node: *node, revision: *revision, hash: (*hash).to_owned() })
            .collect();
        check(&history)
    }

    #[test]
    fn nodes_with_equal_state_pass() {
        let same = agreed(&[(1, 5, "cd"), (2, 5, "cd"), (1, 9, "ab"), (2, 9, "ab"), (3, 9, "ab")]);
        assert_eq!(same, Agreed { compared: 2, ..Agreed::default() });
    }

    #[test]
    fn a_diverged_node_is_detected() {
        let found = agreed(&[(1, 9, "ab"), (2, 9, "ab"), (3, 9, "cd")]);
        assert_eq!(found.violations[0].rule, Rule::Agreement);
        assert!(found.violations[0].detail.contains("node 3 has cd"));
        let before = agreed(&[(1, 5, "cd"), (2, 5, "ef"), (1, 9, "ab"), (2, 9, "ab"), (3, 9, "ab")]);
        assert_eq!(before.violations.len(), 1, "even if the nodes converge later");
    }

    #[test]
    fn a_changed_audit_log_root_is_detected() {
        let root = |node, size, root: &str| TreeRoot { node, size, root: root.to_owned() };
        let mut history = history([]);
        history.roots = vec![root(1, 5, "ab"), root(2, 5, "ab"), root(1, 9, "cd"), root(2, 9, "cd"), root(1, 5, "ab")];
        assert_eq!((check(&history).violations.len(), check(&history).logs), (0, 2));
        history.roots.push(root(1, 5, "ef"));
        let found = check(&history).violations;
        assert_eq!(found[0].detail, "of the first 5 leaves node 1 says ab, node 1 says ef, node 2 says ab");
    }

    #[test]
    fn a_node_without_a_final_hash_is_inconclusive() {
        assert_eq!(agreed(&[(1, 9, "ab"), (3, 9, "ab")]).silent, [2]);
        assert_eq!(agreed(&[(1, 9, "ab"), (2, 8, "cd"), (3, 9, "ab")]).silent, [2]);
        assert_eq!(agreed(&[]).silent, [1, 2, 3]);
    }

    #[test]
    fn a_retired_node_needs_no_final_hash() {
        let mut history = history([]);
        history.retired.push(Retired { node: 2, at_us: 1, why: "its log is damaged".to_owned() });
        assert_eq!(check(&history).silent, [1, 3]);
    }

    #[test]
    fn a_failed_node_is_detected() {
        let mut history = history([]);
        history.alarms.push(Alarm { node: 2, what: "it ended with exit status: 1".to_owned() });
        assert_eq!(check(&history).violations[0].rule, Rule::Health);
    }
}
