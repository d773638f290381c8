//! Direct acknowledgement (R5b): when the forwarder, which is the node that received a write, may acknowledge it without
//! waiting to hear that the entry is visible, or to hear from the leader that it is committed.
//!
//! **Which holders could miss the entry.** Any holder that could still serve a read without the entry either had a live
//! session at the leader after the append, or has been granted a lease since. A lease of the second kind is unusable
//! until its holder has the entry. So the forwarder waits for the sessions that the leader lists. It never stops waiting
//! for one because its lease should have expired: the holder may have renewed the lease, which keeps the old barrier.
//! If the forwarder cannot get the acknowledgements, it waits until the entry is visible.
//!
//! **Whether the entry is committed.** Voters report what they have on disk ([`Stored`]), and the forwarder counts as the
//! leader would. An entry of epoch e is committed once a majority of the voters (of both sets, in a joint membership)
//! has received it or a later entry of e from the leader of e and written it to disk. This holds whether or not that
//! leader knows it or is still the leader, because it depends only on the order of those voters' actions: each
//! submitted the entry to its disk before it granted any vote in a newer epoch. A later leader needs a vote from one of
//! them, and that voter rejects any candidate whose log ends before the entry. So every later leader has the entry, and
//! it is never truncated. Nothing that the voters do afterwards (voting, restarting, losing power) changes this, so
//! their reports may arrive arbitrarily late.
//!
//! A voter that received the entry from the leader of a *newer* epoch proves nothing, because it may have voted earlier
//! for a candidate that lacks the entry. Nor does a stored entry of a newer epoch, because the entry at that index may
//! be a different one.
//!
//! **Which nodes are voters** is determined by the leader's log up to the entry. The leader may read the membership
//! later, just as it may when it commits the entry itself. If the membership is joint by then, that only requires more
//! acknowledgements. If the new set alone votes by then, the joint membership is committed. An entry before the joint
//! membership is committed with it, and an entry after it is safe, because any leader elected from then on needs a
//! majority of the new set. A change of one voter has no joint membership, and needs none: every majority of the new set
//! overlaps every majority of the old one, and a further change waits until this one is committed. The leader must not
//! read the membership before the append.
//!
//! A direct acknowledgement declares nothing visible; only the leader does that. However, the leader may then be
//! unaware that an entry already acknowledged to a client is committed. Its read index therefore covers every entry
//! that it has listed ([`Leader::answerable`](crate::Leader::answerable)). A later leader does not know these listings
//! and does not need to: it returns no read index until an entry of its own is committed, and that entry comes after
//! them.

use std::collections::BTreeSet;

use portcullis_fault::{Fault, Faults};
use serde::{Deserialize, Serialize};

use crate::holder::Registered;
use crate::log::{Epoch, Position};
use crate::round::is_majority;

/// The listing that the leader sends to the forwarder after it has appended an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Listed {
    pub entry: Position,
    /// The sessions that were live at that time, as pairs of node and incarnation.
    pub sessions: BTreeSet<(u64, u64)>,
    /// The voters: one set, or two in a joint membership. Read after the append.
    pub voters: Vec<BTreeSet<u64>>,
}

/// A voter's report of what is on its disk. It stays valid across restarts, so it names no incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stored {
    /// The reporting node.
    pub node: u64,
    /// The log is on disk up to this entry, as received from the leader of the entry's epoch.
    pub entry: Position,
}

impl Stored {
    /// Returns the report that `node` may send once entries up to `last`, received from the leader of epoch `leader`,
    /// are on its disk. Returns `None` if `last` is from an older epoch, or if the node's vote named no leader at the
    /// time.
    pub fn new(node: u64, leader: Option<Epoch>, last: Position, faults: Faults) -> Option<Self> {
        // An entry relayed by a later leader can still be overwritten although a majority stores it (Raft, figure 8).
        let is_own = leader == Some(last.epoch) || leader.is_some() && faults.has(Fault::StoredFromAnybody);
        (is_own && last.index > 0).then_some(Self { node, entry: last })
    }
}

/// The forwarder's state for one write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DirectAck {
    entry: Position,
    /// The listed sessions that have not acknowledged the entry.
    lacking: BTreeSet<(u64, u64)>,
    voters: Vec<BTreeSet<u64>>,
    /// The nodes that have the entry on disk.
    stored_by: BTreeSet<u64>,
    is_committed: bool,
    faults: Faults,
}

impl DirectAck {
    /// Starts from the leader's listing. The caller must replay any reports that arrived before it.
    pub fn new(listed: Listed) -> Self {
        let Listed { entry, sessions, voters } = listed;
        let stored_by = BTreeSet::new();
        let faults = Faults::default();
        Self { entry, lacking: sessions, voters, stored_by, is_committed: false, faults }
    }

    /// Returns the write's entry.
    pub fn entry(&self) -> Position {
        self.entry
    }

    /// Records a holder's registration. A registration by another incarnation does not apply to the listed one.
    ///
    /// Registering an entry of a newer epoch also suffices: if this entry is committed in its epoch, it precedes all
    /// entries of newer epochs.
    pub fn registered(&mut self, registered: Registered) {
        if registered.entry >= self.entry {
            self.lacking.remove(&(registered.node, registered.incarnation));
        }
    }

    /// Records what a node has on disk. Only voters and only entries of this epoch are counted; a newer epoch proves
    /// nothing here.
    pub fn stored(&mut self, stored: Stored) {
        let Stored { node, entry } = stored;
        let is_of_epoch = entry.epoch == self.entry.epoch || self.faults.has(Fault::StoredOfAnyEpoch);
        if !is_of_epoch || entry.index < self.entry.index {
            return;
        }
        // Learners are recorded too; `is_majority` ignores them.
        self.stored_by.insert(node);
        let by_all = |voters: &BTreeSet<u64>| self.stored_by.len() * 2 > voters.len();
        self.is_committed |= if self.faults.has(Fault::LearnersCount) {
            self.voters.iter().all(by_all)
        } else {
            is_majority(&self.voters, &self.stored_by)
        };
    }

    /// Records a leader's report that everything up to `entry`, which is of that leader's epoch, is committed. A commit
    /// in another epoch proves nothing, because the index may hold a different entry.
    pub fn committed(&mut self, entry: Position) {
        self.is_committed |= entry.epoch == self.entry.epoch && entry.index >= self.entry.index;
    }

    /// Returns whether the write may be acknowledged, because no read that begins from now on can miss the entry.
    pub fn may_answer(&self) -> bool {
        // The commit makes the write survive a change of leader, and the registrations make every holder's reads see
        // it.
        self.is_committed && self.lacking.is_empty()
    }

    /// Returns the node and incarnation of each session that has not acknowledged the entry.
    pub fn lacking(&self) -> impl Iterator<Item = (u64, u64)> {
        self.lacking.iter().copied()
    }

    /// Enables the mutants in `faults`.
    pub fn with_mutants(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A forwarder for entry 2.5, which incarnation 7 of nodes 1 and 3 must acknowledge.
    fn direct_ack() -> DirectAck {
        direct_ack_of(&[(1, 7), (3, 7)], &[&[1, 2, 3]])
    }

    fn direct_ack_of(sessions: &[(u64, u64)], voters: &[&[u64]]) -> DirectAck {
        let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
        DirectAck::new(Listed { entry: Position::new(2, 5), sessions: sessions.iter().copied().collect(), voters })
    }

    fn stored(node: u64, entry: Position) -> Stored {
        Stored { node, entry }
    }

    fn registered(node: u64, incarnation: u64, entry: Position) -> Registered {
        Registered { node, incarnation, entry }
    }

    #[test]
    fn r5b_a_write_is_acknowledged_once_committed_and_registered_by_all_listed() {
        let mut direct_ack = direct_ack();
        direct_ack.registered(registered(1, 7, Position::new(2, 5)));
        direct_ack.committed(Position::new(2, 6));
        assert!(!direct_ack.may_answer());
        assert_eq!(direct_ack.lacking().collect::<Vec<_>>(), [(3, 7)]);
        direct_ack.registered(registered(3, 7, Position::new(2, 9)));
        assert!(direct_ack.may_answer());
    }

    #[test]
    fn r5b_an_uncommitted_write_is_not_acknowledged() {
        let mut direct_ack = direct_ack_of(&[], &[&[1, 2, 3]]);
        assert!(!direct_ack.may_answer());
        direct_ack.committed(Position::new(2, 4));
        assert!(!direct_ack.may_answer());
        direct_ack.committed(Position::new(3, 5));
        assert!(!direct_ack.may_answer(), "another leader's entry may lie there");
        direct_ack.committed(Position::new(2, 5));
        assert!(direct_ack.may_answer());
    }

    #[test]
    fn r5b_registrations_are_compared_by_epoch_and_index() {
        let mut direct_ack = direct_ack();
        direct_ack.committed(Position::new(2, 5));
        direct_ack.registered(registered(1, 7, Position::new(1, 9)));
        direct_ack.registered(registered(3, 7, Position::new(2, 4)));
        assert_eq!(direct_ack.lacking().count(), 2);
        direct_ack.registered(registered(1, 7, Position::new(3, 6)));
        assert_eq!(direct_ack.lacking().count(), 1);
    }

    #[test]
    fn r5b_a_registration_by_another_incarnation_is_ignored() {
        let mut direct_ack = direct_ack();
        direct_ack.registered(registered(1, 8, Position::new(2, 5)));
        assert_eq!(direct_ack.lacking().count(), 2);
    }

    #[test]
    fn r5b_a_majority_that_has_the_entry_from_its_leader_commits_it() {
        let mut direct_ack = direct_ack_of(&[], &[&[1, 2, 3]]);
        direct_ack.stored(stored(1, Position::new(2, 5)));
        direct_ack.stored(stored(1, Position::new(2, 6)));
        assert!(!direct_ack.may_answer(), "one voter counts once");
        direct_ack.stored(stored(2, Position::new(2, 4)));
        direct_ack.stored(stored(2, Position::new(3, 5)));
        direct_ack.stored(stored(3, Position::new(1, 9)));
        assert!(!direct_ack.may_answer(), "an earlier entry, and entries of other leaders, prove nothing");
        direct_ack.stored(stored(4, Position::new(2, 5)));
        assert!(!direct_ack.may_answer(), "node 4 does not vote");
        direct_ack.stored(stored(3, Position::new(2, 7)));
        assert!(direct_ack.may_answer());
    }

    #[test]
    fn r5b_a_joint_membership_needs_a_majority_of_both_sets() {
        let mut direct_ack = direct_ack_of(&[], &[&[1, 2, 3], &[3, 4, 5]]);
        (1..=3).for_each(|node| direct_ack.stored(stored(node, Position::new(2, 5))));
        assert!(!direct_ack.may_answer());
        direct_ack.stored(stored(5, Position::new(2, 5)));
        assert!(direct_ack.may_answer());
        let mut nobody = direct_ack_of(&[], &[]);
        nobody.stored(stored(1, Position::new(2, 5)));
        assert!(!nobody.may_answer());
    }

    #[test]
    fn r5b_a_voter_reports_only_entries_received_from_their_own_leader() {
        let new = |leader, last| Stored::new(1, leader, last, Faults::default());
        let entry = Position::new(2, 5);
        assert_eq!(new(Some(Epoch(2)), entry), Some(stored(1, entry)));
        assert_eq!(new(Some(Epoch(3)), entry), None, "it had voted before it took the entry");
        assert_eq!(new(None, entry), None);
        assert_eq!(new(Some(Epoch(0)), Position::default()), None);
    }
}
