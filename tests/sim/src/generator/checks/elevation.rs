//! The rules of temporary access (`docs/govern/elevation.md`).

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use portcullis_machine::Effect;
use portcullis_machine::elevation::Put;
use portcullis_model::{Entitlement, NarrowingPolicy, Policy, RequestState, Subject, Verdict};

use super::writes::only_removes;
use super::{Answered, Applied};
use crate::generator::call::text;
use crate::generator::ledger::{Request, State};
use crate::generator::model::{Decision, Grant};
use crate::generator::values::{LONG, SHORT};

/// The duration that the conditions [`LONG`] and [`SHORT`] compare with.
const SHORT_MS: i64 = 5_000;
/// A time that no request without a start reaches.
const FAR_AHEAD_MS: i64 = 86_400_000;

/// A live grant that was requested.
pub(super) struct Held {
    pub(super) id: String,
    pub(super) grant: Arc<Grant>,
    pub(super) entitlement: String,
    /// The time until which it can be kept without a renewal.
    until: i64,
    /// Its request, which knows the entitlement unless it was imported.
    request: Option<Request>,
}

impl Held {
    pub(super) fn all(state: &State, tenant: &str) -> Vec<Self> {
        let records = state.records(tenant);
        let held = |(id, grant): (&String, &Arc<Grant>)| {
            let terms = records.terms.get(id)?;
            let (entitlement, until) =
                (terms.entitlement.as_ref()?.to_string(), terms.agreed_end.map(|end| end.0).or(grant.end)?);
            Some(Self {
                id: id.clone(),
                grant: Arc::clone(grant),
                entitlement,
                until,
                request: records.requests.get(id).cloned(),
            })
        };
        state.tenant(tenant).grants.iter().filter_map(held).collect()
    }

    /// Returns whether it was requested under this entitlement, and not under another with the same id.
    pub(super) fn is_under(&self, entitlement: &Entitlement) -> bool {
        self.request
            .as_ref()
            .and_then(|request| request.made_under.as_ref())
            .is_some_and(|it| it.created == entitlement.created)
    }
}

impl Applied<'_> {
    /// Returns the requested grants that the command created or extended, and whether each is new.
    fn given(&self) -> Vec<(Held, bool)> {
        let tenant = self.change.tenant.as_str();
        let changes_terms = self
            .change
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::Elevation { .. } | Effect::PutGrant { .. }));
        if !changes_terms || self.before.tenant(tenant).is_importing {
            return Vec::new();
        }
        let before = Held::all(self.before, tenant);
        let is_more = |held: Held| match before.iter().find(|old| old.id == held.id) {
            None => Some((held, true)),
            Some(old) => (held.until > old.until).then_some((held, false)),
        };
        Held::all(self.after, tenant).into_iter().filter_map(is_more).collect()
    }

    fn may_be_among(&self, who: &str, subjects: &BTreeSet<Subject>) -> bool {
        let (tenant, facts) = (self.change.tenant.as_str(), self.before.tenant(self.change.tenant.as_str()));
        // Stored relationships count whatever a schema makes of them, so a userset that is a permission may include anyone.
        subjects.iter().map(ToString::to_string).any(|set| {
            self.facts_before().is_in(tenant, who, &set) != Decision::Deny
                || (set.ends_with("#staff") && facts.schema.is_none())
        })
    }
}

pub(super) fn denial_never_grants(applied: &Applied<'_>) -> Result<()> {
    let is_denial = applied.call.is_some_and(|call| call.request["verdict"] == "VERDICT_DENY");
    ensure!(!is_denial || applied.given().is_empty(), "a denial created or extended a grant");
    Ok(())
}

pub(super) fn is_within_entitlement(applied: &Applied<'_>) -> Result<()> {
    let tenant = applied.change.tenant.as_str();
    for (held, _) in applied.given() {
        let (Held { id, grant, until, .. }, records) = (&held, applied.before.records(tenant));
        let entitlement =
            records.entitlements.get(&held.entitlement).with_context(|| format!("`{id}` has no entitlement"))?;
        let policy = &entitlement.policy;
        let is_imported = held.request.as_ref().is_none_or(|request| request.made_under.is_none());
        ensure!(
            is_imported || held.is_under(entitlement),
            "`{id}` was requested under an earlier entitlement with that id"
        );
        ensure!(policy.role.as_str() == grant.role, "`{id}` has another role than its entitlement");
        ensure!(applied.may_be_among(&grant.subject, &policy.who), "the holder of `{id}` is not eligible");
        ensure!(
            !applied.before.tenant(tenant).deactivated.contains(&grant.subject),
            "the holder of `{id}` is deactivated"
        );
        ensure!(until - grant.start <= ms(policy.total_ms), "`{id}` lasts longer than the total");
        let ahead = until - grant.start.max(applied.change.at.0);
        ensure!(ahead <= longest(policy), "`{id}` lasts {ahead} ms more, which its entitlement does not allow");
    }
    Ok(())
}

/// Returns the longest duration that a request may have.
fn longest(policy: &Policy) -> i64 {
    let must_be_short = policy.deny_if.as_deref() == Some(LONG) || policy.require.as_deref() == Some(SHORT);
    ms(policy.duration.most_ms).min(if must_be_short { SHORT_MS } else { i64::MAX })
}

pub(super) fn narrowing_covers_all(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, after, .. } = applied;
    let tenant = change.tenant.as_str();
    for (id, old) in &before.records(tenant).entitlements {
        let new = after.records(tenant).entitlements.get(id).cloned();
        let keeps =
            [Some(old), new.as_ref()].into_iter().flatten().any(|it| it.policy.narrowed == NarrowingPolicy::Keep);
        if keeps || new.as_ref().is_some_and(|new| new.modified == old.modified) {
            continue;
        }
        for Held { id, grant, until, .. } in Held::all(after, tenant).iter().filter(|held| held.is_under(old)) {
            let policy = &new.as_ref().with_context(|| format!("`{id}` outlives its entitlement"))?.policy;
            ensure!(policy.role.as_str() == grant.role, "`{id}` keeps a role that its entitlement no longer gives");
            ensure!(applied.may_be_among(&grant.subject, &policy.who), "the holder of `{id}` is no longer eligible");
            ensure!(until - grant.start <= ms(policy.total_ms), "`{id}` can be kept for longer than the new total");
            let ahead = until - grant.start.max(change.at.0);
            ensure!(
                ahead <= longest(policy),
                "`{id}` can be kept for {ahead} ms more, which a request could not ask for"
            );
        }
    }
    Ok(())
}

pub(super) fn counts_time_of_holding(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, call, .. } = applied;
    let (tenant, records) = (change.tenant.as_str(), before.records(change.tenant.as_str()));
    for (held, _) in applied.given().iter().filter(|(_, is_new)| *is_new) {
        let Some(entitlement) = records.entitlements.get(&held.entitlement) else { continue };
        let mut others = Held::all(before, tenant);
        others.retain(|other| other.is_under(entitlement));
        fits_among(held, &others, entitlement.policy.holders_max, ms(entitlement.policy.cool_down_ms))?;
    }
    let is_full =
        change.result.as_ref().is_err_and(|refusal| refusal.reason() == "HOLDERS_FULL") && change.repeats.is_none();
    if let Some(request) = call.map(|call| &call.request).filter(|request| is_full && request.get("start").is_none())
        && let Some(entitlement) = records.entitlements.get(text(&request["entitlement"]))
        && longest(&entitlement.policy) < FAR_AHEAD_MS
    {
        let soon = Held::all(before, tenant).into_iter().filter(|held| held.grant.start < change.at.0 + FAR_AHEAD_MS);
        let holders: BTreeSet<_> = soon
            .filter(|held| held.entitlement == entitlement.id.as_str())
            .map(|held| held.grant.subject.clone())
            .collect();
        ensure!(
            entitlement.policy.holders_max.is_some_and(|max| holders.len() as u64 >= max.into()),
            "only {holders:?} hold it"
        );
    }
    Ok(())
}

/// Checks the start of a new grant against the other live grants of its entitlement.
fn fits_among(held: &Held, others: &[Held], holders_max: Option<u32>, cool_down_ms: i64) -> Result<()> {
    let Grant { subject, role, start, .. } = &*held.grant;
    let mut holders = BTreeSet::from([subject]);
    // Both limits are on holding the role, and `--on-narrow keep` leaves the grants of an earlier one.
    for other in others.iter().filter(|other| other.grant.role == *role) {
        let end = other.grant.end.unwrap_or(other.until);
        let is_cooling = other.grant.subject == *subject && end <= *start && start - end < cool_down_ms;
        ensure!(!is_cooling, "`{}` starts during the cool-down after `{}`", held.id, other.id);
        if (other.grant.start..end - SHORT_MS).contains(start) {
            holders.insert(&other.grant.subject);
        }
    }
    ensure!(
        holders_max.is_none_or(|max| holders.len() as u64 <= max.into()),
        "`{}` is one holder too many, with {holders:?}",
        held.id
    );
    Ok(())
}

pub(super) fn limit_stays(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, after, .. } = applied;
    if !["ReviewAccessRequest", "ExtendGrant"].contains(&change.command.name()) {
        return Ok(());
    }
    let tenant = change.tenant.as_str();
    for Held { id, grant, until, request, .. } in Held::all(after, tenant) {
        let Some(request) = request.filter(|request| request.was_shortened && request.made_under.is_some()) else {
            continue;
        };
        // Under a strict entitlement, a further review can approve more.
        let is_reviewed_again = after.records(tenant).requests.keys().any(|id| id.starts_with("renewal-"));
        let limit = grant.start + ms(request.record.duration_ms);
        ensure!(
            until <= limit || is_reviewed_again,
            "`{id}` lasts {} ms longer than a reviewer allowed",
            until - limit
        );
    }
    Ok(())
}

pub(super) fn is_reviewed_by_reviewers(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, .. } = applied;
    if change.command.name() != "ReviewAccessRequest" {
        return Ok(());
    }
    for effect in &change.effects {
        let Effect::Elevation { put: Put::Request(request), .. } = effect else { continue };
        let old = before.records(change.tenant.as_str()).requests.get(request.id.as_str()).cloned();
        let Some(entitlement) = old.and_then(|old| old.made_under) else { continue };
        let (who, steps) = (change.actor.person().to_string(), &entitlement.policy.steps);
        let mut rules = steps.iter().flat_map(|step| &step.alternatives);
        ensure!(
            steps.is_empty() || rules.any(|rule| applied.may_be_among(&who, &rule.reviewers)),
            "{who} reviewed `{}`",
            request.id
        );
    }
    Ok(())
}

pub(super) fn approvals_cover_role(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, after, .. } = applied;
    let tenant = change.tenant.as_str();
    if change.command.name() != "ReviewAccessRequest" {
        return Ok(());
    }
    for effect in &change.effects {
        let Effect::Elevation { put: Put::Request(request), .. } = effect else { continue };
        if request.is_emergency() || !matches!(request.state, RequestState::Approved { .. }) {
            continue;
        }
        let records = after.records(tenant);
        let reviews = request.reviews.iter().zip(&records.requests[request.id.as_str()].reviewed_for);
        for (review, approved) in reviews.filter(|(review, _)| review.verdict == Verdict::Approve) {
            for permission in before.tenant(tenant).permissions_of(request.role.as_str()) {
                let all = format!("{}#*", permission.split('#').next().unwrap_or_default());
                let (who, id) = (review.by.person(), &request.id);
                ensure!(
                    approved.contains(&permission) || approved.contains(&all),
                    "{who} approved `{id}` without {permission}"
                );
            }
        }
    }
    Ok(())
}

pub(super) fn is_not_self_certified(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, .. } = applied;
    let (tenant, who) = (change.tenant.as_str(), change.actor.person().to_string());
    if change.command.name() != "DecideAccessReview" {
        return Ok(());
    }
    for effect in &change.effects {
        let Effect::Elevation { put: Put::ReviewedGrant(item), .. } = effect else { continue };
        if let Some(grant) =
            before.tenant(tenant).grants.get(item.grant.as_str()).filter(|grant| !grant.subject.ends_with('*'))
        {
            let is_own = before.at(change.at.0 + SHORT_MS).is_in(tenant, &who, &grant.subject) != Decision::Deny;
            ensure!(!is_own, "{who} decided on `{}`, which is a grant to {}", item.grant, grant.subject);
        }
    }
    Ok(())
}

pub(super) fn offboarding_leaves_no_request(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    let is_done = call.method.name().starts_with("OffboardSubject") && reply.message().get("more").is_none();
    let has_none = |state: &State| !state.records(&call.tenant).has_pending_of(text(&call.request["subject"]));
    ensure!(!is_done || answered.leaves(&has_none), "a request is still pending");
    Ok(())
}

pub(super) fn narrowing_is_not_separated(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    ensure!(!(only_removes(call) && matches!(reply.reason(), "ROLES_SEPARATED" | "NOT_FOR_GROUPS")), "{reply}");
    Ok(())
}

fn ms(duration_ms: u64) -> i64 {
    i64::try_from(duration_ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// Returns a grant for ten minutes.
    fn held(subject: &str, role: &str, start_min: i64) -> Held {
        let start = start_min * MINUTE_MS;
        let until = start + 10 * MINUTE_MS;
        let grant = Grant {
            subject: subject.to_owned(),
            role: role.to_owned(),
            scope: "document:a".to_owned(),
            is_active: true,
            start,
            end: Some(until),
        };
        Held { id: subject.to_owned(), grant: Arc::new(grant), entitlement: "a".to_owned(), until, request: None }
    }

    #[test]
    fn a_grant_of_an_earlier_role_takes_no_place_and_starts_no_cool_down() {
        for (subject, role, start_min, fits) in [
            ("user:ann", "owner", 5, false),
            ("user:ann", "viewer", 5, true),
            ("user:cy", "owner", 15, false),
            ("user:cy", "viewer", 15, true),
        ] {
            let others = [held("user:cy", "owner", 0)];
            let result = fits_among(&held(subject, role, start_min), &others, Some(1), 10 * MINUTE_MS);
            assert_eq!(result.is_ok(), fits, "{subject} as {role}: {result:?}");
        }
    }
}
