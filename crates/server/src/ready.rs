//! Readiness. A node is ready if it can serve a linearizable check and, where required, its clock is synchronized.

use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_node::Node;
use tokio::time::Instant;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Timeout of a readiness check.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How often the gRPC health status is refreshed. Health checks return the latest result.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Checks readiness. The error says why the node is not ready.
pub(crate) async fn look(node: &Node) -> Result<(), String> {
    if let Some(why) = node.unready_clock() {
        return Err(why.clone());
    }
    node.prove_fresh(Instant::now() + TIMEOUT).await.map(|_| ()).map_err(|error| error.to_string())
}

/// Keeps the gRPC health status up to date until the node is dropped.
pub(crate) async fn report(node: Weak<Node>, reporter: HealthReporter) {
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let status = if look(&node).await.is_ok() { ServingStatus::Serving } else { ServingStatus::NotServing };
        drop::<Arc<Node>>(node);
        // The empty service name stands for the whole server.
        reporter.set_service_status("", status).await;
    }
}
