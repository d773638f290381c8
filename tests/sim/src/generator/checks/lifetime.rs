//! The rules of how access ends and how it is extended (`docs/govern/elevation.md`, `docs/integrate/identity-providers.md`).

use anyhow::{Result, ensure};
use portcullis_machine::elevation::{self, Elevation, Ending, Extension};
use portcullis_machine::{Command, Effect, Refusal, idp};
use portcullis_model::{Grant, NarrowingPolicy, RequestState, Verdict};

use super::Applied;
use super::elevation::Held;
use crate::generator::ledger::Request;
use crate::generator::model::Decision;
use crate::generator::values::{AGED, AGED_MS, FOR_BOB};

impl Applied<'_> {
    /// Returns the refusal of a command about temporary access, unless a retry repeats it.
    fn refusal(&self) -> Option<&elevation::Refusal> {
        match &self.change.result {
            Err(Refusal::Elevation(refusal)) if self.change.repeats.is_none() => Some(refusal),
            _ => None,
        }
    }

    /// Fails if the `deny_if` of its entitlement holds for a grant that is live after the command.
    fn require_not_denied(&self, id: &str) -> Result<()> {
        let (tenant, now) = (self.change.tenant.as_str(), self.change.at.0);
        let records = self.after.records(tenant);
        for held in Held::all(self.after, tenant).iter().filter(|held| held.id == id) {
            let Some(entitlement) = records.entitlements.get(&held.entitlement).filter(|it| held.is_under(it)) else {
                continue;
            };
            let age_ms = now - held.grant.start.max(records.issued[id].granted_at.0);
            let is_denied = match entitlement.policy.deny_if.as_deref() {
                Some(AGED) => age_ms > AGED_MS,
                Some(FOR_BOB) => held.grant.subject == "user:bob",
                _ => false,
            };
            let has_expired = held.grant.end.is_some_and(|end| end <= now);
            let condition = &entitlement.policy.deny_if;
            ensure!(!is_denied || has_expired, "`{id}` began {age_ms} ms ago, and {condition:?} holds for it");
        }
        Ok(())
    }
}

pub(super) fn renewal_obeys_conditions(applied: &Applied<'_>) -> Result<()> {
    let Command::Elevate(step) = &applied.change.command else { return Ok(()) };
    let is_extended = applied.change.effects.iter().any(|effect| matches!(effect, Effect::PutGrant { .. }));
    match step {
        Elevation::Extend(extend) if extend.how != Extension::KeepAlive && applied.has_effects() => {
            applied.require_not_denied(extend.grant.as_str())
        }
        Elevation::ReviewRenewal(review) if is_extended => applied.require_not_denied(review.grant.as_str()),
        _ => Ok(()),
    }
}

pub(super) fn keep_alive_obeys_conditions(applied: &Applied<'_>) -> Result<()> {
    match &applied.change.command {
        Command::Elevate(Elevation::Extend(extend)) if extend.how == Extension::KeepAlive && applied.has_effects() => {
            applied.require_not_denied(extend.grant.as_str())
        }
        _ => Ok(()),
    }
}

pub(super) fn narrowing_obeys_conditions(applied: &Applied<'_>) -> Result<()> {
    let (tenant, before, after) = (applied.change.tenant.as_str(), applied.before, applied.after);
    for (id, new) in &after.records(tenant).entitlements {
        let is_changed =
            before.records(tenant).entitlements.get(id).is_some_and(|old| old.policy.deny_if != new.policy.deny_if);
        if is_changed && new.policy.narrowed != NarrowingPolicy::Keep {
            let mut grants = Held::all(after, tenant).into_iter().filter(|held| held.entitlement == *id);
            grants.try_for_each(|held| applied.require_not_denied(&held.id))?;
        }
    }
    Ok(())
}

pub(super) fn party_can_relinquish(applied: &Applied<'_>) -> Result<()> {
    let Command::Elevate(Elevation::End(end)) = &applied.change.command else { return Ok(()) };
    if end.how != Ending::Relinquish {
        return Ok(());
    }
    let Some(elevation::Refusal::NotHolder { who, grant }) = applied.refusal() else {
        return Ok(());
    };
    let records = applied.before.records(applied.change.tenant.as_str());
    for (id, Request { record, made_under, .. }) in &records.requests {
        let is_renewal = records.renews.get(id).is_some_and(|renewed| renewed == grant.as_str());
        if (is_renewal || record.id == *grant)
            && made_under.is_some()
            && matches!(record.state, RequestState::Approved { .. })
        {
            let approvers = record.reviews.iter().filter(|it| it.verdict == Verdict::Approve).map(|it| it.by.person());
            let is_party = approvers.chain([record.requester()]).any(|party| party == who);
            ensure!(!is_party, "{who} requested or approved `{id}`, and cannot relinquish `{grant}`");
        }
    }
    Ok(())
}

pub(super) fn unused_booking_starts_no_cool_down(applied: &Applied<'_>) -> Result<()> {
    let Some(elevation::Refusal::CoolingDown { who, entitlement, .. }) = applied.refusal() else { return Ok(()) };
    let records = applied.before.records(applied.change.tenant.as_str());
    let counts = |grant: &Grant| {
        grant.subject.to_string() == who.to_string()
            && records.terms.get(grant.id.as_str()).is_some_and(|terms| terms.entitlement.as_ref() == Some(entitlement))
            && grant.state.ended_at().is_none_or(|end| grant.window.start <= Some(end))
    };
    ensure!(records.issued.values().any(|grant| counts(grant)), "{who} has neither held nor booked `{entitlement}`");
    Ok(())
}

pub(super) fn event_ends_access(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, after, .. } = applied;
    let Command::Idp(step) = &change.command else { return Ok(()) };
    let Some(signal) = step.signal() else { return Ok(()) };
    if !applied.has_effects() {
        return Ok(());
    }
    let (tenant, who, reaction) = (change.tenant.as_str(), signal.subject.to_string(), signal.reaction);
    let is_locked = after.at(change.at.0).is_locked(tenant, &who, "") == Decision::Allow;
    ensure!(is_locked || !(reaction.deactivates || reaction.lock.is_some()), "{who} is not locked");
    if reaction.ends_elevation {
        ensure!(Held::all(after, tenant).iter().all(|held| held.grant.subject != who), "{who} keeps a requested grant");
        ensure!(!after.records(tenant).has_pending_of(&who), "a request by or for {who} is still pending");
    }
    Ok(())
}

pub(super) fn inactive_user_is_deactivated(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, after, .. } = applied;
    if before.tenant(change.tenant.as_str()).is_importing {
        return Ok(());
    }
    for effect in &change.effects {
        let Effect::Idp { tenant, put: idp::Put::ScimResource(entry) } = effect else { continue };
        let is_deactivated = after.tenant(tenant.as_str()).deactivated.contains(&entry.object.to_string());
        ensure!(
            entry.is_active || is_deactivated || entry.kind() == idp::Kind::Group,
            "{} is not deactivated",
            entry.object
        );
    }
    Ok(())
}
