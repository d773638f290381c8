//! Fencing tokens, which stop the delayed writes of a process that has been replaced.
//!
//! INVARIANT: the caller may lack `define`, so it only creates an empty role, and edits one without changing any of its fields.

use std::collections::BTreeSet;

use portcullis_consensus::Ack;
use portcullis_machine::command::CreateRole;
use portcullis_machine::elevation::{EditRole, SetEdit};
use portcullis_machine::fencing::{NAMES_MAX, ROLE_PREFIX, is_reserved};
use portcullis_machine::{IdempotencyRecordKey, Precondition, Refusal, Target};
use portcullis_model::{RoleId, TenantId, limit};
use portcullis_node::{Node, WriteError};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, ack, position};
use crate::{Error, Request, Service, error, reason};

impl Service {
    pub async fn acquire_fencing_token(
        &self,
        request: Request<v1::AcquireFencingTokenRequest>,
    ) -> Result<v1::AcquireFencingTokenResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        if tenant == TenantId::system() {
            return Err(error::invalid("tenant", "`system` has no fencing tokens: give another tenant"));
        }
        let id = role_of(&call.message.name)?;
        let options = call.message.options.as_ref();
        if ack(options)? == Ack::Quorum {
            return Err(error::write(&WriteError::AckTooEarly));
        }
        create_if_missing(&call, &tenant, &id).await?;
        let edit = EditRole { id, permissions: unchanged(), inherits: unchanged(), elevated_only: None };
        let written = call.write(tenant, options, Box::new(edit)).await?;
        let precondition = v1::Precondition {
            target: Some(v1::precondition::Target::Role(written.outcome.role.id.to_string())),
            expectation: v1::precondition::Expectation::AtRevision.into(),
            // In a tenant that has moved, this differs from the revision of the write.
            revision: written.outcome.role.modified.0,
        };
        let position = Some(position(&call.node, &written));
        Ok(v1::AcquireFencingTokenResponse { precondition: Some(precondition), position })
    }
}

/// Refuses the tokens from before the last restore, which may have brought back one that had been replaced.
///
/// `apply` need not repeat this test, because a restore happens only while the node is stopped.
pub(crate) fn check_not_restored(node: &Node, preconditions: &[Precondition]) -> Result<(), Error> {
    for precondition in preconditions {
        if let Precondition::At(Target::Role(role), version) = precondition
            && is_reserved(role)
        {
            let first = node.history().first_since_restore()?.ok_or_else(|| error::write(&WriteError::NoCluster))?;
            if *version < first {
                let message = format!("the fencing token of role `{role}` predates a restore: acquire a new one");
                return Err(reason::PRECONDITION_FAILED.error(message));
            }
        }
    }
    Ok(())
}

fn role_of(name: &str) -> Result<RoleId, Error> {
    RoleId::new(&format!("{ROLE_PREFIX}{name}")).ok().filter(|_| !name.is_empty()).ok_or_else(|| {
        let max = limit::ROLE_BYTES_MAX - ROLE_PREFIX.len();
        error::invalid(
            "name",
            &format!("`{name:.128}` is not a valid name: give 1 to {max} letters, digits and `_ - . /`"),
        )
    })
}

/// The creation has an idempotency key of its own, so that the caller's key stands for the same command in every attempt.
async fn create_if_missing(
    call: &Call<v1::AcquireFencingTokenRequest>,
    tenant: &TenantId,
    id: &RoleId,
) -> Result<(), Error> {
    let options = call.message.options.as_ref();
    let source = call.source(tenant, None).await?;
    if let Some(key) = wire::idempotency_key(options)? {
        let key = IdempotencyRecordKey { tenant: tenant.clone(), caller: call.admission.actor.caller.clone(), key };
        if call.node.reads().recorded(&key)?.is_some() {
            return Ok(());
        }
    }
    if let Some(role) = call.node.reads().role(&source, tenant, id)?.found {
        if role.permissions.is_empty() && role.inherits.is_empty() {
            return Ok(());
        }
        let message = format!("role `{id}` is not empty, so it cannot store a fencing token: choose another name");
        return Err(reason::ROLE_EXISTS.error(message));
    }
    let roles = call.node.reads().roles(&source, tenant, None, usize::MAX)?.found.items;
    if roles.iter().filter(|role| is_reserved(&role.id)).count() >= NAMES_MAX {
        return Err(reason::TOO_MANY.error(format!(
            "tenant `{tenant}` has reached the limit of {NAMES_MAX} names of fencing tokens: reuse one, or delete one with \
             `role delete {ROLE_PREFIX}NAME`"
        )));
    }
    let create = CreateRole { id: id.clone(), permissions: BTreeSet::new(), inherits: BTreeSet::new() };
    let mut write_request = call.write_request(tenant.clone(), options, create).await?;
    write_request.idempotency_key = Some(call.node.process().new_key());
    match call.execute(write_request).await {
        Ok(_) | Err(WriteError::Refused { refusal: Refusal::RoleExists(_), .. }) => Ok(()),
        Err(problem) => Err(call.record_failure(error::keyed_write(&problem))),
    }
}

fn unchanged<T: Ord>() -> SetEdit<T> {
    SetEdit::Change { add: BTreeSet::new(), remove: BTreeSet::new() }
}
