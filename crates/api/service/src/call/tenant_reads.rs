//! Reads that concern one tenant and `system`, and so need not wait for the slow commands of other tenants.
//!
//! A removal that reads before it writes must reach the log even if that read is held up, for example by its own tenant's large
//! deletion. Otherwise it would time out, and the access would stay. It is then planned on the rows that this node has, and its
//! preconditions or a second pass make up for what those lack.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::Precondition;
use portcullis_machine::command::Adds;
use portcullis_model::{Revision, TenantId};
use portcullis_node::{Freshness, Source, WriteRequest};
use portcullis_wire::v1;

use super::{CallContext, freshness};
use crate::{Error, error};

/// How long a step of a removal waits for the answer to the step before it.
const LATE: Duration = Duration::from_millis(250);

impl CallContext {
    /// Like [`Self::source`], for the stored rows of `tenant` and of `system`. It must not be used to evaluate access.
    pub(crate) async fn source_in(
        &self,
        tenant: &TenantId,
        consistency: Option<&v1::Consistency>,
    ) -> Result<Source, Error> {
        let freshness = freshness(consistency)?;
        if !matches!(freshness, Freshness::Linearizable | Freshness::FailClosed) {
            return self.fresh_source(freshness).await;
        }
        self.checked_source(freshness, self.latest_in(tenant).await).await
    }

    /// Like [`Self::source_in`], without testing the caller's rights again.
    pub(crate) async fn latest_in(&self, tenant: &TenantId) -> Result<Source, portcullis_node::ViewError> {
        if self.reads_locally {
            return self.node.reads().source(Freshness::MinimizeLatency, self.deadline).await;
        }
        self.node.reads().tenant_rows(tenant, self.deadline).await.map(Source::from)
    }

    /// Like [`Self::source_after`], with the limits of [`Self::source_in`].
    pub(crate) async fn source_in_after(&self, tenant: &TenantId, revision: Revision) -> Result<Source, Error> {
        Ok(self.node.reads().tenant_rows_after(tenant, revision, self.deadline).await?.into())
    }

    /// Keeps an addition to `system` out of the log while a tenant in its preconditions has a long command. Every tenant depends on
    /// `system`, so all of them would have to wait for that command.
    pub(super) async fn wait_for_named_tenants(&self, write: &WriteRequest) -> Result<(), portcullis_node::ViewError> {
        if write.tenant.as_str() == "system" && self.node.is_root() && write.proposal.declaration().adds != Adds::Not {
            let named: BTreeSet<&TenantId> = write.preconditions.iter().filter_map(Precondition::tenant).collect();
            for tenant in named {
                if *tenant != write.tenant {
                    self.node.reads().tenant_rows(tenant, self.deadline).await?;
                }
            }
        }
        Ok(())
    }

    /// If reads of the tenant are held up, returns a copy of the call whose reads do not wait, and may be out of date.
    pub(crate) async fn if_held_up(&self, tenant: &TenantId) -> Result<Option<Self>, Error> {
        let is_held_up = self.node.reads().is_held_up(tenant, self.deadline).await;
        let is_held_up = is_held_up.map_err(|problem| self.record_failure(error::view(&problem)))?;
        Ok(is_held_up.then(|| Self { reads_locally: true, ..self.clone() }))
    }
}

/// Runs one step of a removal. If its answer is late, also runs the next step, which might otherwise never reach the log.
///
/// The two do not begin together, because a step that ends credentials outdates the authorization of a write that follows it.
pub(crate) async fn with_next_if_late<A, B>(
    step: impl Future<Output = A>,
    next: impl Future<Output = B>,
) -> (A, Option<B>) {
    let mut step = Box::pin(step);
    if let Ok(done) = tokio::time::timeout(LATE, &mut step).await {
        return (done, None);
    }
    let (done, next) = futures::future::join(step, Box::pin(next)).await;
    (done, Some(next))
}
