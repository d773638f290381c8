//! Linearizable reads of one tenant that do not wait for the slow entries of others.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{Part, Reached, ReadError};
use portcullis_model::{Revision, TenantId};
use portcullis_storage::state::LatestReader;
use tokio::time::Instant;

use crate::facets::Reads;
use crate::read::view::ViewError;

/// How long a removal tries before it is planned on older rows.
const REMOVAL_PATIENCE: Duration = Duration::from_millis(50);

impl<'n> Reads<'n> {
    /// Returns rows that reflect every write to a tenant and to `system` that was acknowledged before the call. The rows of other
    /// tenants, the history and the in-memory index may be older than their revision. From then on, the other methods that read the
    /// tenant's latest rows reflect those writes too.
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
        revision: Revision,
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

    /// Like [`Self::tenant_rows`], for a write that only removes. If the rows are held up, returns older ones, so that it reaches the log.
    pub(crate) async fn rows_for_removal(
        self,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<LatestReader, ViewError> {
        let reached = self.node.reach_fresh(deadline).await?;
        let rows = self.rows_at(reached, tenant, Instant::now() + REMOVAL_PATIENCE).await;
        rows.or_else(|_| self.node.group.reader_of(tenant).present().map_err(|error| ViewError::failed(&error)))
    }

    /// Waits until every change to a part of the state that was acknowledged before the call is published on this node, so that the
    /// history and the in-memory index have it too.
    pub fn prove_applied(self, part: Part<'n>, deadline: Instant) -> BoxFuture<'n, Result<(), ViewError>> {
        async move { self.applied_at(self.node.reach_fresh(deadline).await?, part, deadline).await }.boxed()
    }

    /// Waits until a tenant's writes up to a revision are published. Returns a published revision at which the tenant is the same.
    pub async fn wait_applied(
        self,
        tenant: &TenantId,
        revision: Revision,
        deadline: Instant,
    ) -> Result<Revision, ViewError> {
        if revision > self.node.visible() {
            let group = &self.node.group;
            let reached = group.unless_cut_off(group.wait_reached(revision.0, deadline)).await?;
            self.applied_at(reached, Part::Tenant(tenant), deadline).await?;
        }
        Ok(revision.min(self.node.visible()))
    }

    async fn applied_at(self, reached: Reached, part: Part<'_>, deadline: Instant) -> Result<(), ViewError> {
        if let Reached::Delayed(index) = reached {
            let group = &self.node.group;
            group.wait_published(group.last_change_of(part, index), deadline).await?;
        }
        Ok(())
    }

    async fn rows_at(self, reached: Reached, tenant: &TenantId, deadline: Instant) -> Result<LatestReader, ViewError> {
        if let Reached::Delayed(index) = reached {
            let group = &self.node.group;
            let published: Result<(), ReadError> = tokio::select! {
                biased;
                published = group.wait_published(index, deadline) => published,
                () = group.until_overtaken(tenant, index) => Ok(()),
            };
            published?;
        }
        self.node.group.reader_of(tenant).present().map_err(|error| ViewError::failed(&error))
    }
}
