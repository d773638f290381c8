//! Readiness. A node is ready if it can serve a linearizable check and, where required, its clock is synchronized.

use std::sync::Weak;
use std::time::Duration;

use portcullis_node::{Node, ViewError, Withheld};
use tokio::sync::watch;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the same check at a lease holder, which is ready either way.
const LEASED_TIMEOUT: Duration = Duration::from_millis(200);
/// How often the gRPC health status is refreshed. Health checks return the latest result.
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Unready {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Withheld(Withheld),
    #[error("{0}")]
    Clock(String),
    #[error(transparent)]
    Unproven(ViewError),
    #[error("the leader does not reach this node: compare its peer address with `cluster status`")]
    Unreached,
}

pub(crate) async fn check(node: &Node, stopping: &watch::Receiver<bool>) -> Result<(), Unready> {
    if *stopping.borrow() {
        return Err(Unready::Stopping);
    }
    if let Some(why) = node.process().withheld() {
        return Err(Unready::Withheld(why));
    }
    if let Some(why) = node.monitor().unready_clock() {
        return Err(Unready::Clock(why));
    }
    // The proof waits for every pending write, which a dead lease holder stalls. Checks wait only for writes that affect them.
    let timeout = if node.holds_lease() { LEASED_TIMEOUT } else { TIMEOUT };
    match node.prove_fresh(Instant::now() + timeout).await {
        Err(error) if !node.holds_lease() => Err(Unready::Unproven(error)),
        Ok(_) if !node.holds_lease() && !node.monitor().is_reached() => Err(Unready::Unreached),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Publishes readiness for the gRPC health service, until the node is dropped.
pub(crate) async fn report(node: Weak<Node>, ready: watch::Sender<bool>, stopping: watch::Receiver<bool>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let is_ready = check(&node, &stopping).await.is_ok();
        ready.send_if_modified(|ready| std::mem::replace(ready, is_ready) != is_ready);
    }
}
