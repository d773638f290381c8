//! Copies the locks, the contract and the deactivation of one name of a provisioned user to its other names.
//!
//! A command has to declare the names that it changes, so each copy is an ordinary command after the original. Copies are computed
//! from the state, so repeating a call completes them. They are lifted after their original, so an interruption leaves them in place.
//!
//! INVARIANT: a restriction and a rename each [`copy`] after their own commit, so the later of the two sees the other.

pub(crate) mod contracts;

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::command::{CreateLock, DeleteLock, End, ReactivateSubject};
use portcullis_machine::idp::{DeactivateAlias, Kind, Owner};
use portcullis_machine::{Fact, Operation, Refusal, placeholder};
use portcullis_model::{Lock, LockId, LockTarget, Object, Reason, Subject, TenantId, limit};
use portcullis_node::{Freshness, LatestReader, WriteError};
use tokio::time::Instant;

use super::aliases::{names_beside, own_names_beside, user_named};
use crate::call::{CallContext, Premise};
use crate::{Error, error, identity_providers};

/// The number of characters of a lock's ID with which the IDs of its copies begin.
const STEM_CHARS_MAX: usize = 90;

/// Makes the call's writes depend on the right to restrict a target under all its names.
pub(crate) async fn assume_right(call: &CallContext, tenant: &TenantId, target: &Subject) -> Result<(), Error> {
    call.assume(Premise::Restricts(tenant.clone(), target.clone()));
    // A restriction under this name would stop nothing, and publish the secret.
    if let Subject::Object(object) | Subject::Userset { object, .. } = target
        && let Ok(key) = portcullis_identity::api_key::ApiKey::parse(object.key.as_str())
    {
        let problem = format!("this is a whole API key, with its secret: name it as `api_key:{}`", key.id());
        return Err(crate::error::invalid("target", &problem));
    }
    let Subject::Object(subject) = target.clone() else { return Ok(()) };
    for name in read_local(call, tenant, move |rows, tenant| names_beside(rows, tenant, &subject)).await? {
        call.assume(Premise::Restricts(tenant.clone(), Subject::Object(name)));
    }
    Ok(())
}

/// Gives the other names of a user the restrictions of `subject`.
pub(crate) async fn copy(call: &CallContext, tenant: &TenantId, subject: &Object) -> Result<(), Error> {
    let mut done = Vec::new();
    // A rename copies from the user's object, which may have got its own copy only afterwards.
    loop {
        let subject = subject.clone();
        let mut copies = read(call, tenant, move |rows, tenant| missing(rows, tenant, &subject)).await?;
        copies.retain(|copy| !done.contains(copy));
        if copies.is_empty() {
            return Ok(());
        }
        for (name, lock) in &copies {
            write_copy(call, tenant, name, lock.as_ref()).await?;
        }
        done.extend(copies);
    }
}

/// Removes the copies of a lock that has been removed.
pub(crate) async fn unlock_copies(call: &CallContext, tenant: &TenantId, id: &LockId) -> Result<(), Error> {
    let removed = format!("{:.STEM_CHARS_MAX$}", id.as_str());
    let copies = read(call, tenant, move |rows, tenant| {
        let mut locks = rows.locks(tenant, None, usize::MAX)?.items;
        locks.retain(|lock| stem(lock) == removed);
        Ok(if locks.iter().all(is_copy) { locks } else { Vec::new() })
    });
    let lifts = copies.await?.into_iter().map(|lock| DeleteLock { id: lock.id }).collect();
    lift(call, tenant, Fact::NoLock(id.clone()), lifts).await
}

/// Lifts the copied deactivations of an active user, once none of its names has an original.
pub(crate) async fn reactivate_copies(call: &CallContext, tenant: &TenantId, subject: Object) -> Result<(), Error> {
    let plan = read(call, tenant, move |rows, tenant| {
        let Some(user) = user_named(rows, tenant, &subject)? else { return Ok(None) };
        let locks = rows.locks(tenant, None, usize::MAX)?.items;
        let mut names = own_names_beside(rows, tenant, &subject)?;
        names.insert(subject);
        let mut has_contract = false;
        for name in &names {
            has_contract |= rows.external(tenant, name)?.is_some();
        }
        let mut lifts = Vec::new();
        for name in &names {
            // The deactivation may also stand in for a lock or a contract.
            if rows.deactivation_owner(tenant, name)? == Some(Owner::Copy)
                && names.iter().all(|other| missing_locks(&locks, other, name).is_empty())
                && (!has_contract || rows.external(tenant, name)?.is_some())
            {
                lifts.push(ReactivateSubject { subject: name.clone() });
            }
        }
        Ok(Some((Fact::ActiveUser(user.id, names), lifts)))
    });
    let Some((fact, lifts)) = plan.await? else { return Ok(()) };
    lift(call, tenant, fact, lifts).await
}

/// Lifts copies for as long as a fact holds. A new restriction relies on the copies that it finds, so it must stop this.
async fn lift(call: &CallContext, tenant: &TenantId, fact: Fact, lifts: Vec<impl Operation>) -> Result<(), Error> {
    let call = call.context();
    call.rely_on(tenant, fact);
    for command in lifts {
        match write(&call, tenant, None, command).await {
            Err(error) if error::is_contended(&error) => break,
            written => written?,
        }
    }
    Ok(())
}

/// Returns whether a write succeeded, or may repeat one that did and whose copies are incomplete.
pub(crate) fn may_have_copies<T>(written: &Result<T, Error>) -> bool {
    use Refusal::{DeactivationMissing, Elevation, LockExists, LockMissing};
    use portcullis_machine::elevation::Refusal::{ExternalExists, ExternalMissing};
    let Err(error) = written else { return true };
    match &error.details().cause {
        Some(error::Cause::Refused(Elevation(refusal))) => matches!(**refusal, ExternalExists(_) | ExternalMissing(_)),
        Some(error::Cause::Refused(LockExists { .. } | LockMissing(_) | DeactivationMissing(_))) => true,
        _ => false,
    }
}

/// Like [`copy`] from a user's object, and from each of its other names that was restricted before it became the user's.
pub(super) async fn copy_after_rename(call: &CallContext, tenant: &TenantId, user: Object) -> Result<(), Error> {
    let sources = read(call, tenant, move |rows, tenant| {
        let locks = rows.locks(tenant, None, usize::MAX)?.items;
        let mut sources = vec![user.clone()];
        for name in own_names_beside(rows, tenant, &user)? {
            if locks.iter().any(|lock| is_on(lock, &name) && !is_copy(lock))
                || rows.deactivation_owner(tenant, &name)? == Some(Owner::Caller)
                || rows.external(tenant, &name)?.is_some_and(|contract| !contracts::is_copy(&contract))
            {
                sources.push(name);
            }
        }
        Ok(sources)
    });
    for name in sources.await? {
        copy(call, tenant, &name).await?;
        contracts::copy(call, tenant, &name).await?;
    }
    Ok(())
}

/// Returns the names that are offboarded with `subject`.
pub(crate) async fn offboarded_with(
    call: &CallContext,
    tenant: &TenantId,
    subject: Object,
) -> Result<BTreeSet<Object>, Error> {
    read(call, tenant, move |rows, tenant| own_names_beside(rows, tenant, &subject)).await
}

pub(super) async fn deactivate(
    call: &CallContext,
    tenant: &TenantId,
    subject: Object,
    owner: Owner,
) -> Result<(), Error> {
    write(call, tenant, owner.reason(), DeactivateAlias { subject, owner }).await
}

/// Returns each name with a lock that it lacks, or with `None` if it lacks the deactivation.
fn missing(rows: &LatestReader, tenant: &TenantId, subject: &Object) -> Result<Vec<(Object, Option<Lock>)>, Error> {
    let names = names_beside(rows, tenant, subject)?;
    let mut copies = Vec::new();
    if names.is_empty() {
        return Ok(copies);
    }
    // SCIM's own deactivation covers the aliases already, and ends when the provider says so.
    let is_deactivated = |name: &Object| {
        rows.deactivation_owner(tenant, name).map(|owner| owner.is_some_and(|owner| owner != Owner::Scim))
    };
    let locks = rows.locks(tenant, None, usize::MAX)?.items;
    for name in names {
        if is_deactivated(subject)? && !is_deactivated(&name)? {
            copies.push((name.clone(), None));
        }
        copies.extend(missing_locks(&locks, subject, &name).into_iter().map(|lock| (name.clone(), Some(lock))));
    }
    Ok(copies)
}

fn missing_locks(locks: &[Lock], from: &Object, to: &Object) -> Vec<Lock> {
    let has = |lock: &Lock| locks.iter().any(|one| is_on(one, to) && one.end == lock.end && stem(one) == stem(lock));
    locks.iter().filter(|lock| is_on(lock, from) && !has(lock)).cloned().collect()
}

/// Returns the part of the ID that a lock and its copies share.
fn stem(lock: &Lock) -> String {
    let id = lock.id.as_str();
    let original = match id.rsplit_once('.') {
        Some((original, _)) if is_copy(lock) => original,
        _ => id,
    };
    format!("{original:.STEM_CHARS_MAX$}")
}

fn is_on(lock: &Lock, name: &Object) -> bool {
    matches!(lock.target.as_subject(), Subject::Object(on) if on == name)
}

/// A copy has both the fixed reason and a random suffix, so that quoting the reason does not make one.
fn is_copy(lock: &Lock) -> bool {
    let is_random = |suffix: &str| suffix.len() == 32 && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
    Owner::by_reason(lock.reason.as_ref()) == Owner::Copy && lock.id.as_str().rsplit('.').next().is_some_and(is_random)
}

async fn write_copy(call: &CallContext, tenant: &TenantId, name: &Object, lock: Option<&Lock>) -> Result<(), Error> {
    if let (Some(lock), Ok(target)) = (lock, LockTarget::try_from(Subject::Object(name.clone()))) {
        let id = LockId::new(&format!("{}.{}", stem(lock), call.node.process().new_key())).ok();
        let generates_id = id.is_none();
        let copy = CreateLock { id: id.unwrap_or_else(placeholder), target, end: lock.end.map_or(End::Never, End::At) };
        let command = copy.proposal().generating_id(generates_id);
        match write(call, tenant, Owner::Copy.reason(), command).await {
            // The name must be denied even if the limit or the schema allows no lock on it.
            Err(error) if matches!(error.details().cause, Some(error::Cause::Refused(_))) => {}
            done => return done,
        }
    }
    deactivate(call, tenant, name.clone(), Owner::Copy).await
}

async fn write(
    call: &CallContext,
    tenant: &TenantId,
    reason: Option<Reason>,
    command: impl Operation,
) -> Result<(), Error> {
    let mut request = call.write_request(tenant.clone(), None, command).await?;
    request.reason = reason;
    request.idempotency_key = Some(call.node.process().new_key());
    match renewed(call).execute(request).await {
        Ok(_)
        | Err(WriteError::Refused {
            refusal: Refusal::LockEndsInThePast { .. } | Refusal::LockMissing(_) | Refusal::DeactivationMissing(_),
            ..
        }) => Ok(()),
        Err(problem) => Err(call.record_failure(error::keyed_write(&problem))),
    }
}

/// Reads the latest rows. That waits for pending writes, so it is skipped in a tenant that does not use SCIM.
async fn read<T: Default + Send + 'static>(
    call: &CallContext,
    tenant: &TenantId,
    find: impl FnOnce(&LatestReader, &TenantId) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let uses_scim = read_local(call, tenant, |rows, tenant| {
        Ok(rows.scim_settings(tenant)?.is_some() || rows.scim_count(tenant, Kind::User)? > 0)
    });
    if uses_scim.await? { identity_providers::read(&renewed(call), tenant, find).await } else { Ok(T::default()) }
}

/// Reads this node's rows without waiting.
async fn read_local<T: Send + 'static>(
    call: &CallContext,
    tenant: &TenantId,
    find: impl FnOnce(&LatestReader, &TenantId) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let tenant = tenant.clone();
    let source = call.node.reads().source(Freshness::MinimizeLatency, call.deadline).await?;
    source.read_blocking(move |rows| find(rows, &tenant)).await?
}

/// Returns the call with time for one more step, because a user may have many names.
fn renewed(call: &CallContext) -> CallContext {
    let mut call = call.context();
    call.deadline = call.deadline.max(Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS));
    call
}
