//! The rules of locked parties, and of restrictions on the caller itself (`docs/govern/locks.md`).

use anyhow::{Result, bail, ensure};
use portcullis_machine::elevation::{Elevation, Ending, Extension, Put};
use portcullis_machine::{Command, Effect};
use portcullis_model::{AccessRequest, Actor, Close, RequestState, Verdict, Verified};

use super::Applied;
use crate::generator::callers::names;
use crate::generator::ledger::{Request, State};
use crate::generator::model::{Decision, Lock, SYSTEM};

impl Applied<'_> {
    /// Fails if a name of the actor is locked or deactivated in one of the tenants.
    fn require_free(&self, actor: &Actor, tenants: &[&str], with_groups: bool) -> Result<()> {
        for tenant in tenants.iter().filter(|tenant| **tenant != SYSTEM || is_authenticated(actor)) {
            for (name, groups) in names(actor) {
                let groups = if with_groups { &groups[..] } else { &[] };
                let is_locked = self.before.at(self.change.at.0).is_locked_with(tenant, &name, groups);
                ensure!(is_locked == Decision::Deny, "{name}, with the groups {groups:?}, is locked in {tenant}");
            }
        }
        Ok(())
    }

    /// Returns the request that the command reviewed, as it was and as it is.
    fn reviewed(&self) -> Option<(Request, &AccessRequest)> {
        let Self { change, before, .. } = self;
        if change.command.name() != "ReviewAccessRequest" {
            return None;
        }
        change.effects.iter().find_map(|effect| {
            let Effect::Elevation { put: Put::Request(new), .. } = effect else { return None };
            Some((before.records(change.tenant.as_str()).requests.get(new.id.as_str())?.clone(), &**new))
        })
    }

    fn requester_is_free(&self, of_renewal: bool) -> Result<()> {
        let (tenant, Some((old, new))) = (self.change.tenant.as_str(), self.reviewed()) else { return Ok(()) };
        let is_approved =
            old.record.state == RequestState::Pending && matches!(new.state, RequestState::Approved { .. });
        if !is_approved || self.before.records(tenant).renews.contains_key(new.id.as_str()) != of_renewal {
            return Ok(());
        }
        // An edited export may lack the groups.
        self.require_free(&new.requested_by, &[tenant, SYSTEM], old.made_under.is_some())
    }
}

pub(super) fn locked_party_cannot_act(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, .. } = applied;
    let Command::Elevate(step) = &change.command else { return Ok(()) };
    let (tenant, who) = (change.tenant.as_str(), change.actor.person().to_string());
    let is_party = match step {
        Elevation::Request(_)
        | Elevation::RequestWithKeepAlive(_)
        | Elevation::Review(_)
        | Elevation::ReviewRenewal(_)
        | Elevation::RetractReview(_)
        | Elevation::DecideReview(_) => true,
        Elevation::Extend(extend) => !extend.by_right || extend.how != Extension::KeepAlive,
        // A locked subject can still give up its own access.
        Elevation::End(end) => {
            let is_own = before.tenant(tenant).grants.get(end.grant.as_str()).is_none_or(|it| it.subject == who);
            !end.by_right && (end.how == Ending::Consume || !is_own)
        }
        Elevation::Close(close) => {
            let request = before.records(tenant).requests.get(close.request.as_str()).cloned();
            close.how == Close::Withdraw && request.is_some_and(|it| it.record.beneficiary.to_string() != who)
        }
        _ => false,
    };
    if is_party && applied.has_effects() {
        applied.require_free(&change.actor, &[tenant, SYSTEM], true)
    } else {
        Ok(())
    }
}

pub(super) fn locked_requester_stops_request(applied: &Applied<'_>) -> Result<()> {
    applied.requester_is_free(false)
}

pub(super) fn locked_requester_stops_renewal(applied: &Applied<'_>) -> Result<()> {
    applied.requester_is_free(true)
}

pub(super) fn locked_approval_is_discarded(applied: &Applied<'_>) -> Result<()> {
    let (tenant, Some((old, new))) = (applied.change.tenant.as_str(), applied.reviewed()) else { return Ok(()) };
    let Some((_, earlier)) = new.reviews.split_last().filter(|(last, _)| last.verdict == Verdict::Approve) else {
        return Ok(());
    };
    let is_strict = old.record.state == RequestState::Pending
        && applied.before.records(tenant).strict.contains(new.entitlement.as_str());
    let tenants = [SYSTEM, if is_strict { tenant } else { SYSTEM }];
    let mut approvals = earlier.iter().filter(|review| review.verdict == Verdict::Approve);
    approvals.try_for_each(|review| applied.require_free(&review.by, &tenants, old.made_under.is_some()))
}

pub(super) fn own_restriction_stays(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, after, .. } = applied;
    let (tenant, actor) = (change.tenant.as_str(), &change.actor);
    let (old, new) = (before.tenant(tenant), after.tenant(tenant));
    if !is_authenticated(actor) || !applied.has_effects() || old.is_importing || old.created != new.created {
        return Ok(());
    }
    let by = [actor.caller.to_string(), actor.person().to_string()];
    for (name, groups) in names(actor) {
        ensure!(!old.deactivated.contains(&name) || new.deactivated.contains(&name), "{name} reactivated itself");
        let covers =
            |state: &State, lock: &Lock| state.at(change.at.0).is_covered(tenant, &name, &groups, &lock.target);
        for (id, lock) in old.locks.iter().filter(|(_, lock)| lock.by != by) {
            match (covers(before, lock), new.locks.contains_key(id)) {
                (Decision::Deny, _) => {}
                (_, false) => bail!("{name}, with the groups {groups:?}, removed lock `{id}` on {}", lock.target),
                (was, true) => ensure!(covers(after, lock) >= was, "{name} left {}, under lock `{id}`", lock.target),
            }
        }
    }
    Ok(())
}

fn is_authenticated(actor: &Actor) -> bool {
    !matches!(actor.verified, Verified::Internal | Verified::Assumed)
}
