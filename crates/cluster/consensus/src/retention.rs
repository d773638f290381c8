//! Decides how much of the log is kept.
//!
//! A node takes a snapshot after `snapshot-every` entries or [`SPAN_BYTES`], and keeps as much before it. A leader also keeps what
//! a member still needs, unless that is too much or the member has long been silent. openraft's own policy would purge those entries:
//! a restart would cost a snapshot, and under steady writes a member that receives one would never catch up.
//! An erasure [purges](crate::purge) regardless.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use portcullis_model::NodeId;
use tokio::time::Instant;

use crate::followers::Follower;
use crate::group::{Group, Options};
use crate::snapshot::run_blocking;

/// The size of the entries between two snapshots, and of those that are kept before the latest.
const SPAN_BYTES: u64 = 256 * 1_024 * 1_024;
/// The size of the log up to which it is kept for a member, unless a snapshot would be larger still.
pub(crate) const RETAINED_BYTES_MAX: u64 = 2 * 1_024 * 1_024 * 1_024;
/// How long the log is kept at least for a silent member that receives a snapshot.
pub(crate) const SILENCE_MAX: Duration = Duration::from_mins(10);
const PURGE_EVERY: Duration = Duration::from_millis(100);
/// The smallest purge. Each costs a sync and a range deletion.
const PURGE_ENTRIES_MIN: u64 = 1_024;
const PURGE_BYTES_MIN: u64 = SPAN_BYTES / 8;
const FLUSHED_INLINE_BYTES_MAX: u64 = 48 * 1_024 * 1_024;

impl Group {
    /// Keeps no more log for a member than the disk has left to spare.
    pub fn limit_retained_log(&self, spare_bytes: u64) {
        let state_bytes = self.reader.stats().sst_bytes.unwrap_or(0);
        self.retained_bytes_max.store(spare_bytes.min(RETAINED_BYTES_MAX.max(state_bytes)), Ordering::Relaxed);
    }

    /// On the leader, returns the members that need more than one snapshot to catch up.
    pub fn outrun_members(&self) -> Vec<NodeId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_outrun = |follower: &mut Follower| follower.catch_up.as_ref().is_some_and(|catch_up| catch_up.is_outrun);
        let members = metrics.replication.into_iter().flatten().map(|(id, _)| id);
        members.filter(|id| self.followers.with(metrics.current_term, *id, is_outrun)).map(NodeId).collect()
    }

    /// A snapshot holds up `apply` while it flushes the state's write buffer, so a large one is flushed just before.
    async fn snapshot_if_due(&self, every: u64) {
        let [applied, snapshot] = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            [metrics.last_applied, metrics.snapshot].map(|id| id.map_or(0, |id| id.index))
        };
        let is_due = self.leases.sizes.bytes_between(snapshot, applied) >= SPAN_BYTES;
        let is_near = is_due || applied.saturating_sub(snapshot) >= every - every / 10;
        let flushes = is_near && self.reader.stats().memtable_bytes > Some(FLUSHED_INLINE_BYTES_MAX);
        if flushes {
            let reader = self.reader.clone();
            // The snapshot reports a failure.
            _ = run_blocking(move || reader.flush()).await;
        }
        if is_due || flushes {
            _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Returns the last entry to purge, if enough can be, and gives up on the members that are too far before it.
    fn plan_purge(&self, &Options { snapshot_every: kept, log_retention, .. }: &Options) -> Option<u64> {
        let sizes = &self.leases.sizes;
        let metrics = self.raft.metrics().borrow_watched().clone();
        let snapshot = metrics.snapshot?.index;
        let mut upto = snapshot.checked_sub(kept).max(sizes.last_beyond(snapshot, SPAN_BYTES));
        // A transfer is known here only from its first answer, which may follow a purge.
        let purged = metrics.purged.map(|id| id.index);
        if let Some(purged) = purged {
            self.followers.purge_despite_catch_up(purged);
        }
        let mut too_far = Vec::new();
        for (id, matched) in metrics.replication.iter().flatten() {
            let matched = matched.map(|id| id.index);
            // Unless it has begun a snapshot, nothing helps a member whose next entry is gone.
            let may_follow = matched.is_none() || matched >= purged;
            let needed = self.followers.with(metrics.current_term, *id, |follower| {
                let now = Instant::now();
                let after_snapshot = needed_after(follower, matched.unwrap_or(0), snapshot, now, log_retention);
                after_snapshot.or_else(|| {
                    (may_follow && is_awaited(follower, now, log_retention)).then_some(matched.or(purged).unwrap_or(0))
                })
            });
            if sizes.bytes_after(needed.or(matched)) > self.retained_bytes_max.load(Ordering::Relaxed) {
                too_far.push(*id);
            } else if needed.is_some() {
                upto = upto.min(needed);
            }
        }
        let first = purged.map_or(0, |purged| purged + 1);
        let is_enough = |upto: &u64| {
            upto + 1 >= first + PURGE_ENTRIES_MIN.min(kept) || sizes.bytes_between(0, *upto) >= PURGE_BYTES_MIN
        };
        let upto = upto.filter(is_enough)?;
        for id in too_far {
            self.followers.with(metrics.current_term, id, |follower| follower.purge(upto));
        }
        Some(upto)
    }
}

/// Takes snapshots and purges the log. Ends with the group.
pub(crate) async fn purge_periodically(group: Weak<Group>, options: Options) {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        let Some(group) = group.upgrade() else { return };
        group.snapshot_if_due(options.snapshot_every).await;
        if let Some(upto) = group.plan_purge(&options)
            && group.raft.trigger().purge_log(upto).await.is_err()
        {
            return;
        }
    }
}

/// Returns the entry after which a follower needs the log, if it is catching up from a snapshot and still can.
fn needed_after(
    follower: &mut Follower,
    matched: u64,
    snapshot: u64,
    now: Instant,
    retention: Duration,
) -> Option<u64> {
    let catch_up = follower.catch_up.as_ref()?;
    let heard_at = follower.replied_at.map_or(catch_up.progressed_at, |at| at.max(catch_up.progressed_at));
    if matched >= snapshot {
        follower.catch_up = None;
        return None;
    }
    let after = catch_up.snapshot.max(matched);
    // A silent member still counts as catching up, so that a second snapshot raises the alarm.
    let is_silent = now.saturating_duration_since(heard_at) > SILENCE_MAX.max(retention);
    (!is_silent && follower.purged <= Some(after)).then_some(after)
}

/// Returns whether a follower may still catch up from the log alone.
fn is_awaited(follower: &mut Follower, now: Instant, retention: Duration) -> bool {
    let heard_at = follower.replied_at.unwrap_or(*follower.awaited_since.get_or_insert(now));
    let can_follow = follower.catch_up.is_none() && follower.purged <= follower.acknowledged;
    can_follow && now.saturating_duration_since(heard_at) < retention
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_needed_until_the_follower_catches_up_or_falls_silent() {
        let (mut follower, now) = (Follower::default(), Instant::now());
        assert_eq!(needed_after(&mut follower, 0, 900, now, Duration::ZERO), None);
        follower.receives_snapshot(100, now);
        assert_eq!(needed_after(&mut follower, 0, 900, now, Duration::ZERO), Some(100));
        assert_eq!(needed_after(&mut follower, 300, 900, now, Duration::ZERO), Some(300));
        assert_eq!(needed_after(&mut follower, 300, 900, now + 2 * SILENCE_MAX, Duration::ZERO), None);
        follower.purge(800);
        follower.receives_snapshot(900, now + 2 * SILENCE_MAX);
        assert!(follower.catch_up.unwrap().is_outrun);
    }

    #[test]
    fn a_member_is_awaited_until_it_has_been_silent_or_outrun() {
        let (mut follower, now, retention) = (Follower::default(), Instant::now(), Duration::from_mins(1));
        assert!(is_awaited(&mut follower, now, retention) && !is_awaited(&mut follower, now, Duration::ZERO));
        assert!(!is_awaited(&mut follower, now + retention, retention));
        follower.replied(now, now + retention);
        assert!(is_awaited(&mut follower, now + retention, retention));
        follower.purge(5);
        assert!(!is_awaited(&mut follower, now + retention, retention));
    }

    #[test]
    fn a_follower_stays_outrun_until_it_catches_up() {
        let (mut follower, now) = (Follower::default(), Instant::now());
        follower.receives_snapshot(100, now);
        follower.purge(101);
        assert_eq!(needed_after(&mut follower, 0, 900, now, Duration::ZERO), None);
        follower.receives_snapshot(900, now);
        assert_eq!(needed_after(&mut follower, 100, 1_000, now, Duration::ZERO), Some(900));
        assert!(follower.catch_up.as_ref().unwrap().is_outrun);
        assert_eq!(needed_after(&mut follower, 1_000, 1_000, now, Duration::ZERO), None);
        assert!(follower.catch_up.is_none());
    }
}
