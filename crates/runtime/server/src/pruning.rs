//! The worker that prunes archived change records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use metrics::gauge;
use portcullis_machine::Change;
use portcullis_machine::event::events;
use portcullis_model::{EventPlace, TenantId, Webhook};
use portcullis_node::Node;

/// How often the leader looks for records to prune.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The pause between two commands, which leaves the log to other writes while a backlog is pruned.
const PAUSE: Duration = Duration::from_millis(20);

/// Prunes the change records that are older than `retention` whenever this node leads.
pub(crate) fn start(node: &Arc<Node>, retention: Duration) {
    tokio::spawn(run(Arc::downgrade(node), retention));
}

async fn run(node: Weak<Node>, retention: Duration) {
    let mut pause = POLL_EVERY;
    loop {
        tokio::time::sleep(pause).await;
        let Some(node) = node.upgrade() else { return };
        let pruned = node.history().prune_changes(retention, has_event).await;
        if let Err(error) = &pruned {
            tracing::warn!(%error, "failed to prune change records, will retry");
        }
        pause = if pruned == Ok(true) { PAUSE } else { POLL_EVERY };
        if let Ok(upto) = node.history().pruned() {
            #[expect(clippy::cast_precision_loss, reason = "revisions are far below 2^53")]
            let upto = upto.0 as f64;
            gauge!("portcullis_changes_pruned_revision", crate::replicas::labels(&node)).set(upto);
        }
    }
}

fn has_event(change: &Change, tenant: &TenantId, webhook: &Webhook, after: EventPlace) -> bool {
    events(change, tenant)
        .any(|(effect, event)| EventPlace { revision: change.revision, effect } > after && webhook.wants(event.kind))
}
