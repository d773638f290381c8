//! Readiness. A node is ready if it can serve a linearizable check and, where required, its clock is synchronized.

use std::sync::Weak;
use std::time::Duration;

use portcullis_node::Node;
use tokio::sync::watch;
use tokio::time::Instant;

/// Timeout of a readiness check.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the same check at a lease holder, which is ready either way.
const LEASED_TIMEOUT: Duration = Duration::from_millis(200);
/// How often the gRPC health status is refreshed. Health checks return the latest result.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Checks readiness. The error says why the node is not ready.
pub(crate) async fn look(node: &Node, stopping: &watch::Receiver<bool>) -> Result<(), String> {
    if *stopping.borrow() {
        return Err("the node is stopping".to_owned());
    }
    if let Some(why) = node.process().withheld() {
        return Err(why.to_string());
    }
    if let Some(why) = node.monitor().unready_clock() {
        return Err(why.clone());
    }
    // The proof waits for every pending write, which a dead lease holder stalls. Checks wait only for writes that affect them.
    let timeout = if node.holds_lease() { LEASED_TIMEOUT } else { TIMEOUT };
    match node.prove_fresh(Instant::now() + timeout).await {
        Err(error) if !node.holds_lease() => Err(error.to_string()),
        Ok(_) if !node.holds_lease() && !node.monitor().is_reached() => {
            Err("the leader does not reach this node: compare its peer address with `cluster status`".to_owned())
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Publishes readiness for the gRPC health service, until the node is dropped.
pub(crate) async fn report(node: Weak<Node>, ready: watch::Sender<bool>, stopping: watch::Receiver<bool>) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let is_ready = look(&node, &stopping).await.is_ok();
        ready.send_if_modified(|ready| std::mem::replace(ready, is_ready) != is_ready);
    }
}
