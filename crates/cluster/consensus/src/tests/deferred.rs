//! Entries that a new leader defers until its first commit.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, RaftSnapshotBuilder};
use portcullis_fault::Points;
use portcullis_lease::Faults;
use portcullis_model::NodeId;
use tempfile::TempDir;
use tokio::sync::watch;

use super::suite::{Nowhere, open};
use crate::clock::SystemClock;
use crate::convert::log_id;
use crate::group::origin;
use crate::leases::Leases;
use crate::peer::Position;
use crate::state_machine::StateMachine;
use crate::types::Entry;

struct Replica {
    machine: StateMachine,
    leases: Arc<Leases>,
    published: watch::Receiver<u64>,
    _folder: TempDir,
}

impl Replica {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (log, store) = open(folder.path(), 1);
        let (sender, published) = watch::channel(0);
        let origin = origin(NodeId(1), &log, &store, u64::MAX, Faults::default()).unwrap();
        let leases = Leases::new(origin, Arc::new(SystemClock), Arc::new(Nowhere), Points::default());
        let machine = StateMachine::new(store, sender, Arc::clone(&leases)).unwrap();
        Self { machine, leases, published, _folder: folder }
    }

    fn leading(term: u64) -> Self {
        let replica = Self::new();
        assert!(replica.leases.lead(term, &[BTreeSet::from([1, 2, 3])]));
        replica
    }

    async fn apply(&mut self, term: u64, indexes: RangeInclusive<u64>) {
        let entry = |index| Entry { log_id: log_id(Position { term, index }), payload: EntryPayload::Blank };
        self.machine.apply(futures::stream::iter(indexes.map(|index| Ok((entry(index), None))))).await.unwrap();
    }
}

#[tokio::test]
async fn a_snapshot_replaces_deferred_entries() {
    let mut source = Replica::new();
    source.leases.proved_visible(5);
    source.apply(1, 0..=5).await;
    for is_known_visible in [true, false] {
        let mut replica = Replica::leading(2);
        replica.apply(1, 0..=3).await;
        assert_eq!(*replica.published.borrow(), 0, "entries were applied before they were visible");
        if is_known_visible {
            replica.leases.proved_visible(5);
        }
        let snapshot = source.machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        replica.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        assert_eq!(*replica.published.borrow(), 5);

        // A deferred entry that was kept would now be applied on top of the snapshot.
        replica.leases.proved_visible(6);
        replica.apply(3, 6..=6).await;
        assert_eq!(*replica.published.borrow(), 6);
    }
}

#[tokio::test]
#[should_panic(expected = "defers only earlier entries")]
async fn an_entry_of_the_own_term_is_never_deferred() {
    Replica::leading(2).apply(2, 1..=1).await;
}
