//! The fields of a grant that are not stored with it: suspension by a lock, and confirmations by webhooks.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_model::{Grant, GrantId, Revision, TenantId, Token, limit};
use portcullis_node::{Confirmation, DecideError, Freshness, Node, Source, WebhookStatus};
use portcullis_wire::v1;
use tokio::time::Instant;

/// The derived fields of some grants of one tenant.
#[derive(Default)]
pub(crate) struct Derived {
    suspended: BTreeSet<GrantId>,
    confirming: Vec<WebhookStatus>,
}

impl Derived {
    /// Reads the locks at the revision of `source`. Confirmations have no history, and are always current.
    pub(crate) async fn read(
        node: &Node,
        source: &Source,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Result<Self, DecideError> {
        let suspended = node.suspended(source, tenant, grants, deadline).await?;
        Ok(Self { suspended, confirming: node.confirming(source, tenant)? })
    }

    /// Reads the fields for a write that was just applied, without waiting for this node to apply it.
    pub(crate) async fn of_write(node: &Node, tenant: &TenantId, grant: &Grant, deadline: Instant) -> Self {
        Self::if_readable(node, Freshness::MinimizeLatency, tenant, std::slice::from_ref(grant), deadline).await
    }

    /// Reads the fields for the events of the change at `revision`.
    pub(crate) async fn of_change(node: &Node, tenant: &TenantId, revision: Revision, grants: &[Grant]) -> Self {
        if grants.is_empty() {
            return Self::default();
        }
        let then = Freshness::Exactly(Token { group: node.group_id(), revision });
        let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
        Self::if_readable(node, then, tenant, grants, deadline).await
    }

    /// Leaves out what cannot be read, such as locks in compacted history: a change must be reported regardless.
    async fn if_readable(
        node: &Node,
        freshness: Freshness,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Self {
        let Ok(source) = node.source(freshness, deadline).await else { return Self::default() };
        let suspended = node.suspended(&source, tenant, grants, deadline).await.unwrap_or_default();
        Self { suspended, confirming: node.confirming(&source, tenant).unwrap_or_default() }
    }

    /// Adds the fields to the wire form of `grant`.
    pub(crate) fn add_to(&self, grant: &Grant, mut message: v1::Grant) -> v1::Grant {
        if self.suspended.contains(&grant.id) {
            message.set_state(v1::grant::State::Suspended);
        }
        message.confirmations = self.confirming.iter().filter_map(|webhook| confirmation(webhook, grant)).collect();
        message
    }
}

fn confirmation(of: &WebhookStatus, grant: &Grant) -> Option<v1::grant::Confirmation> {
    use v1::grant::confirmation::State;
    let (state, error) = match of.confirmation(grant)? {
        Confirmation::Pending => (State::Pending, String::new()),
        Confirmation::Confirmed => (State::Confirmed, String::new()),
        Confirmation::Failed(error) => (State::Failed, error),
        Confirmation::Unknown => (State::Unknown, String::new()),
    };
    Some(v1::grant::Confirmation { webhook: of.webhook.id.to_string(), state: state.into(), error })
}
