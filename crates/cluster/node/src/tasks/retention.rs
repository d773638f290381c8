//! History compaction: the leader proposes a new start of history, based on the change records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_fault::Point;
use portcullis_machine::command::{CompactHistory, SetHistoryRetention};
use portcullis_machine::{Command, since};
use portcullis_model::Revision;
use portcullis_storage::state::CompactionRange;

use crate::node::Node;
use crate::tasks::scheduler::propose;

/// How often the leader checks for expired history.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// How many entries with nothing to compact may accumulate before the start of history advances anyway. This bounds the
/// scan of the next compaction.
const IDLE_ENTRIES_MAX: u64 = 1_000;

/// Compacts history while this node leads. Ends when the node is dropped.
pub(crate) async fn keep_history_short(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut seen = Revision(0);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        store_retention(&node).await;
        while let Some(compactable) = compactable(&node, seen) {
            let begins = node.reader.history_floor().unwrap_or_default();
            if compactable.replaces || compactable.upto.0 - begins.0 > IDLE_ENTRIES_MAX {
                let command = Command::CompactHistory(CompactHistory { floor: compactable.upto });
                node.process.points.wait(Point::RetentionBeforePropose).await;
                let is_applied = propose(&node, node.reached_clock(), command).await;
                node.process.points.wait(Point::RetentionProposed).await;
                // Otherwise this range would stay until a later one expires.
                if !is_applied {
                    break;
                }
            }
            seen = compactable.upto;
            if !compactable.more {
                break;
            }
        }
    }
}

/// Makes the leader's setting the cluster's.
async fn store_retention(node: &Arc<Node>) {
    let seconds = node.process.config.history_retention.as_secs();
    if node.process.config.is_history_retention_set
        && node.leader() == Some(node.id())
        && node.active_version().is_some_and(|version| version >= since::STORED_RETENTION)
        && node.reader.history_retention_s().is_ok_and(|stored| stored != Some(seconds))
    {
        propose(node, node.reached_clock(), Command::SetHistoryRetention(SetHistoryRetention { seconds })).await;
    }
}

/// Returns the expired history after both the start of history and `seen`, if this node leads.
fn compactable(node: &Arc<Node>, seen: Revision) -> Option<CompactionRange> {
    let leads = node.leader() == Some(node.id());
    if !leads || node.reader.active_version().ok()? < since::HISTORY_COMPACTION {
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
        Ok(compactable) => compactable,
        Err(error) => {
            tracing::error!(%error, "the change records cannot be read");
            None
        }
    }
}
