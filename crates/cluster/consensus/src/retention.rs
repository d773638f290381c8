//! Decides how much of the log is kept.
//!
//! A node keeps `snapshot-every` entries before its latest snapshot. A leader also keeps those that a member needs after the
//! snapshot that it receives. openraft's own policy would purge them, and under steady writes the member would never catch up.
//! An erasure [purges](crate::purge) regardless.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use portcullis_model::NodeId;
use tokio::time::Instant;

use crate::followers::Follower;
use crate::group::Group;
use crate::snapshot::run_blocking;

/// The size of the log up to which it is kept for a member.
pub(crate) const RETAINED_BYTES_MAX: u64 = 2 * 1_024 * 1_024 * 1_024;
/// How long the log is kept for a silent member. It may answer nothing while it loads a large snapshot.
pub(crate) const SILENCE_MAX: Duration = Duration::from_mins(10);
const PURGE_EVERY: Duration = Duration::from_millis(100);
/// The smallest purge. Each costs a sync and a range deletion.
const PURGE_ENTRIES_MIN: u64 = 1_024;
const FLUSHED_INLINE_BYTES_MAX: u64 = 48 * 1_024 * 1_024;

impl Group {
    /// Keeps no more log for a member than the disk has left to spare.
    pub fn limit_retained_log(&self, spare_bytes: u64) {
        self.retained_bytes_max.store(spare_bytes.min(RETAINED_BYTES_MAX), Ordering::Relaxed);
    }

    /// On the leader, returns the members that need more than one snapshot to catch up.
    pub fn outrun_members(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_outrun = |follower: &mut Follower| follower.catch_up.as_ref().is_some_and(|catch_up| catch_up.is_outrun);
        let members = metrics.replication.into_iter().flatten().map(|(id, _)| id);
        members.filter(|id| self.followers.with(metrics.current_term, *id, is_outrun)).map(NodeId).collect()
    }

    /// A snapshot holds up `apply` while it flushes the state's write buffer, so a large one is flushed just before.
    async fn flush_before_snapshot(&self, every: u64) {
        let [applied, snapshot] = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            [metrics.last_applied, metrics.snapshot].map(|id| id.map_or(0, |id| id.index))
        };
        if applied.saturating_sub(snapshot) >= every - every / 10
            && self.reader.stats().memtable_bytes > Some(FLUSHED_INLINE_BYTES_MAX)
        {
            let reader = self.reader.clone();
            // The snapshot reports a failure.
            _ = run_blocking(move || reader.flush()).await;
            _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Returns the last entry to purge, if enough can be, and gives up on the members that are too far before it.
    fn plan_purge(&self, kept: u64) -> Option<u64> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let snapshot = metrics.snapshot?.index;
        let mut upto = snapshot.checked_sub(kept);
        // A transfer is known here only from its first answer, which may follow a purge.
        if let Some(purged) = metrics.purged {
            self.followers.purge_despite_catch_up(purged.index);
        }
        let mut too_far = Vec::new();
        for (id, matched) in metrics.replication.iter().flatten() {
            let matched = matched.map(|id| id.index);
            let needed =
                |follower: &mut Follower| needed_after(follower, matched.unwrap_or(0), snapshot, Instant::now());
            let needed = self.followers.with(metrics.current_term, *id, needed);
            if self.log_sizes.bytes_after(needed.or(matched)) > self.retained_bytes_max.load(Ordering::Relaxed) {
                too_far.push(*id);
            } else if needed.is_some() {
                upto = upto.min(needed);
            }
        }
        let first = metrics.purged.map_or(0, |id| id.index + 1);
        let upto = upto.filter(|upto| upto + 1 >= first + PURGE_ENTRIES_MIN.min(kept))?;
        for id in too_far {
            self.followers.with(metrics.current_term, id, |follower| follower.purge(upto));
        }
        Some(upto)
    }
}

/// Purges the log, except for `kept` entries before the latest snapshot. Ends with the group.
pub(crate) async fn purge_periodically(group: Weak<Group>, kept: u64) {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        let Some(group) = group.upgrade() else { return };
        group.flush_before_snapshot(kept).await;
        if let Some(upto) = group.plan_purge(kept)
            && group.raft.trigger().purge_log(upto).await.is_err()
        {
            return;
        }
    }
}

/// Returns the entry after which a follower needs the log, if it is catching up from a snapshot and still can.
fn needed_after(follower: &mut Follower, matched: u64, snapshot: u64, now: Instant) -> Option<u64> {
    let catch_up = follower.catch_up.as_ref()?;
    let heard_at = follower.replied_at.map_or(catch_up.progressed_at, |at| at.max(catch_up.progressed_at));
    if matched >= snapshot {
        follower.catch_up = None;
        return None;
    }
    let after = catch_up.snapshot.max(matched);
    // A silent member still counts as catching up, so that a second snapshot raises the alarm.
    let is_silent = now.saturating_duration_since(heard_at) > SILENCE_MAX;
    (!is_silent && follower.purged <= Some(after)).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_needed_until_the_follower_catches_up_or_falls_silent() {
        let (mut follower, now) = (Follower::default(), Instant::now());
        assert_eq!(needed_after(&mut follower, 0, 900, now), None);
        follower.receives_snapshot(100, now);
        assert_eq!(needed_after(&mut follower, 0, 900, now), Some(100));
        assert_eq!(needed_after(&mut follower, 300, 900, now), Some(300));
        assert_eq!(needed_after(&mut follower, 300, 900, now + 2 * SILENCE_MAX), None);
        follower.purge(800);
        follower.receives_snapshot(900, now + 2 * SILENCE_MAX);
        assert!(follower.catch_up.unwrap().is_outrun);
    }

    #[test]
    fn a_follower_stays_outrun_until_it_catches_up() {
        let (mut follower, now) = (Follower::default(), Instant::now());
        follower.receives_snapshot(100, now);
        follower.purge(101);
        assert_eq!(needed_after(&mut follower, 0, 900, now), None);
        follower.receives_snapshot(900, now);
        assert_eq!(needed_after(&mut follower, 100, 1_000, now), Some(900));
        assert!(follower.catch_up.as_ref().unwrap().is_outrun);
        assert_eq!(needed_after(&mut follower, 1_000, 1_000, now), None);
        assert!(follower.catch_up.is_none());
    }
}
