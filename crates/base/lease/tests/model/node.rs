//! One node's durable and volatile state.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_lease::{Epoch, Holder, Leader, LogShape, Position, Reading, Voter, Wait};

use crate::answer::Read;
use crate::slice::Slice;

/// An entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) epoch: u64,
    pub(crate) what: EntryKind,
}

/// The change that an entry makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EntryKind {
    /// No change: the first entry of an epoch.
    Nothing,
    /// Writes this key.
    Key(u8),
    /// Sets the lease length.
    Length(Duration),
    /// Removes this node from the roster.
    Remove(u64),
    /// Records that no lease remains from the configurations before the entry at this index.
    Settled(u64),
    /// Sets the voters: one set, or two in a joint membership.
    Voters(&'static [&'static [u64]]),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    /// On disk. The entry at index 1 comes first.
    pub(crate) log: Vec<Entry>,
    /// For each unsynced entry at the end of the log, the epoch of the leader that sent it.
    pub(crate) unsynced: Vec<u64>,
    /// The positions that the node has reported as stored.
    pub(crate) reported: BTreeSet<Position>,
    /// The entries that the node has or once had on disk, received from their own leaders.
    pub(crate) accepted: BTreeSet<Position>,
    pub(crate) vote: u64,
    pub(crate) incarnation: u64,
    /// The index up to which the log is purged.
    pub(crate) purged: u64,
    /// The known commit index. All entries up to it are applied.
    pub(crate) applied: u64,
    /// The index up to which the node has adopted the applied configuration.
    pub(crate) configured: u64,
    pub(crate) holder: Holder,
    pub(crate) voter: Voter,
    pub(crate) leads: Option<Leads>,
    pub(crate) read: Option<Read>,
}

/// A leader's state outside the lease rules.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leads {
    pub(crate) epoch: u64,
    pub(crate) rules: Leader,
    pub(crate) rounds: u64,
    /// For each node, the index up to which its log is known to match the leader's.
    pub(crate) matched: Vec<u64>,
    /// Whether unapplied entries make the leader grant shorter leases than its applied configuration.
    pub(crate) grants_less: bool,
    /// The wait for leases from earlier configurations, from when the node both leads and has applied the change.
    pub(crate) settles: Option<Wait>,
    /// The rounds that began when an index above this leader's read index had already been acknowledged.
    pub(crate) short: BTreeSet<u64>,
}

impl Node {
    pub(crate) fn new(id: usize) -> Self {
        Self {
            log: Vec::new(),
            unsynced: Vec::new(),
            reported: BTreeSet::new(),
            accepted: BTreeSet::new(),
            vote: 0,
            incarnation: 1,
            purged: 0,
            applied: 0,
            configured: 0,
            holder: Holder::new(id as u64, 1, LogShape::default(), Epoch(0), 0, 0),
            voter: Voter::default(),
            leads: None,
            read: None,
        }
    }

    pub(crate) fn last(&self) -> Position {
        self.position(self.log.len() as u64)
    }

    pub(crate) fn position(&self, index: u64) -> Position {
        if index == 0 {
            return Position::default();
        }
        Position::new(self.log[index as usize - 1].epoch, index)
    }

    pub(crate) fn shape(&self) -> LogShape {
        let mut shape = LogShape::default();
        for index in 1..=self.log.len() as u64 {
            shape.append(self.position(index));
        }
        shape
    }

    /// Returns the last entry of `key` within (`above`, `up_to`], or zero if there is none.
    pub(crate) fn last_of(&self, key: u8, above: u64, up_to: u64) -> u64 {
        let up_to = up_to.min(self.log.len() as u64);
        let of_key = |index: &u64| self.log[*index as usize - 1].what == EntryKind::Key(key);
        (above + 1..=up_to).rev().find(of_key).unwrap_or(0)
    }

    pub(crate) fn append(&mut self, now: Reading, entry: Entry) {
        self.log.push(entry);
        let position = self.last();
        self.holder.appended(position);
        if let Some(leads) = &mut self.leads {
            leads.rules.appended(now, position);
        }
    }

    /// Publishes the newest state that may be served.
    pub(crate) fn publish(&mut self) {
        let mark = self.holder.mark();
        let base = self.holder.base_max(self.applied);
        if base > mark.base {
            self.holder.published(base);
        }
    }

    /// Shifts all times into the past and drops obsolete state.
    pub(crate) fn age(&mut self, slice: &Slice, now: &Reading, by: &Reading) {
        self.holder = self.holder.clone().aged(by);
        self.voter = self.voter.aged(by);
        if let Some(leads) = &mut self.leads {
            leads.rules = leads.rules.clone().aged(by);
            leads.settles = leads.settles.map(|wait| wait.aged(by));
        }
        if let Some(read) = &mut self.read {
            read.age(by);
        }
        self.tidy(slice, now);
    }

    fn tidy(&mut self, slice: &Slice, now: &Reading) {
        let length = slice.length_max();
        self.holder.observe(now);
        // A read that has already read the clock may load an expired lease next.
        if self.read.is_none() {
            self.holder.forget(now, length);
        }
        self.voter.forget(now, length * 2);
        if !slice.promises {
            self.voter = Voter::default();
        }
        if let Some(leads) = &mut self.leads {
            leads.rules.forget(now);
        }
    }
}
