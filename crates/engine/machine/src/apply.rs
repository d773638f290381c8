//! Applies one command.

use portcullis_model::{Clock, Revision, TenantId, Verified, limit};
use sha2::{Digest, Sha256};

use crate::command::relationships::write_schema;
use crate::command::{Context, Stop};
use crate::invariant::{administrators, admission, restriction, rights};
use crate::shard::moves;
use crate::{
    Change, Command, Effect, Envelope, Idempotency, IdempotencyRecord, IdempotencyRecordKey, Invariant, Outcome,
    Precondition, Read, Refusal, State, Unreadable, VERSION_SUPPORTED, diagnostics, import, old_rules, shard,
};

/// The most idempotency records that one command evicts: one more than it adds. Each costs a read from disk and two tombstones.
const EVICTIONS_MAX: usize = 2;
/// The same before [`old_rules::GRADUAL_EVICTION`].
const EVICTIONS_MAX_V10: usize = 16;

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
pub enum Fatal {
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error(
        "the log holds a command of version {version}, and this build knows versions up to {VERSION_SUPPORTED}: \
         upgrade this node's binary"
    )]
    VersionUnsupported { version: u32 },
}

/// Applies the command at `revision` to `state`. The result is the same on every node.
pub fn apply<S: State>(state: &S, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
    // This comes first, and stops the node: a refusal would diverge from the newer builds that apply the command.
    if envelope.version > VERSION_SUPPORTED {
        return Err(Fatal::VersionUnsupported { version: envelope.version });
    }
    let clock = clamped(state, envelope.stamp.into())?;

    // The lookup precedes the decision, because a retry must get the original result even if the state has changed.
    // Eviction is lazy, so an expired record may still be stored.
    let is_held = moves::is_held(state, envelope.version, &envelope.tenant)?;
    // Idempotency records are rows of the tenant, so only its owner may read or add one (M1).
    let key = if is_held {
        None
    } else {
        envelope.idempotency.as_ref().map(|idempotency| record_key(&envelope, idempotency))
    };
    let mut repeated = match &key {
        Some(key) => state.idempotency_record(key)?.filter(|old| !is_expired(old, clock)),
        None => None,
    };
    let movable = movable_key(state, &envelope)?;
    if let (None, Some(key)) = (&repeated, &movable) {
        repeated = state.idempotency_record(key)?.filter(|old| !is_expired(old, clock));
    }
    // Evictions are the first effects, so that evicting an expired record cannot delete a new one with the same key.
    // They also accompany refusals, which add records too.
    let mut effects = if is_held { Vec::new() } else { evictions(state, &envelope.tenant, clock, envelope.version)? };
    let mut repeats = None;
    let mut decided_at = revision;
    let context = context(state, revision, &envelope, clock);
    let (result, stored) = match (repeated, &envelope.idempotency) {
        (Some(old), Some(idempotency)) if old.digest == idempotency.digest => {
            repeats = Some(old.revision);
            decided_at = old.revision;
            match &old.result {
                Ok(_) => (old.result.clone(), old.result),
                // Only the reply gets the diagnostic text back. The change record is hashed, and repeats what is
                // stored.
                Err(stored) => (Err(diagnostics::restored(&context, &envelope, stored)?), old.result),
            }
        }
        (Some(_), Some(idempotency)) => {
            // The existing record is not replaced, so the original request can still be retried.
            let reused = Err(Refusal::IdempotencyKeyReused(idempotency.key.clone()));
            (reused.clone(), reused)
        }
        (_, idempotency) => {
            // A dry run omits the first check, so that a shard can try a command of the root on its copy.
            let decided = shard::check_group(&context, &envelope.command).and_then(|()| decide(&context, &envelope));
            let result = match decided {
                Ok((outcome, decided)) => {
                    effects.extend(decided);
                    Ok(outcome)
                }
                Err(Stop::Refused(refusal)) => Err(refusal),
                // A read error is local to this node, so it must not become a replicated refusal.
                Err(Stop::Unreadable(unreadable)) => return Err(unreadable.into()),
            };
            // Both records are hashed, so the stored form of a refusal is derived before either is built.
            let stored = match &result {
                Ok(outcome) => Ok(outcome.clone()),
                Err(refusal) => Err(diagnostics::stored(&context, &envelope, refusal)?),
            };
            // Not recorded, because the request is retried under the same key.
            let is_final = !is_held && !result.as_ref().is_err_and(Refusal::is_retried);
            // The record follows the command's effects, which may create or delete the tenant that stores it.
            if let (Some(idempotency), true) =
                (idempotency, is_final && can_store_record(state, &envelope.tenant, &effects)?)
            {
                effects.push(remember(record_key(&envelope, idempotency), idempotency, &context, stored.clone()));
                if let Some(key) = movable {
                    effects.extend(evictions(state, &key.tenant, clock, envelope.version)?);
                    effects.push(remember(key, idempotency, &context, stored.clone()));
                }
            }
            (result, stored)
        }
    };

    let Envelope { version, tenant, actor, reason, salt, stamp, metadata, command, .. } = envelope;
    let at = clock.reading;
    let mut change =
        Change { revision, tenant, actor, reason, at, salt, metadata, command, result: stored, repeats, effects };
    // A reset undoes the clamp above. It comes last, because a refused or repeated reset must not move the time back.
    // Older versions ignored a reset with metadata, and their entries must replay the same way.
    if change.is_accepted_reset() && (change.metadata.is_none() || version >= old_rules::RESET_WITH_METADATA) {
        change.at = Clock::from(stamp).reading;
    }
    Ok(Applied { revision: decided_at, result, change })
}

/// Returns what applying the command at `revision` would answer. Its idempotency key is ignored.
pub fn dry_run<S: State>(state: &S, revision: Revision, envelope: &Envelope) -> Read<Result<Outcome, Refusal>> {
    answer(&context(state, revision, envelope, clamped(state, envelope.stamp.into())?), envelope)
}

/// Like [`dry_run`], and returns the command's effects.
pub fn rehearse<S: State>(state: &S, revision: Revision, envelope: &Envelope) -> Read<Result<Vec<Effect>, Refusal>> {
    let decided = decided(&context(state, revision, envelope, clamped(state, envelope.stamp.into())?), envelope)?;
    Ok(decided.map(|(_, effects)| effects))
}

/// Raises a clock to the log's time. A new leader's clock may lag, and what has expired must not become valid again.
pub(crate) fn clamped<S: State>(state: &S, clock: Clock) -> Read<Clock> {
    Ok(Clock { reading: clock.reading.max(state.last_stamp()?), ..clock })
}

pub(crate) fn context<'a, S>(state: &'a S, revision: Revision, envelope: &'a Envelope, clock: Clock) -> Context<'a, S> {
    let Envelope { version, tenant, actor, reason, preconditions, .. } = envelope;
    let groups = preconditions.iter().find_map(|precondition| {
        if let Precondition::TokenGroups(groups) = precondition { Some(groups.as_slice()) } else { None }
    });
    let agent_user = preconditions
        .iter()
        .find_map(|precondition| if let Precondition::AgentUser(user) = precondition { Some(&**user) } else { None });
    Context {
        state,
        version: *version,
        tenant,
        actor,
        groups: groups.unwrap_or_default(),
        agent_user,
        is_gated: *version >= old_rules::ADMISSION,
        end_state: None,
        memberships: None,
        reason: reason.as_ref(),
        revision,
        clock,
    }
}

/// Some refusals depend on the effects, so they are computed in full and then discarded.
fn answer<S: State>(context: &Context<'_, S>, envelope: &Envelope) -> Read<Result<Outcome, Refusal>> {
    Ok(decided(context, envelope)?.map(|(outcome, _)| outcome))
}

fn decided<S: State>(context: &Context<'_, S>, envelope: &Envelope) -> Read<Result<(Outcome, Vec<Effect>), Refusal>> {
    match decide(context, envelope) {
        Ok(decided) => Ok(Ok(decided)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

fn decide<S: State>(context: &Context<'_, S>, envelope: &Envelope) -> Result<(Outcome, Vec<Effect>), Stop> {
    let memberships = crate::membership::Cache::default();
    let context = &Context { memberships: Some(&memberships), ..*context };
    let Context { state, revision, .. } = *context;
    let Envelope { version, tenant, actor, command, .. } = envelope;
    // The first refusal is stored and hashed, so reordering these checks needs a new cluster version. The tenant comes
    // first, because later checks would take a missing tenant for an empty one.
    if !command.creates_its_tenant() && !state.has_tenant(tenant)? {
        return Err(Stop::Refused(match state.cluster()? {
            Some(_) => Refusal::TenantMissing(tenant.clone()),
            None => Refusal::NotInitialised,
        }));
    }
    // `Head::only_tenant` relies on this: outside `system`, a command changes no other tenant.
    if envelope.version >= old_rules::SYSTEM_ONLY && command.is_system_command() && *tenant != TenantId::system() {
        return Err(Stop::Refused(Refusal::TenantNotSystem(tenant.clone())));
    }
    // This precedes the preconditions, which would otherwise be evaluated on partial data.
    if !moves::is_copying(command) {
        if moves::is_held(state, *version, tenant)? {
            let refusal = if state.is_withheld(tenant)? { shard::Refusal::Disputed } else { shard::Refusal::Moving };
            return Err(refusal(tenant.clone()).into());
        }
        import::check_complete(context, command)?;
    }
    // Preconditions precede the command, so that a request with outdated authorization is authorized again instead of
    // receiving the command's own refusal.
    for precondition in &envelope.preconditions {
        precondition.check(context, command)?;
    }
    let (mut outcome, mut effects) = command.decide(context)?;
    if matches!(command, Command::WriteSchema(_) | Command::WriteModel(_) | Command::ApplyConfiguration(_)) {
        write_schema::check_declarations(context, &effects)?;
        crate::invariant::bans::check(context, &effects)?;
    }
    if context.is_gated {
        let parties = command.declaration().parties;
        admission::check(context, parties, &effects)?;
        effects.extend(admission::keep_groups(context, parties, &effects)?);
    }
    moves::check_effects(context, command, &effects)?;
    // Readers rely on the write sets of pending commands. Every replica finds the same violation, so it refuses the
    // command instead of stopping the node.
    let write_set = command.write_set(tenant);
    if write_set.first_not_covered(&effects).is_some() {
        return Err(Refusal::InvariantBroken(Invariant::UndeclaredEffect).into());
    }
    // Restrictions are checked on the effects, so that one rule covers every command that could weaken them.
    // An imported tenant had no restrictions before its import.
    if !matches!(command, Command::ImportRecords(_)) {
        restriction::check(context, &effects)?;
    }
    // These revocations are consequences and not the caller's own changes, so they follow the checks above. They
    // precede the next step, which must see every loss of access.
    let ineligible = crate::elevation::end_ineligible(context, &write_set, &effects)?;
    effects.extend(ineligible);
    if *version >= old_rules::CALLERS {
        for reduced in rights::reduced_in(state, tenant, &effects)? {
            if reduced != TenantId::system() {
                // A deleted tenant must keep no rows, and `Precondition::HoldingsSince` notices the deletion by itself.
                let is_dropped =
                    effects.iter().any(|effect| matches!(effect, Effect::DropTenant(gone) if *gone == reduced));
                if *version >= old_rules::HOLDINGS && !is_dropped {
                    effects.push(Effect::HoldingsReduced(reduced, revision));
                }
                continue;
            }
            // A lockout shows only in the complete effects. The cluster's own commands, such as expiry, are exempt.
            if actor.verified != Verified::Internal {
                rights::check_last_administrator(context, &effects)?;
                administrators::check_command(context, command, &effects)?;
            }
            // This commits with the reduction, so any later write that was authorized before it fails
            // `Precondition::RightsSince`.
            effects.push(Effect::RightsReduced(revision));
        }
    }
    moves::keep_versions_rising(context, &mut outcome, &mut effects)?;
    effects.extend(crate::expansion::record_groups(context, &effects));
    effects.extend(shard::advance_head(context, command, &effects)?);
    Ok((outcome, effects))
}

fn record_key(envelope: &Envelope, idempotency: &Idempotency) -> IdempotencyRecordKey {
    IdempotencyRecordKey {
        tenant: envelope.tenant.clone(),
        caller: envelope.actor.caller.clone(),
        key: idempotency.key.clone(),
    }
}

/// Returns the key of a second record of a change of quotas. The first is in `system`, and stays behind when the tenant moves.
fn movable_key<S: State>(state: &S, envelope: &Envelope) -> Read<Option<IdempotencyRecordKey>> {
    let (Command::ConfigureTenant(configure), Some(idempotency)) = (&envelope.command, &envelope.idempotency) else {
        return Ok(None);
    };
    let tenant = &configure.id;
    if envelope.version < old_rules::TRANSPARENT_MOVES
        || *tenant == envelope.tenant
        || !state.has_tenant(tenant)?
        || moves::is_held(state, envelope.version, tenant)?
    {
        return Ok(None);
    }
    // The caller may use the same key for a write in the tenant.
    let digest = Sha256::digest(idempotency.key.as_str());
    let digest = u128::from_be_bytes(std::array::from_fn(|index| digest[index]));
    let key = format!("quotas-{digest:032x}").parse().expect("INVARIANT: it is short and printable");
    Ok(Some(IdempotencyRecordKey { tenant: tenant.clone(), caller: envelope.actor.caller.clone(), key }))
}

/// Returns whether the tenant can store an idempotency record: it exists after this command.
fn can_store_record<S: State>(state: &S, tenant: &TenantId, effects: &[Effect]) -> Read<bool> {
    // The effects are not applied yet, so the state alone does not show this.
    let dropped = effects.iter().any(|effect| matches!(effect, Effect::DropTenant(gone) if gone == tenant));
    let created = effects.iter().any(|effect| matches!(effect, Effect::PutTenant(new) if new.id == *tenant));
    Ok(!dropped && (created || state.has_tenant(tenant)?))
}

fn remember<S>(
    IdempotencyRecordKey { tenant, caller, key }: IdempotencyRecordKey,
    idempotency: &Idempotency,
    context: &Context<'_, S>,
    result: Result<Outcome, Refusal>,
) -> Effect {
    let Context { revision, clock, .. } = *context;
    let idempotency_record = IdempotencyRecord { digest: idempotency.digest, revision, at: clock.reading, result };
    Effect::Remember { tenant, caller, key, idempotency_record: Box::new(idempotency_record) }
}

pub(crate) fn is_expired(old: &IdempotencyRecord, clock: Clock) -> bool {
    clock.reading.0.saturating_sub(old.at.0) >= limit::IDEMPOTENCY_RETENTION_MS
}

/// Evicts expired and excess idempotency records, oldest first.
fn evictions<S: State>(state: &S, tenant: &TenantId, clock: Clock, version: u32) -> Read<Vec<Effect>> {
    // The extra one leaves room for the record that this command may add.
    let too_many = (state.idempotency_record_count(tenant)? + 1).saturating_sub(limit::IDEMPOTENCY_KEYS_MAX);
    // Most commands have nothing to evict, so check only the oldest record first.
    let must_evict =
        state.oldest_idempotency_records(tenant, 1)?.iter().any(|(_, old)| too_many > 0 || is_expired(old, clock));
    let max = if version >= old_rules::GRADUAL_EVICTION { EVICTIONS_MAX } else { EVICTIONS_MAX_V10 };
    let oldest = if must_evict { state.oldest_idempotency_records(tenant, max)? } else { Vec::new() };
    let outdated = (0_u64..).zip(oldest).take_while(|(index, (_, old))| is_expired(old, clock) || *index < too_many);
    let effects = outdated.map(|(_, (key, old))| Effect::Forget {
        tenant: key.tenant,
        caller: key.caller,
        key: key.key,
        revision: old.revision,
    });
    Ok(effects.collect())
}
