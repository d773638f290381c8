//! What makes the deletion of a shard safe.
//!
//! The root deletes a shard even if none of its nodes answers, because a lost one would fail every write to `system` for ever.
//! Revocations do not wait for it from then on, although its nodes may return without hearing of the deletion.
//!
//! INVARIANT: only a shard without tenants can be deleted, and such a shard admits a caller only after the root has confirmed that
//! it still lists it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_model::{EventPlace, GroupId, TenantId};
use tokio::time::Instant;

use super::{Reply, Request, ShardError};
use crate::facets::Shards;
use crate::read::view::Freshness;

const POLL_EVERY: Duration = Duration::from_millis(200);

impl<'n> Shards<'n> {
    /// Returns whether the root may have deleted this replica's shard.
    pub(crate) fn may_be_deleted(self) -> bool {
        let is_built_in = |tenant: &TenantId| matches!(tenant.as_str(), "system" | "default");
        if self.node.is_root() {
            return false;
        }
        // Rows that are only arriving or withheld do not keep the root from deleting it.
        let resident = &self.node.reader.view().resident;
        resident.tenants().all(|tenant| is_built_in(tenant) || !resident.owns(tenant))
    }

    /// Fails unless the root lists this replica's shard now.
    pub(crate) fn require_listed(self, deadline: Instant) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            self.refresh(deadline).await?;
            if self.node.process.directory().shards().any(|shard| shard.id == self.node.group_id) {
                return Ok(());
            }
            Err(self.unreachable(self.node.group_id, &"it was deleted"))
        }
        .boxed()
    }

    /// Waits until a shard has delivered the webhook events of its deleted tenants. Returns the number of webhooks that it last
    /// reported as unfinished, or 0 if it never answered.
    pub fn await_drained(self, shard: GroupId, deadline: Instant) -> BoxFuture<'n, u64> {
        async move {
            let mut draining = 0;
            while let Ok(Reply::Draining(count)) = self.call(shard, Request::Draining, deadline).await {
                draining = count;
                if count == 0 || Instant::now() + POLL_EVERY >= deadline {
                    break;
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
            draining
        }
        .boxed()
    }

    pub(super) async fn draining(self, deadline: Instant) -> Result<u64, ShardError> {
        let source = self.node.reads().source(Freshness::Linearizable, deadline).await;
        let webhooks = source.and_then(|source| self.node.events().webhooks(&source, &TenantId::system()));
        let webhooks = webhooks.map_err(|error| self.unreachable(self.node.group_id, &error))?.found;
        // A deletion moves the tenant's webhooks to `system`, where they count as created at their last event.
        Ok(webhooks.iter().filter(|it| it.progress.upto < EventPlace::end_of(it.webhook.created)).count() as u64)
    }
}
