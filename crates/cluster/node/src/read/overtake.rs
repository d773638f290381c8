//! Linearizable reads of one tenant that do not wait for the slow entries of others.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{Reached, ReadError};
use portcullis_model::TenantId;
use portcullis_storage::state::LatestReader;
use tokio::time::Instant;

use crate::facets::Reads;
use crate::read::view::ViewError;

/// How often a read tries again to overtake, because `apply` may have gone on to an entry that it can skip.
const RETRY_EVERY: Duration = Duration::from_millis(10);
/// How long a removal tries before it is planned on older rows.
const REMOVAL_PATIENCE: Duration = Duration::from_millis(50);

impl<'n> Reads<'n> {
    /// Returns rows that reflect every write to a tenant and to `system` that was acknowledged before the call. The rows of other
    /// tenants, the history and the in-memory index may be older than their revision.
    pub fn tenant_rows(
        self,
        tenant: &'n TenantId,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<LatestReader, ViewError>> {
        async move { self.rows_at(self.node.reach_fresh(deadline).await?, tenant, deadline).await }.boxed()
    }

    /// Like [`Self::tenant_rows`], for rows that include one revision.
    pub fn tenant_rows_after(
        self,
        tenant: &'n TenantId,
        revision: portcullis_model::Revision,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<LatestReader, ViewError>> {
        let group = &self.node.group;
        async move {
            self.rows_at(group.unless_cut_off(group.wait_reached(revision.0, deadline)).await?, tenant, deadline).await
        }
        .boxed()
    }

    /// Returns whether reads of a tenant are held up by a slow entry that they cannot skip, such as its own.
    pub fn is_held_up(self, tenant: &'n TenantId, deadline: Instant) -> BoxFuture<'n, Result<bool, ViewError>> {
        async move {
            let reached = self.node.reach_fresh(deadline).await?;
            let soon = Instant::now() + REMOVAL_PATIENCE;
            Ok(reached != Reached::Published && self.rows_at(reached, tenant, soon).await.is_err())
        }
        .boxed()
    }

    /// Waits until every change to `system` or to the cluster that was acknowledged before the call is published on this node.
    pub(crate) async fn prove_system_fresh(self, deadline: Instant) -> Result<(), ViewError> {
        if let Reached::Delayed(index) = self.node.reach_fresh(deadline).await? {
            let group = &self.node.group;
            group.wait_published(group.last_change_of_system(index), deadline).await?;
        }
        Ok(())
    }

    async fn rows_at(self, reached: Reached, tenant: &TenantId, deadline: Instant) -> Result<LatestReader, ViewError> {
        if let Reached::Delayed(index) = reached {
            let group = &self.node.group;
            let overtake = async {
                loop {
                    if let Some(rows) = group.overtaking_rows(tenant, index).await {
                        return rows;
                    }
                    tokio::time::sleep(RETRY_EVERY).await;
                }
            };
            let published: Result<(), ReadError> = tokio::select! {
                biased;
                published = group.wait_published(index, deadline) => published,
                rows = overtake => return Ok(rows),
            };
            published?;
        }
        self.node.reader.present().map_err(|error| ViewError::failed(&error))
    }
}
