//! Decides a write on this node's replica without proposing it.

use portcullis_lease::Fault;
use portcullis_machine::command::{Parties, Scope};
use portcullis_machine::{Command, Outcome, Precondition, Refusal, VERSION_SUPPORTED, since};
use portcullis_model::{Object, Revision, TenantId, Verified};
use tokio::time::Instant;

use crate::facets::Writes;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

impl Writes<'_> {
    /// Returns what the state machine would answer to a write now. Concurrent writes may be partly reflected.
    pub async fn dry_run(
        self,
        request: WriteRequest,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Result<Outcome, Refusal>, ViewError> {
        let next = Revision(self.node.reads().source(freshness, deadline).await?.revision().0 + 1);
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        if let Err(refusal) = request.check_containers(version) {
            return Ok(Err(refusal));
        }
        let reader = self.node.reader.clone();
        let envelope = request.stamp(version, self.node.wall(), [0; 16], [0; 16]);
        let decided = blocking(move || Ok(reader.dry_run(next, &envelope))).await?;
        decided.map_err(|error| ViewError::failed(&error))
    }

    /// Gives a write the token groups of its caller, if the state machine needs them. Before the cluster version in which it can
    /// take them, the write is put to the same gate on this replica instead.
    pub async fn admit(
        self,
        request: &mut WriteRequest,
        groups: &[Object],
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if self.node.process.faults.has(Fault::NoAdmission) {
            return Ok(());
        }
        let is_party = request.proposal.declaration().parties != Parties::None;
        // Any write to a tenant might lift a lock on its caller. In `system`, such a lock blocks the call.
        let carries_groups = !groups.is_empty() && (is_party || request.tenant != TenantId::system());
        let groups = carries_groups.then(|| Precondition::TokenGroups(groups.to_vec()));
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        if version >= since::ADMISSION {
            request.preconditions.extend(groups);
            return Ok(());
        }
        // These can take the last key of the administrators, or lift a restriction on the caller's key.
        let concerns_keys = matches!(request.actor.verified, Verified::ApiKey(_))
            && request.proposal.declaration().scope == Scope::Tenant
            && (request.tenant == TenantId::system()
                || matches!(request.proposal.command(), Command::DeleteLock(_) | Command::ReactivateSubject(_)));
        if !is_party && !carries_groups && !concerns_keys {
            return Ok(());
        }
        let failed = |error: &dyn std::fmt::Display| WriteError::Failed(error.to_string());
        let source = self.node.reads().source(Freshness::Linearizable, deadline).await;
        let unproven = |error| if let ViewError::NotFresh(_) = error { WriteError::NoLeader } else { failed(&error) };
        let revision = source.map_err(unproven)?.revision();
        let mut envelope = request.clone().stamp(version, self.node.wall(), [0; 16], [0; 16]);
        envelope.preconditions.extend(groups);
        let reader = self.node.reader.clone();
        let refusal = blocking(move || Ok(reader.admit(Revision(revision.0 + 1), &envelope))).await;
        let refusal = refusal.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        refusal.map_or(Ok(()), |refusal| Err(WriteError::Refused { revision, refusal }))
    }
}
