//! History compaction: the leader proposes a new start of history, based on the change records.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_fault::Point;
use portcullis_machine::Command;
use portcullis_machine::command::{CompactHistory, ExpireRelationships, SetHistoryRetention};
use portcullis_model::Revision;
use portcullis_storage::state::CompactionRange;
use tokio::time::Instant;

use crate::node::Node;
use crate::tasks::scheduler::propose;

/// How often the leader checks for expired history.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// How many entries with nothing to compact may accumulate before the start of history advances anyway. This bounds the
/// scan of the next compaction.
const IDLE_ENTRIES_MAX: u64 = 1_000;

/// Compacts history while this node leads. Ends when the node is dropped.
pub(crate) async fn keep_history_short(node: Weak<Node>) {
    let mut seen = Revision(0);
    loop {
        let Some(node) = node.upgrade() else { return };
        store_retention(&node).await;
        let pause = compact_step(&node, &mut seen).await;
        drop(node);
        tokio::time::sleep(pause).await;
    }
}

/// Compacts the next expired changes after `seen`, and returns how long to wait before the next step.
async fn compact_step(node: &Arc<Node>, seen: &mut Revision) -> Duration {
    let started = Instant::now();
    if node.leader() == Some(node.id()) && node.reader.has_compaction_backlog().unwrap_or(false) {
        let slice = Command::ExpireRelationships(ExpireRelationships { due: Vec::new() });
        let is_applied = propose(node, node.reached_clock(), slice).await;
        // Half of the time keeps up with a tenant that makes one large change after another.
        return if is_applied { started.elapsed().min(POLL_EVERY) } else { POLL_EVERY };
    }
    let Some(compactable) = compactable(node, *seen) else { return POLL_EVERY };
    let begins = node.reader.history_floor().unwrap_or_default();
    if compactable.replaces || compactable.upto.0.saturating_sub(begins.0) > IDLE_ENTRIES_MAX {
        let command = Command::CompactHistory(CompactHistory { floor: compactable.upto });
        node.process.points.wait(Point::RetentionBeforePropose).await;
        let is_applied = propose(node, node.reached_clock(), command).await;
        node.process.points.wait(Point::RetentionProposed).await;
        // Otherwise this range would stay until a later one expires.
        if !is_applied {
            return POLL_EVERY;
        }
    }
    *seen = compactable.upto;
    if compactable.more {
        backlog_pause(started.elapsed(), Duration::from_millis(compactable.span_ms))
    } else {
        POLL_EVERY
    }
}

/// Returns the pause after a step that took `took`, for changes that were written over `span`.
///
/// All writes wait behind a step, so a backlog gets a tenth of the time. It gets more if it would otherwise not shrink.
fn backlog_pause(took: Duration, span: Duration) -> Duration {
    let to_catch_up = (span * 3 / 4).saturating_sub(took);
    (took * 9).min(to_catch_up).min(POLL_EVERY)
}

/// Makes the leader's setting the cluster's.
async fn store_retention(node: &Arc<Node>) {
    let seconds = node.process.config.history_retention.as_secs();
    if node.process.config.is_history_retention_set
        && node.leader() == Some(node.id())
        && node.reader.history_retention_s().is_ok_and(|stored| stored != Some(seconds))
    {
        propose(node, node.reached_clock(), Command::SetHistoryRetention(SetHistoryRetention { seconds })).await;
    }
}

/// Returns the expired history after both the start of history and `seen`, if this node leads.
fn compactable(node: &Arc<Node>, seen: Revision) -> Option<CompactionRange> {
    if node.leader() != Some(node.id()) {
        return None;
    }
    let retention = match node.reader.history_retention_s().ok()? {
        Some(stored) if !node.process.config.is_history_retention_set => Duration::from_secs(stored),
        Some(_) | None => node.process.config.history_retention,
    };
    let retention_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    let by = node.confirmed_clock()?.earliest().minus_ms(retention_ms);
    let begins = node.reader.history_floor().ok()?;
    match node.reader.compactable(begins.max(seen), by) {
        // A move reads the history from the revision that began it. That is published before any later record can be compacted.
        Ok(_) if node.shards().supplies_a_move() => None,
        // The detection rules need the state before a change, and the next leader takes compacted changes as judged.
        Ok(compactable) => compactable.filter(|range| range.upto.0 <= node.judged.load(Ordering::Relaxed)),
        Err(error) => {
            tracing::error!(%error, "the change records cannot be read");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_yields_to_writes_and_still_shrinks() {
        let pause = |took, span| backlog_pause(Duration::from_millis(took), Duration::from_millis(span)).as_millis();
        assert_eq!(pause(50, 60_000), 450);
        assert_eq!(pause(50, 200), 100);
        assert_eq!(pause(50, 0), 0);
        assert_eq!(pause(5_000, u64::MAX), POLL_EVERY.as_millis());
    }
}
