//! Security events. Each is applied once, and none lifts a restriction other than by lowering a risk score.

use portcullis_model::{
    AccessRequest, GrantFilter, Label, LockId, LockTarget, Object, Revision, Risk, RiskScore, Subject, TenantId,
    Timestamp, limit,
};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal};
use crate::command::offboarding::deactivate_subject::deactivate;
use crate::command::{Context, CreateLock, DeactivateSubject, Decided, End, SetNotBefore, Stop, revoke};
use crate::elevation::{cancel, is_pending_of};
use crate::idp::Owner;
use crate::{Effect, Read, State, Touch, WriteSet, old_rules};

/// How long after it was issued an event is accepted and remembered, in milliseconds (30 days).
pub const SIGNAL_RETENTION_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// The number of old records that one event evicts. It exceeds the one that the event adds.
const EVICTIONS_MAX: usize = 2;
const LOCK_PREFIX: &str = "signal-";
/// The number of locks from events above which one without an end becomes a deactivation. The rest of the limit is left to locks
/// that expire.
const PERMANENT_LOCKS_MAX: usize = limit::LOCKS_MAX / 2;

/// The record of an applied event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Received {
    pub issued: Timestamp,
    /// A hash of its issuer and its `jti`.
    pub event: [u8; 32],
}

/// What an event does to its subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reaction {
    /// Whether the grants that came from access requests are revoked, and pending requests cancelled.
    pub ends_elevation: bool,
    /// The end of a lock, if the subject is locked.
    pub lock: Option<End>,
    pub deactivates: bool,
    pub risk: Option<RiskScore>,
}

/// Applies a verified event, unless it has been applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveSignal {
    pub transmitter: Label,
    /// The version of the transmitter against which the event was verified.
    pub version: Revision,
    pub received: Received,
    pub subject: Object,
    pub reaction: Reaction,
}

/// Like [`ReceiveSignal`], but a risk score is lowered only by an event that is known to have happened after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveDatedSignal {
    pub signal: ReceiveSignal,
    /// When it happened, by the transmitter's clock; `None` if that is unknown.
    pub happened: Option<Timestamp>,
}

/// Like [`SetNotBefore`], but never moves the time back, and takes the current time in place of a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceNotBefore {
    /// The caller.
    pub subject: Object,
    pub time: Timestamp,
}

impl Received {
    /// Returns 24 hexadecimal digits that identify the event.
    pub fn short_id(&self) -> String {
        format!("{:024x}", self.event[..12].iter().fold(0_u128, |id, byte| (id << 8) | u128::from(*byte)))
    }

    fn is_expired(&self, now: Timestamp) -> bool {
        self.issued.plus_ms(SIGNAL_RETENTION_MS) <= now
    }
}

impl ReceiveSignal {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let Reaction { ends_elevation, lock, deactivates, risk } = self.reaction;
        let mut write_set = WriteSet::default();
        if ends_elevation {
            write_set.may_remove.push(Touch::Grants(tenant.clone(), self.grants()));
        }
        if let Some(end) = lock {
            write_set.may_remove.extend(self.lock(end).write_set(tenant).may_remove);
        }
        if deactivates || lock.is_some() {
            let deactivation = DeactivateSubject { subject: self.subject.clone() };
            write_set.may_remove.extend(deactivation.write_set(tenant).may_remove);
        }
        if risk.is_some() {
            let touch = Touch::Risk(tenant.clone(), self.subject.clone());
            write_set.may_add.push(touch.clone());
            write_set.may_remove.push(touch);
        }
        write_set
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let issued = self.received.issued.min(context.clock.reading);
        self.apply(context, issued, |old, score| old.scored_at <= issued || old.score < score)
    }

    /// `replaces` decides whether the event's score, which dates from `at`, replaces a stored one.
    fn apply<S: State>(
        &self,
        context: &Context<'_, S>,
        at: Timestamp,
        replaces: impl Fn(&Risk, RiskScore) -> bool,
    ) -> Result<Decided, Stop> {
        let Context { state, tenant, clock, .. } = *context;
        if !state.transmitters(tenant)?.iter().any(|one| one.id == self.transmitter && one.modified == self.version) {
            return Err(Refusal::Outdated.into());
        }
        if self.received.is_expired(clock.reading) {
            return Err(Refusal::SignalTooOld(self.received.issued).into());
        }
        if state.is_received(tenant, &self.received.event)? {
            return Ok(((), Vec::new()));
        }
        let mut effects = vec![Put::Signal(self.received).in_tenant(tenant)];
        let Reaction { ends_elevation, lock, mut deactivates, risk } = self.reaction;
        if !deactivates && let Some(end) = lock {
            match self.locked(context, end) {
                Ok(locked) => effects.extend(locked),
                // The tenant has as many locks as it may have, and the subject must be denied nevertheless.
                Err(Stop::Refused(_)) => deactivates = true,
                Err(unreadable) => return Err(unreadable),
            }
        }
        if deactivates {
            effects.extend(deactivate(context, &self.subject, Owner::Caller)?.1);
        }
        if ends_elevation {
            effects.extend(self.end_elevation(context)?);
        }
        if let Some(score) = risk {
            let old = state.risk(tenant, &self.subject)?;
            if old.as_ref().is_none_or(|old| replaces(old, score)) {
                let scored_at = old.map_or(at, |old| old.scored_at.max(at));
                let risk = Box::new(Risk { subject: self.subject.clone(), score, scored_at });
                effects.push(Effect::PutRisk { tenant: tenant.clone(), risk });
            }
        }
        let expired = state.oldest_received(tenant, EVICTIONS_MAX)?.into_iter();
        let expired = expired.filter(|old| old.is_expired(clock.reading));
        effects.extend(expired.map(|old| Put::NoSignal(old).in_tenant(tenant)));
        Ok(((), effects))
    }

    fn grants(&self) -> GrantFilter {
        GrantFilter { subject: Some(Subject::Object(self.subject.clone())), ..GrantFilter::default() }
    }

    fn lock(&self, end: End) -> CreateLock {
        let id = LockId::new(&format!("{LOCK_PREFIX}{}", self.received.short_id()));
        let target = LockTarget::try_from(Subject::Object(self.subject.clone()));
        let (id, target) = id.ok().zip(target.ok()).expect("INVARIANT: the id is a slug, and the target is an object");
        CreateLock { id, target, end }
    }

    /// Locks the subject, unless an earlier event has locked it for good.
    fn locked<S: State>(&self, context: &Context<'_, S>, end: End) -> Result<Vec<Effect>, Stop> {
        let new = self.lock(end);
        let locks = context.state.locks(context.tenant)?;
        if locks.on(new.target.as_subject()).any(|old| is_signal_lock(&old.id) && old.end.is_none()) {
            return Ok(Vec::new());
        }
        if context.version >= old_rules::SIGNAL_LOCKS
            && end == End::Never
            && locks.len() - locks.of_operators() >= PERMANENT_LOCKS_MAX
        {
            return Err(crate::Refusal::LocksFull { max: PERMANENT_LOCKS_MAX as u64 }.into());
        }
        Ok(new.decide(context)?.1)
    }

    fn end_elevation<S: State>(&self, context: &Context<'_, S>) -> Read<Vec<Effect>> {
        let mut elevated = Vec::new();
        for grant in context.state.live_grants(context.tenant, &self.grants(), limit::ENDED_BY_FILTER_MAX)? {
            if context.state.terms(context.tenant, &grant.id)?.is_some_and(|terms| terms.entitlement.is_some()) {
                elevated.push(grant);
            }
        }
        let mut effects = revoke(context, elevated).1;
        if context.version >= old_rules::COMPLETE_REMOVALS {
            // The stolen credential may have made them.
            let subject = Subject::Object(self.subject.clone());
            let is_own = |request: &AccessRequest| is_pending_of(request, &self.subject, context.version);
            let own =
                context.state.open_requests_where(context.tenant, &subject, limit::ENDED_BY_FILTER_MAX, &is_own)?;
            effects.extend(own.into_iter().map(|request| cancel(context, request)));
        }
        Ok(effects)
    }
}

impl ReceiveDatedSignal {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.signal.write_set(tenant)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // The stored time is the latest possible one, and is not capped: with a transmitter's clock that is ahead, the order of
        // arrival would otherwise decide.
        let at = self.happened.unwrap_or(self.signal.received.issued);
        let earliest = self.happened.map(|happened| happened.min(context.clock.reading));
        self.signal.apply(context, at, |old, score| {
            score > old.score || (score == old.score && at > old.scored_at) || earliest > Some(old.scored_at)
        })
    }
}

impl AdvanceNotBefore {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.to(self.time).write_set(tenant)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let time = self.time.min(context.clock.latest());
        if context.state.not_before(&self.subject)?.is_some_and(|old| old >= time) {
            return Ok(((), Vec::new()));
        }
        self.to(time).decide(context)
    }

    fn to(&self, time: Timestamp) -> SetNotBefore {
        SetNotBefore { subject: self.subject.clone(), time: Some(time) }
    }
}

/// Returns whether a lock counts as one that an event added.
pub(crate) fn is_signal_lock(id: &LockId) -> bool {
    id.as_str().starts_with(LOCK_PREFIX)
}
