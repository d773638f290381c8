//! Settles lease configuration changes. Once every lease with the previous, larger length or drift bound must have
//! expired, the leader records that, and new leaders stop waiting for such leases (R8).

use std::sync::Weak;
use std::time::Duration;

use portcullis_consensus::Unsettled;
use portcullis_fault::Point;
use portcullis_lease::{Reading, Wait};
use portcullis_machine::command::SettleLeases;

use crate::internal::Answer;
use crate::node::Node;

/// How often the leader polls. No request waits for settlement.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// Settles lease configuration changes while this node leads. Ends when the node is dropped.
pub(crate) async fn settle_leases(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut settling = None;
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        // Read the clocks only after confirming that this node leads and grants leases under the new configuration.
        let seen = node.group.unsettled();
        settling = observe(settling, seen, node.process.clock.read());
        // The wait restarts if this node loses and regains leadership.
        let is_still_so = |seen: &Unsettled| node.group.unsettled().as_ref() == Some(seen);
        if let Some((seen, wait)) = settling
            && wait.is_over(&node.process.clock.read())
            && is_still_so(&seen)
        {
            say(&node, seen.changed_at).await;
        }
    }
}

/// Keeps the current wait if the unsettled change is the same, and otherwise starts a new one.
fn observe(before: Option<(Unsettled, Wait)>, seen: Option<Unsettled>, now: Reading) -> Option<(Unsettled, Wait)> {
    let seen = seen?;
    before.filter(|(waited_for, _)| *waited_for == seen).or_else(|| Some((seen, Wait::new(&now, seen.after))))
}

async fn say(node: &Node, changed_at: u64) {
    node.process.points.wait(Point::LeaseSettleBeforePropose).await;
    let answer =
        node.writes().write_as_leader(node.writes().internal_write_request(SettleLeases { changed_at }), None).await;
    // On failure, the leader at the next poll retries.
    let Answer::Wrote(proposed) = answer else { return };
    match proposed.reply.result {
        Ok(_) => tracing::info!(changed_at, "all leases of the previous configuration have expired"),
        Err(refusal) => tracing::info!(%refusal, "leases are not settled yet"),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_lease::Epoch;

    use super::*;

    fn at(ms: u64) -> Reading {
        let time = Duration::from_millis(ms);
        Reading { boot: time, raw: time, monotonic: time }
    }

    fn unsettled(epoch: u64, changed_at: u64) -> Unsettled {
        Unsettled { epoch: Epoch(epoch), changed_at, after: Duration::from_secs(2) }
    }

    #[test]
    fn r8_the_wait_begins_at_a_leaders_first_poll() {
        let settling = observe(None, Some(unsettled(3, 7)), at(1_000));
        let again = observe(settling, Some(unsettled(3, 7)), at(2_900));
        assert_eq!(again, settling);
        let (_, wait) = again.unwrap();
        assert!(!wait.is_over(&at(2_999)) && wait.is_over(&at(3_000)));
    }

    #[test]
    fn r8_a_new_leader_or_change_restarts_the_wait() {
        let settling = observe(None, Some(unsettled(3, 7)), at(1_000));
        for other in [unsettled(4, 7), unsettled(3, 8)] {
            let (seen, wait) = observe(settling, Some(other), at(2_000)).unwrap();
            assert_eq!(seen, other);
            assert!(!wait.is_over(&at(3_999)) && wait.is_over(&at(4_000)));
        }
        assert_eq!(observe(settling, None, at(2_000)), None);
    }
}
