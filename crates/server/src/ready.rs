//! Readiness. A node is ready if it can serve a linearizable check and, where required, its clock is synchronized.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use portcullis_node::Node;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Timeout of a readiness check.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the same check at a lease holder, which is ready either way.
const LEASED_TIMEOUT: Duration = Duration::from_millis(200);
/// The health service's name for the whole server.
const WHOLE_SERVER: &str = "";
/// How often the gRPC health status is refreshed. Health checks return the latest result.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Checks readiness. The error says why the node is not ready.
pub(crate) async fn look(node: &Node, stopping: &watch::Receiver<bool>) -> Result<(), String> {
    if *stopping.borrow() {
        return Err("the node is stopping".to_owned());
    }
    if let Some(why) = node.unready_clock() {
        return Err(why.clone());
    }
    // The proof waits for every pending write, which a dead lease holder stalls. Checks wait only for writes that affect them.
    let timeout = if node.holds_lease() { LEASED_TIMEOUT } else { TIMEOUT };
    match node.prove_fresh(Instant::now() + timeout).await {
        Err(error) if !node.holds_lease() => Err(error.to_string()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Reports changes of readiness as the gRPC health status, and ends its watches when the node begins to stop.
pub(crate) async fn report(node: Weak<Node>, mut reporter: HealthReporter, mut stopping: watch::Receiver<bool>) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut last, state) = (None, stopping.clone());
    let changes = async {
        loop {
            let Some(node) = node.upgrade() else { return };
            let status =
                if look(&node, &state).await.is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing };
            drop::<Arc<Node>>(node);
            if last.replace(status) != Some(status) {
                reporter.set_service_status(WHOLE_SERVER, status).await;
            }
            looks.tick().await;
        }
    };
    tokio::select! {
        () = changes => return,
        () = stopping.wait_for(|stopping| *stopping).map(drop) => {}
    }
    reporter.set_service_status(WHOLE_SERVER, ServingStatus::NotServing).await;
    // Removing the entry ends the watches, which would otherwise keep the listener open. Later calls get the new entry.
    reporter.clear_service_status(WHOLE_SERVER).await;
    reporter.set_service_status(WHOLE_SERVER, ServingStatus::NotServing).await;
    // This task is essential, so it must outlive the node.
    while node.strong_count() > 0 {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
