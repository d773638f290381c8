//! Checks the same property as [`linearizable`](super::linearizable) without a search, by trusting revisions.
//!
//! A grant's writes, in revision order, create its versions; no-op writes create none. A check at a revision observes
//! the version current at that revision. Two conditions must hold. First, the decision matches that version. Second, no
//! operation observes an older version than one that returned before it was invoked, nor a version before the write
//! that created it was invoked. A single time-ordered pass over invocations and returns verifies this.
//!
//! If a grant has a write with an unknown outcome, its versions are unknown and it is left to the search.

use crate::history::{Action, Answer, History, Key, Operation};
use crate::nemesis::Nemesis;

use super::{Checker, Findings, Rule, Violation, wrong};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "revision", what: "responses match their revisions, and revisions are monotonic", analyse };

/// The result of the check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passed {
    /// At most one violation per grant.
    pub violations: Vec<Violation>,
    /// Grants whose versions are not known.
    pub unknown: Vec<Key>,
}

fn analyse(history: &History) -> Findings {
    if let Some(system) = &history.run.system {
        let facts = vec![format!("nothing checked by revision: the revisions of {system} are unknown")];
        return Findings { facts, ..Findings::default() };
    }
    if history.run.nemeses.iter().any(|name| name == Nemesis::Move.name()) {
        let facts = vec!["nothing checked by revision: the tenant moves, and each shard counts its own".to_owned()];
        return Findings { facts, ..Findings::default() };
    }
    let Passed { violations, unknown } = check(history);
    let judged = history.by_key().len() - unknown.len();
    Findings { violations, facts: vec![format!("{judged} grants checked by revision")], ..Findings::default() }
}

/// Checks every grant.
pub fn check(history: &History) -> Passed {
    let mut passed = Passed::default();
    for (key, operations) in history.by_key() {
        match Versions::of(&operations) {
            Some(versions) => passed.violations.extend(wrong_among(&operations, &versions)),
            None => passed.unknown.push(key),
        }
    }
    passed
}

/// The versions of a grant, each as its first revision and its value.
struct Versions(Vec<(u64, bool)>);

impl Versions {
    fn of(operations: &[&Operation]) -> Option<Self> {
        let mut writes = Vec::new();
        for operation in operations.iter().filter(|operation| operation.may_have_written()) {
            writes.push((operation.revision()?, operation.action == Action::Grant));
        }
        writes.sort_unstable();
        writes.insert(0, (0, false));
        writes.dedup_by_key(|(_, allows)| *allows);
        Some(Self(writes))
    }

    /// Returns the index and value of the version that is current at a revision.
    fn at(&self, revision: u64) -> (usize, bool) {
        // INVARIANT: the first version begins at 0.
        let number = self.0.partition_point(|(from, _)| *from <= revision) - 1;
        (number, self.0[number].1)
    }

    /// Returns whether an operation is the write that created this version.
    fn is_made_by(&self, operation: &Operation, number: usize) -> bool {
        operation.action.is_write() && operation.revision() == Some(self.0[number].0)
    }
}

/// Returns the first violation.
fn wrong_among(operations: &[&Operation], versions: &Versions) -> Option<Violation> {
    let answered: Vec<(&Operation, usize)> =
        operations.iter().filter_map(|operation| Some((*operation, versions.at(operation.revision()?).0))).collect();
    for (operation, _) in &answered {
        let expected = operation.revision().map(|revision| versions.at(revision).1);
        let text = match operation.answer() {
            Some(Answer::Allow) => Some(true),
            Some(Answer::Deny) => Some(false),
            Some(Answer::Done) | None => expected,
        };
        if text != expected {
            return Some(wrong(Rule::AnswerOfRevision, &[operation]));
        }
    }
    // INVARIANT: operations are sorted by invocation time.
    let mut returns = answered.clone();
    returns.sort_by_key(|(operation, _)| operation.completed_us);
    let mut returned = returns.into_iter().peekable();
    let mut newest: Option<(&Operation, usize)> = None;
    for (operation, version) in answered {
        while let Some(before) = returned.next_if(|(before, _)| before.completed_us < operation.invoked_us) {
            newest = newest.filter(|(_, newest)| *newest >= before.1).or(Some(before));
        }
        let made = versions.is_made_by(operation, version);
        if let Some((before, _)) = newest.filter(|(_, newest)| *newest > version || made && *newest == version) {
            return Some(wrong(Rule::RevisionOrder, &[before, operation]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::checker::linearizable;
    use crate::history::samples::{check as asked, done, fail, history, unknown};
    use Answer::{Allow, Deny};

    fn found(operations: &[Operation]) -> Vec<Rule> {
        check(&history(operations.to_vec())).violations.into_iter().map(|violation| violation.rule).collect()
    }

    fn grant() -> Operation {
        done(Action::Grant, 0, 10, 5)
    }

    fn revoke() -> Operation {
        done(Action::Revoke, 50, 60, 7)
    }

    #[test]
    fn a_valid_history_passes() {
        assert!(found(&[grant(), revoke(), asked(Allow, 20, 21, 6), asked(Deny, 61, 62, 7)]).is_empty());
        assert!(found(&[grant(), revoke(), asked(Allow, 51, 70, 6), asked(Deny, 51, 52, 7)]).is_empty());
        assert!(found(&[grant(), fail(Action::Revoke, 11, 12), asked(Allow, 20, 21, 6)]).is_empty());
    }

    #[test]
    fn a_decision_that_does_not_match_its_revision_is_detected() {
        assert_eq!(found(&[grant(), asked(Deny, 11, 12, 5)]), [Rule::AnswerOfRevision]);
        assert_eq!(found(&[grant(), revoke(), asked(Allow, 51, 52, 7)]), [Rule::AnswerOfRevision]);
        assert_eq!(found(&[asked(Allow, 1, 2, 9)]), [Rule::AnswerOfRevision]);
    }

    #[test]
    fn an_older_version_after_a_newer_one_is_found() {
        assert_eq!(found(&[grant(), revoke(), asked(Allow, 61, 62, 6)]), [Rule::RevisionOrder]);
        assert_eq!(found(&[grant(), asked(Deny, 11, 12, 4)]), [Rule::RevisionOrder]);
        let back = [grant(), revoke(), asked(Deny, 51, 52, 7), asked(Allow, 53, 54, 6)];
        assert_eq!(found(&back), [Rule::RevisionOrder]);
        let writes = [grant(), done(Action::Revoke, 11, 12, 4)];
        assert_eq!(found(&writes), [Rule::RevisionOrder], "the later write has the smaller revision");
        let foreseen = [asked(Allow, 0, 1, 5), done(Action::Grant, 2, 10, 5)];
        assert_eq!(found(&foreseen), [Rule::RevisionOrder], "the check observed a write before it was invoked");
    }

    #[test]
    fn a_write_that_changes_nothing_makes_no_version() {
        let again = done(Action::Revoke, 70, 80, 9);
        assert!(found(&[grant(), revoke(), again, asked(Deny, 90, 91, 8)]).is_empty());
    }

    #[test]
    fn a_grant_with_an_unknown_write_is_left_to_the_search() {
        let passed = check(&history([grant(), unknown(Action::Revoke, 11, 12), asked(Allow, 20, 21, 5)]));
        assert_eq!((passed.violations.len(), passed.unknown), (0, vec![Key(1)]));
    }

    /// Generates possibly inconsistent operations, each with the revision that a correct node would report.
    fn calls() -> impl Strategy<Value = Vec<Operation>> {
        let call = (0..3_u8, 0..40_u64, 0..12_u64, any::<bool>(), 0..12_u64);
        proptest::collection::vec(call, 1..9).prop_map(|calls| {
            let calls =
                calls.into_iter().enumerate().map(|(place, (action, from, lasts, allows, revision))| match action {
                    0 => done(Action::Grant, from, from + lasts, 2 * place as u64 + 1),
                    1 => done(Action::Revoke, from, from + lasts, 2 * place as u64 + 1),
                    _ => asked(if allows { Allow } else { Deny }, from, from + lasts, 2 * revision),
                });
            calls.collect()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        /// This checker accepts nothing that the search rejects, because it requires one specific order out of many.
        #[test]
        fn what_passes_here_passes_the_search(operations in calls()) {
            let history = history(operations);
            if check(&history).violations.is_empty() {
                prop_assert!(linearizable::check(&history).violations.is_empty());
            }
        }
    }
}
