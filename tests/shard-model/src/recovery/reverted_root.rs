//! The root's folders are put back from a snapshot, and it runs without a recovery (S7).

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use portcullis_machine::shard::{CopiedHistory, HistoryHash, Records};
use portcullis_model::{GroupId, Revision};

use super::accident::Accident;
use super::cluster::{Cluster, Group, ROOT, SHARDS, TENANTS, parsed};
use super::properties::{NEWEST_DATA, REMOVALS_HOLD, Violation};
use super::{Mutant, Operation, operate};

impl Cluster {
    pub(super) fn may_follow(&self, shard: GroupId) -> bool {
        let root = &self.groups[&ROOT];
        let own = &self.groups[&shard].state;
        let Some(last) = own.history_hash() else { return true };
        if self.has(Mutant::IgnoresHistory) && last.position <= root.revision {
            return true;
        }
        let copied = CopiedHistory { last, is_serving: own.shard_progress().unwrap().unwrap().is_serving };
        copied.may_follow(root.history_hash(last.position), &root.successions)
    }
}

impl Group {
    /// Stands for the hash of the audit log, in which two histories differ from the revision after their fork.
    pub(super) fn history_hash(&self, position: Revision) -> HistoryHash {
        let mut hasher = DefaultHasher::new();
        for change in self.log.iter().filter(|change| change.revision <= position) {
            (change.revision.0, self.reverted_to.is_some_and(|fork| fork < change.revision)).hash(&mut hasher);
        }
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&hasher.finish().to_be_bytes());
        HistoryHash { position, hash }
    }
}

/// Takes the root back to before an operation, lets it pass the shards' positions, and then recovers it from the same snapshot.
fn revert_root(mutant: Option<Mutant>, home: &str, operation: Operation) -> Result<(), Violation> {
    let mut cluster = Cluster::new(mutant, false, &[(TENANTS[0], home), (TENANTS[1], SHARDS[0])]);
    let snapshot = cluster.history[&ROOT].len() - 1;
    operate(&mut cluster, operation)?;
    let before = cluster.clone();
    let mut root = Group::clone(&cluster.history[&ROOT][snapshot]);
    root.reverted_to = Some(root.revision);
    cluster.groups.insert(ROOT, Rc::new(root));
    while cluster.groups[&ROOT].revision <= before.groups[&ROOT].revision {
        cluster.grant_everywhere();
        cluster.revoke();
        cluster.copy_everywhere();
        for (shard, earlier) in before.groups.iter().filter(|(shard, _)| **shard != ROOT) {
            let tenant = parsed(TENANTS[0]);
            if cluster.groups[shard].generation(&tenant) != earlier.generation(&tenant) {
                return Err(Violation(NEWEST_DATA, cluster.trace()));
            }
            // It would confirm revocations that it lacks, or take back rights that it has seen revoked.
            if cluster.may_follow(*shard) {
                return Err(Violation(REMOVALS_HOLD, cluster.trace()));
            }
        }
    }
    // The accident loses this root, which until then tells what should survive.
    cluster.groups.insert(ROOT, Rc::clone(&before.groups[&ROOT]));
    Accident { restores: vec![(ROOT, snapshot)], ..Accident::default() }.happen(&mut cluster)?;
    cluster.check_usable()
}

#[test]
fn no_shard_follows_a_reverted_root_until_it_is_recovered() {
    let tenant = TENANTS[0];
    let mut operations = vec![Operation::Revoke, Operation::Delete(tenant)];
    operations.extend(SHARDS.into_iter().flat_map(|to| [Operation::Move(tenant, to), Operation::Recreate(tenant, to)]));
    for operation in operations {
        for home in SHARDS {
            revert_root(None, home, operation).unwrap();
            assert!(revert_root(Some(Mutant::IgnoresHistory), home, operation).is_err(), "{operation:?} in {home}");
        }
    }
}
