//! Applies one command.

use portcullis_model::{Clock, Revision, TenantId, Verified, limit};

use crate::command::{Context, Stop};
use crate::{
    Change, Effect, Envelope, Idempotency, IdempotencyRecord, IdempotencyRecordKey, Invariant, Outcome, Read, Refusal,
    State, Unreadable, VERSION_SUPPORTED, administrators, diagnostics, import, restriction, rights, since,
};

/// Maximum number of idempotency records that one command evicts, which bounds its latency.
const EVICTIONS_MAX: usize = 16;

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The revision that decided the outcome: the command's own, or the original's for a retry.
    pub revision: Revision,
    /// Its outcome as the caller receives it, with diagnostic text.
    pub result: Result<Outcome, Refusal>,
    /// The change record, which holds the effects to store.
    pub change: Change,
}

/// A fatal error while applying. The node must stop, or its replica would diverge.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The state cannot be read.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// The cluster version is newer than this build supports.
    #[error(
        "the log holds a command of version {version}, and this build knows versions up to {VERSION_SUPPORTED}: \
         upgrade this node's binary"
    )]
    VersionUnsupported { version: u32 },
}

/// Applies the command at `revision` to `state`. The result is the same on every node.
pub fn apply<S: State>(state: &S, revision: Revision, envelope: Envelope) -> Result<Applied, Fault> {
    if envelope.version > VERSION_SUPPORTED {
        return Err(Fault::VersionUnsupported { version: envelope.version });
    }
    let mut clock = Clock::from(envelope.stamp);
    clock.reading = clock.reading.max(state.last_stamp()?);

    let memory_key = envelope.idempotency.as_ref().map(|idempotency| memory_key(&envelope, idempotency));
    let repeated = match &memory_key {
        Some(key) => state.idempotency_record(key)?.filter(|old| !is_expired(old, clock)),
        None => None,
    };
    let mut effects = forget(state, &envelope.tenant, clock)?;
    let mut repeats = None;
    let mut decided_at = revision;
    let Envelope { version, tenant, actor, reason, .. } = &envelope;
    let context = Context { state, version: *version, tenant, actor, reason: reason.as_ref(), revision, clock };
    let (result, stored) = match (repeated, &envelope.idempotency) {
        (Some(old), Some(idempotency)) if old.digest == idempotency.digest => {
            repeats = Some(old.revision);
            decided_at = old.revision;
            match &old.result {
                Ok(_) => (old.result.clone(), old.result),
                Err(stored) => (Err(diagnostics::restored(&context, &envelope, stored)?), old.result),
            }
        }
        (Some(_), Some(idempotency)) => {
            let reused = Err(Refusal::IdempotencyKeyReused(idempotency.key.clone()));
            (reused.clone(), reused)
        }
        (_, idempotency) => {
            let result = match decide(&context, &envelope) {
                Ok((outcome, decided)) => {
                    effects.extend(decided);
                    Ok(outcome)
                }
                Err(Stop::Refused(refusal)) => Err(refusal),
                Err(Stop::Unreadable(unreadable)) => return Err(unreadable.into()),
            };
            let stored = match &result {
                Ok(outcome) => Ok(outcome.clone()),
                Err(refusal) => Err(diagnostics::stored(&context, &envelope, refusal)?),
            };
            // Not recorded, because the request is authorized again and retried under the same key.
            let is_final = !matches!(result, Err(Refusal::RightsChanged(_)));
            if let (Some(idempotency), true) =
                (idempotency, is_final && can_store_record(state, &envelope.tenant, &effects)?)
            {
                effects.push(remember(&envelope, idempotency, revision, clock, stored.clone()));
            }
            (result, stored)
        }
    };

    let Envelope { version, tenant, actor, reason, salt, stamp, metadata, command, .. } = envelope;
    let at = clock.reading;
    let mut change =
        Change { revision, tenant, actor, reason, at, salt, metadata, command, result: stored, repeats, effects };
    if change.is_accepted_reset() && (change.metadata.is_none() || version >= since::RESET_WITH_METADATA) {
        change.at = Clock::from(stamp).reading;
    }
    Ok(Applied { revision: decided_at, result, change })
}

/// Returns what applying the command at `revision` would answer. Its idempotency key is ignored.
pub fn dry_run<S: State>(state: &S, revision: Revision, envelope: &Envelope) -> Read<Result<Outcome, Refusal>> {
    let Envelope { version, tenant, actor, reason, stamp, .. } = envelope;
    let clock = Clock::from(*stamp);
    let context = Context { state, version: *version, tenant, actor, reason: reason.as_ref(), revision, clock };
    match decide(&context, envelope) {
        Ok((outcome, _)) => Ok(Ok(outcome)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

fn decide<S: State>(context: &Context<'_, S>, envelope: &Envelope) -> Result<(Outcome, Vec<Effect>), Stop> {
    let Context { state, revision, .. } = *context;
    let Envelope { version, tenant, actor, command, .. } = envelope;
    if !command.creates_its_tenant() && !state.has_tenant(tenant)? {
        return Err(Stop::Refused(match state.cluster()? {
            Some(_) => Refusal::TenantMissing(tenant.clone()),
            None => Refusal::NotInitialised,
        }));
    }
    if envelope.version >= since::SYSTEM_ONLY && command.is_system_command() && *tenant != TenantId::system() {
        return Err(Stop::Refused(Refusal::TenantNotSystem(tenant.clone())));
    }
    import::check_complete(context, command)?;
    for precondition in &envelope.preconditions {
        precondition.check(context, command)?;
    }
    let (outcome, mut effects) = command.decide(context)?;
    let write_set = command.write_set(tenant);
    if write_set.first_not_covered(&effects).is_some() {
        return Err(Refusal::InvariantBroken(Invariant::UndeclaredEffect).into());
    }
    // An imported tenant had no restrictions before its import.
    if !matches!(command, crate::Command::ImportRecords(_)) {
        restriction::check(context, &effects)?;
    }
    let ineligible = crate::elevation::end_ineligible(context, &write_set, &effects)?;
    effects.extend(ineligible);
    if *version >= since::CALLERS {
        for reduced in rights::reduced_in(state, tenant, &effects)? {
            if reduced != TenantId::system() {
                let is_dropped =
                    effects.iter().any(|effect| matches!(effect, Effect::DropTenant(gone) if *gone == reduced));
                if *version >= since::HOLDINGS && !is_dropped {
                    effects.push(Effect::HoldingsReduced(reduced, revision));
                }
                continue;
            }
            if actor.verified != Verified::Internal {
                rights::check_last_administrator(context, &effects)?;
                administrators::check_command(context, command, &effects)?;
            }
            effects.push(Effect::RightsReduced(revision));
        }
    }
    Ok((outcome, effects))
}

fn memory_key(envelope: &Envelope, idempotency: &Idempotency) -> IdempotencyRecordKey {
    IdempotencyRecordKey {
        tenant: envelope.tenant.clone(),
        caller: envelope.actor.caller.clone(),
        key: idempotency.key.clone(),
    }
}

/// Returns whether the tenant can store an idempotency record: it exists after this command.
fn can_store_record<S: State>(state: &S, tenant: &TenantId, effects: &[Effect]) -> Read<bool> {
    let dropped = effects.iter().any(|effect| matches!(effect, Effect::DropTenant(gone) if gone == tenant));
    let created = effects.iter().any(|effect| matches!(effect, Effect::PutTenant(new) if new.id == *tenant));
    Ok(!dropped && (created || state.has_tenant(tenant)?))
}

fn remember(
    envelope: &Envelope,
    idempotency: &Idempotency,
    revision: Revision,
    clock: Clock,
    result: Result<Outcome, Refusal>,
) -> Effect {
    let idempotency_record = IdempotencyRecord { digest: idempotency.digest, revision, at: clock.reading, result };
    Effect::Remember {
        tenant: envelope.tenant.clone(),
        caller: envelope.actor.caller.clone(),
        key: idempotency.key.clone(),
        idempotency_record: Box::new(idempotency_record),
    }
}

pub(crate) fn is_expired(old: &IdempotencyRecord, clock: Clock) -> bool {
    clock.reading.0.saturating_sub(old.at.0) >= limit::IDEMPOTENCY_RETENTION_MS
}

/// Evicts expired and excess idempotency records, oldest first.
fn forget<S: State>(state: &S, tenant: &TenantId, clock: Clock) -> Read<Vec<Effect>> {
    let too_many = (state.idempotency_record_count(tenant)? + 1).saturating_sub(limit::IDEMPOTENCY_KEYS_MAX);
    // Most commands have nothing to evict, so check only the oldest record first.
    let has_to =
        state.oldest_idempotency_records(tenant, 1)?.iter().any(|(_, old)| too_many > 0 || is_expired(old, clock));
    let oldest = if has_to { state.oldest_idempotency_records(tenant, EVICTIONS_MAX)? } else { Vec::new() };
    let outdated = oldest
        .into_iter()
        .enumerate()
        .take_while(|(nth, (_, old))| is_expired(old, clock) || u64::try_from(*nth).is_ok_and(|nth| nth < too_many));
    let forget = |(_, (key, old)): (usize, (IdempotencyRecordKey, IdempotencyRecord))| Effect::Forget {
        tenant: key.tenant,
        caller: key.caller,
        key: key.key,
        revision: old.revision,
    };
    Ok(outdated.map(forget).collect())
}
