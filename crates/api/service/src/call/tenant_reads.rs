//! The sources that handlers read from. Most reads concern one tenant and `system`, so they do not wait for other tenants' long commands.
//!
//! A removal that reads before it writes must reach the log even if that read is held up, for example by its own tenant's large
//! deletion. Otherwise it would time out, and the access would stay. It is then planned on the rows that this node has, and its
//! preconditions or a second pass make up for what those lack.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::Precondition;
use portcullis_machine::command::Adds;
use portcullis_model::{Revision, TenantId};
use portcullis_node::{Freshness, Part, Source, WriteRequest};
use portcullis_wire::v1;
use tokio::time::Instant;

use super::{CallContext, freshness};
use crate::{Error, error};

/// How long a step of a removal waits for the answer to the step before it.
const LATE: Duration = Duration::from_millis(250);
/// How long the warnings about a write that was answered early may wait for `apply`.
const WARNINGS_TIMEOUT: Duration = Duration::from_millis(100);

impl CallContext {
    /// Waits for the stored rows of `tenant` and of `system` at a consistency, and tests that the caller may still read them.
    ///
    /// The history and the in-memory index, which has the schema, may be older. [`Self::applied_source`] waits for those too.
    pub(crate) async fn source(
        &self,
        tenant: &TenantId,
        consistency: Option<&v1::Consistency>,
    ) -> Result<Source, Error> {
        self.fresh_source(tenant, freshness(consistency)?).await
    }

    pub(crate) async fn fresh_source(&self, tenant: &TenantId, freshness: Freshness) -> Result<Source, Error> {
        let source = match freshness {
            Freshness::Linearizable | Freshness::FailClosed => self.latest(tenant).await,
            // The token may be that of an early answer.
            Freshness::AtLeast(token)
                if token.group == self.node.group_id() && token.revision > self.node.visible() =>
            {
                self.validate_token(tenant, token).await?;
                self.node.reads().tenant_rows_after(tenant, token.revision, self.deadline).await.map(Source::from)
            }
            Freshness::AtLeast(_) | Freshness::Exactly(_) | Freshness::ExactlyAt(_) | Freshness::MinimizeLatency => {
                return self.whole_source(freshness).await;
            }
        };
        self.checked_source(freshness, source).await
    }

    /// Like [`Self::source`], without testing the caller's rights again.
    pub(crate) async fn latest(&self, tenant: &TenantId) -> Result<Source, portcullis_node::ViewError> {
        if self.reads_locally {
            return self.node.reads().source(Freshness::MinimizeLatency, self.deadline).await;
        }
        self.node.reads().tenant_rows(tenant, self.deadline).await.map(Source::from)
    }

    /// Like [`Self::source`], for data that has no history.
    pub(crate) async fn source_of_now(
        &self,
        tenant: &TenantId,
        consistency: Option<&v1::Consistency>,
    ) -> Result<Source, Error> {
        self.fresh_source(tenant, present_freshness(consistency)?).await
    }

    /// Waits until this node has applied every acknowledged change to a part of the state. Behind a long command, that takes as long as
    /// the command if the part has changed meanwhile.
    pub(crate) async fn applied_source(&self, part: Part<'_>) -> Result<Source, Error> {
        let reads = self.node.reads();
        let source = async {
            reads.prove_applied(part, self.deadline).await?;
            reads.source(Freshness::MinimizeLatency, self.deadline).await
        };
        self.checked_source(Freshness::Linearizable, source.await).await
    }

    /// Waits until a tenant's published schema is the latest.
    pub async fn prove_schema_fresh(&self, tenant: &TenantId) -> Result<(), Error> {
        self.applied_source(Part::Schema(tenant)).await.map(drop)
    }

    /// Waits until the whole replica satisfies `freshness`, as a read of the audit log must.
    pub(crate) async fn whole_source(&self, freshness: Freshness) -> Result<Source, Error> {
        self.checked_source(freshness, self.node.reads().source(freshness, self.deadline).await).await
    }

    /// Like [`Self::whole_source`], for data that has no history.
    pub(crate) async fn whole_source_of_now(&self, consistency: Option<&v1::Consistency>) -> Result<Source, Error> {
        self.whole_source(present_freshness(consistency)?).await
    }

    /// Waits for a tenant's rows that include a write, which may be acknowledged before this node has applied it.
    pub(crate) async fn source_after(&self, tenant: &TenantId, revision: Revision) -> Result<Source, Error> {
        Ok(self.node.reads().tenant_rows_after(tenant, revision, self.deadline).await?.into())
    }

    /// Returns a read source for the state that a write replaced.
    pub(crate) async fn source_before(&self, tenant: &TenantId, revision: Revision) -> Result<Source, Error> {
        let reads = self.node.reads();
        let before = reads.wait_applied(tenant, Revision(revision.0.saturating_sub(1)), self.deadline).await?;
        Ok(reads.source(Freshness::Exactly(self.token(before)), self.deadline).await?)
    }

    /// Returns a copy of the call for finding the warnings about a write. If the write was answered early, they do not hold it up.
    pub(crate) async fn for_warnings(&self, tenant: &TenantId, revision: Revision) -> Self {
        let is_early = self.source_after(tenant, revision).await.is_ok() && self.node.visible() < revision;
        let deadline = if is_early { self.deadline.min(Instant::now() + WARNINGS_TIMEOUT) } else { self.deadline };
        Self { deadline, ..self.clone() }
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

/// Parses the consistency of a read of data that has no history.
fn present_freshness(consistency: Option<&v1::Consistency>) -> Result<Freshness, Error> {
    let field = match freshness(consistency)? {
        Freshness::Exactly(_) => "consistency.at_exact",
        Freshness::ExactlyAt(_) => "consistency.at_exact_time",
        freshness => return Ok(freshness),
    };
    Err(error::invalid(field, "no history is kept for this data: omit the field"))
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
