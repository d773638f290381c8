//! Decides a write on this node's replica without proposing it.

use portcullis_machine::command::Update;
use portcullis_machine::{Impact, Outcome, Precondition, Refusal, VERSION_SUPPORTED};
use portcullis_model::{Revision, TenantId};
use tokio::time::Instant;

use crate::facets::Writes;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};
use crate::write::write_request::WriteRequest;

impl Writes<'_> {
    /// Returns what the state machine would answer to a write now. Concurrent writes may be partly reflected.
    pub async fn dry_run(
        self,
        request: WriteRequest,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Result<Outcome, Refusal>, ViewError> {
        let tenant = &request.tenant;
        let is_of_one_tenant = *tenant != TenantId::system()
            && request.preconditions.iter().filter_map(Precondition::tenant).all(|named| named == tenant);
        let (revision, reader) = if freshness == Freshness::Linearizable && is_of_one_tenant {
            (self.node.reads().tenant_rows(tenant, deadline).await?.revision(), self.node.group.reader_of(tenant))
        } else {
            (self.node.reads().source(freshness, deadline).await?.revision(), self.node.reader.clone())
        };
        let next = Revision(revision.0 + 1);
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        let envelope = request.stamp(version, self.node.wall(), [0; 16], [0; 16]);
        let decided = blocking(move || Ok(reader.dry_run(next, &envelope))).await?;
        decided.map_err(|error| ViewError::failed(&error))
    }

    /// Returns what each update may do to access, in this replica's latest state.
    pub async fn classify(self, tenant: TenantId, updates: Vec<Update>) -> Result<Vec<Impact>, ViewError> {
        let reader = self.node.group.reader_of(&tenant);
        let impacts = blocking(move || Ok(reader.classify(&tenant, &updates))).await?;
        impacts.map_err(|error| ViewError::failed(&error))
    }
}
