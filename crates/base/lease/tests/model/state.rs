//! The state of the whole cluster, including facts that only a global observer knows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portcullis_lease::Reading;

use crate::direct::DirectAckState;
use crate::message::Message;
use crate::node::{Entry, EntryKind, Node};
use crate::slice::Slice;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    /// Shared with other states, and copied on write.
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) wire: BTreeSet<Message>,
    /// The longest log that was ever committed.
    pub(crate) committed: Vec<Entry>,
    /// The highest index that any leader has declared visible.
    pub(crate) declared: u64,
    /// The index of the directly acknowledged write, whether or not it is declared visible.
    pub(crate) answered: u64,
    /// The write that awaits direct acknowledgement, and whether any has been listed.
    pub(crate) took: Option<DirectAckState>,
    pub(crate) has_listed: bool,
    pub(crate) writes: usize,
    /// The number of configuration changes proposed.
    pub(crate) changes: usize,
    pub(crate) restarts: u8,
    pub(crate) releases: u8,
    pub(crate) reads: u8,
    pub(crate) violation: Option<Violation>,
}

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    /// A read misses a write that was acknowledged before the read was invoked.
    Stale,
    /// A read returns state that is not declared visible.
    NotVisible,
    /// A read returns state that is not committed.
    NotCommitted,
    /// A node with a usable lease lacks an acknowledged entry.
    LeasedWithout,
    /// A token is below what the read returned or could have seen.
    Token,
    /// A write was acknowledged although its entry is not committed.
    AnsweredUncommitted,
    /// A leader confirmed a read index below an acknowledged write.
    ShortOfTold,
    /// A leader declared an uncommitted entry visible.
    DeclaredUncommitted,
    /// A node that is not on the roster was granted a lease.
    Unrostered,
    /// A committed entry was replaced: the model of the log is wrong.
    LogBroken,
}

/// The current time on every node. Time passes by shifting past readings back. Readings saturate at this age, so it
/// must exceed every wait.
pub(crate) const NOW: Reading =
    Reading { boot: Duration::from_secs(4), raw: Duration::from_secs(4), monotonic: Duration::from_secs(4) };

impl ModelState {
    pub(crate) fn new(slice: &Slice) -> Self {
        Self {
            nodes: (0..slice.nodes()).map(|id| Arc::new(Node::new(id))).collect(),
            wire: BTreeSet::new(),
            committed: Vec::new(),
            declared: 0,
            answered: 0,
            took: None,
            has_listed: false,
            writes: 0,
            changes: 0,
            restarts: 0,
            releases: 0,
            reads: 0,
            violation: None,
        }
    }

    pub(crate) fn node(&mut self, id: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[id])
    }

    /// Returns the highest acknowledged index, which every read from now on must reflect.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.declared.max(self.answered)
    }

    /// Returns the last acknowledged entry of `key`, or zero if there is none.
    pub(crate) fn acknowledged_of(&self, key: u8) -> u64 {
        let of_key = |index: &u64| {
            self.committed.get(*index as usize - 1).is_some_and(|entry| entry.what == EntryKind::Key(key))
        };
        (1..=self.acknowledged()).rev().find(of_key).unwrap_or(0)
    }

    /// Whether a node's log contains every entry up to the acknowledged `index`.
    pub(crate) fn has_acknowledged(&self, id: usize, index: u64) -> bool {
        let up_to = index as usize;
        self.nodes[id].log.get(..up_to).is_some_and(|log| self.committed.get(..up_to) == Some(log))
    }

    pub(crate) fn reading(&self) -> bool {
        self.nodes.iter().any(|node| node.read.is_some())
    }

    /// Drops messages that no node will ever accept, which is equivalent to losing them.
    pub(crate) fn forget_lost_messages(&mut self) {
        let nodes = &self.nodes;
        let leads = |id: usize, epoch: u64| nodes[id].leads.as_ref().is_some_and(|leads| leads.epoch == epoch);
        let open = |id: usize, epoch: u64, round: u64| {
            leads(id, epoch) && nodes[id].leads.as_ref().is_some_and(|leads| leads.rules.awaits(round))
        };
        let awaits = |node: u64, incarnation: u64, number: u64| {
            let node = &nodes[node as usize];
            // A grant for an earlier incarnation is kept, to check that it is rejected.
            node.incarnation != incarnation || node.holder.awaits(number)
        };
        self.wire.retain(|message| match message {
            Message::Confirmed { leader, epoch, round, .. } => open(*leader, *epoch, *round),
            Message::Request { request, .. } => awaits(request.node, request.incarnation, request.number),
            Message::Grant { to, grant } => awaits(*to as u64, grant.incarnation, grant.number),
            Message::Release { .. } => true,
        });
    }

    /// Records that a log prefix is committed.
    pub(crate) fn commits(&mut self, log: &[Entry]) {
        let both = log.len().min(self.committed.len());
        if log[..both] != self.committed[..both] {
            self.found(Violation::LogBroken);
        }
        if log.len() > self.committed.len() {
            self.committed = log.to_vec();
        }
    }

    pub(crate) fn found(&mut self, violation: Violation) {
        self.violation = self.violation.or(Some(violation));
    }
}
