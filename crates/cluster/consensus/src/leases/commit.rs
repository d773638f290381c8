//! A follower learns of commits from `Visible` messages, which saves the leader an append for each commit.

use std::sync::Weak;

use openraft::raft::AppendEntriesRequest;
use portcullis_lease::{Fault, Position};
use tokio::sync::watch;

use super::{Core, Leases};
use crate::confirm::Confirmer;
use crate::leadership::Leadership;
use crate::types::{LogId, Vote};

impl Leases {
    /// Whether this node's declarations are sent to `node`.
    pub(crate) fn declares_to(&self, node: u64) -> bool {
        self.members.load().peers.contains_key(&node)
    }

    /// Finds the last entry that the newest declaration proves committed. Must be called for appends too, because a declaration can
    /// arrive before its entries.
    pub(super) fn infer_commit(&self, core: &Core) {
        let (epoch, visible) = core.declaration;
        let log = core.holder.log();
        // A log that ends in a leader's own entry is a prefix of that leader's. Any other may have a deposed leader's entry at a
        // visible index.
        if log.last().epoch != epoch && !self.faults.has(Fault::CommitUnmatched) {
            return;
        }
        if let Some(entry) = log.at(visible.min(log.last().index)).filter(|entry| *entry > core.committed) {
            self.inferred_commit.send_if_modified(|known| known.replace(entry) != Some(entry));
        }
    }
}

/// Passes inferred commits to openraft, which accepts a commit index only in an append.
///
/// An accepted append would restart the election timer, and keep a leader that is giving way in office. This one has a vote just below
/// the node's own, so openraft rejects it, but still records its commit index.
pub(super) async fn forward(
    mut inferred: watch::Receiver<Option<Position>>,
    mut leadership: Leadership,
    confirmer: Weak<Confirmer>,
) {
    loop {
        let changed = tokio::select! {
            biased;
            changed = inferred.changed() => changed,
            // openraft may have ignored a commit that came with an outdated vote.
            changed = leadership.changed() => changed,
        };
        let (Ok(()), Some(confirmer)) = (changed, confirmer.upgrade()) else { return };
        let Some(entry) = *inferred.borrow_and_update() else { continue };
        let own = leadership.borrow_and_update().vote;
        if !own.committed || own.leader_id.voted_for == confirmer.me {
            continue;
        }
        let request = AppendEntriesRequest {
            vote: Vote::new(own.leader_id.term, own.leader_id.voted_for),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: Some(LogId::new_term_index(entry.epoch.0, entry.index)),
        };
        let Ok(answer) = confirmer.raft.append_entries(request).await else { return };
        debug_assert!(answer.is_err(), "INVARIANT: a node's vote never decreases");
    }
}
