//! The worker that completes a migration to TLS once a majority of the voters uses it.

use std::sync::Arc;
use std::time::Duration;

use portcullis_node::Node;
use portcullis_pki::tls::Credentials;
use tokio::time::Instant;

/// The audit log cannot be read until the migration is complete, so this is short.
const POLL_EVERY: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the replicated state has a CA, which this node installs if it leads.
///
/// # Panics
///
/// If called outside a Tokio runtime.
pub fn start(node: &Arc<Node>, credentials: Credentials) {
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let Some(node) = node.upgrade() else { return };
            if node.admin().trust_here().is_ok_and(|trust| !trust.authorities.is_empty()) {
                return tracing::info!(
                    "the migration to TLS is complete: remove `tls-migration-file` and delete the file"
                );
            }
            if !node.group_status().leads {
                continue;
            }
            let deadline = Instant::now() + WRITE_TIMEOUT;
            if let Err(why) = portcullis_service::complete_tls_migration(&node, &credentials, deadline).await {
                tracing::warn!(%why, "cannot complete the migration to TLS yet");
            }
        }
    });
}
