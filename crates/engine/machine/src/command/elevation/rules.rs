//! Decides whether a subject may hold a role until a given time, under an entitlement, now.
//!
//! Requests, approvals, renewals, narrowing and dry runs all put that question to [`Case::assess`]. It has one list of rules, and a
//! rule applies on every [`Occasion`] unless the rule itself says why it does not.

mod approval;

use std::num::NonZeroU64;

use portcullis_model::{
    AccessRequest, Entitlement, Grant, GrantConstraints, GrantFilter, Justification, Policy, Subject, Timestamp, limit,
};

use super::condition::{self, Answer};
use super::eligibility::is_under;
use super::period::{self, Period, over_capacity};
use super::{Group, Refusal, locked};
use crate::command::{Context, Stop};
use crate::membership::{is_among, lies_within};
use crate::{Read, State, old_rules};

/// The maximum number of live grants that one subject has under an entitlement that limits its holders. Every request reads them.
const GRANTS_OF_HOLDER_MAX: usize = 100;

/// A wish to hold the role of a request for a period, under an entitlement.
pub(crate) struct Case<'a, 'b, S> {
    pub(crate) context: &'a Context<'b, S>,
    pub(crate) entitlement: &'a Entitlement,
    pub(crate) request: &'a AccessRequest,
    pub(crate) period: Period,
    pub(crate) occasion: Occasion<'a>,
}

/// Why a [`Case`] is assessed.
#[derive(Clone, Copy)]
pub(crate) enum Occasion<'a> {
    Request(Route),
    /// A request receives its last approval.
    Approval,
    Renewal(&'a Grant),
    /// The entitlement of a live grant is changed.
    Narrowing {
        grant: &'a Grant,
        /// The request or renewal by which the grant lasts until its end.
        approval: &'a AccessRequest,
        /// The previous policy, if it is known to have covered the grant. A term that is unchanged is not tested again, or an
        /// unrelated edit would revoke grants whose conditions depend on the time.
        covered_by: Option<&'a Policy>,
        /// The holder's earlier grants that stay.
        earlier: &'a [Period],
    },
}

/// What happens to a request that breaks no rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// It is recorded as denied.
    Denied,
    /// Its grant is created in the same commit.
    Immediate,
    /// It waits for reviews.
    Reviewed,
}

/// The answer to a [`Case`].
pub(crate) struct Assessment {
    /// The broken rules, in order. The role may be held only if there is none.
    pub(crate) objections: Vec<crate::Refusal>,
    /// The constraints under which it may be held.
    pub(crate) allowance: Allowance,
}

/// The most that an entitlement allows of a period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) ends: Timestamp,
    pub(crate) keep_alive_ms: Option<NonZeroU64>,
    pub(crate) uses_max: Option<u32>,
}

pub(crate) type Rule<'a, 'b, S> = fn(&Case<'a, 'b, S>) -> Result<(), Stop>;

impl Route {
    /// `deny_if` takes precedence over `approve_if`.
    pub(super) fn of<S: State>(context: &Context<'_, S>, policy: &Policy, request: &AccessRequest) -> Read<Self> {
        if let Some(condition) = &policy.deny_if
            && condition::ask(context, condition, request, None)? == Answer::Holds
        {
            return Ok(Self::Denied);
        }
        let is_immediate = policy.emergency || is_automatic(context, policy, request, None)?;
        Ok(if is_immediate { Self::Immediate } else { Self::Reviewed })
    }
}

/// Returns whether a policy approves a request without reviews.
pub(super) fn is_automatic<S: State>(
    context: &Context<'_, S>,
    policy: &Policy,
    request: &AccessRequest,
    start: Option<Timestamp>,
) -> Read<bool> {
    Ok(match &policy.approve_if {
        Some(condition) => condition::ask(context, condition, request, start)? == Answer::Holds,
        None => policy.steps.is_empty(),
    })
}

/// Refuses a caller that acts for another subject while it could not act for itself, and an agent whose user's contract has ended.
pub(super) fn check_impersonator<S: State>(context: &Context<'_, S>) -> Result<(), Stop> {
    let caller = &context.actor.caller;
    if context.version >= old_rules::UNIFORM_ELEVATION && caller != context.actor.person() {
        locked::check_person(context, caller)?;
        super::contract_end(context, caller)?;
    }
    check_agent_user(context)
}

/// Refuses an agent whose user's contract has ended.
pub(super) fn check_agent_user<S: State>(context: &Context<'_, S>) -> Result<(), Stop> {
    if let Some(user) = context.agent_user {
        super::contract_end(context, &Subject::Object(user.subject.clone()))?;
    }
    Ok(())
}

/// Moves a refusal into `refusals`, unless it is there already.
pub(super) fn note<T>(result: Result<T, Stop>, refusals: &mut Vec<crate::Refusal>) -> Read<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Stop::Refused(refusal)) => {
            if !refusals.contains(&refusal) {
                refusals.push(refusal);
            }
            Ok(None)
        }
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

/// Returns a grant's request with the subject, role and scope that the grant really has.
pub(super) fn request_of<S: State>(context: &Context<'_, S>, grant: &Grant) -> Read<Option<AccessRequest>> {
    let Subject::Object(holder) = &grant.subject else { return Ok(None) };
    Ok(context.state.access_request(context.tenant, &grant.id)?.map(|request| AccessRequest {
        beneficiary: holder.clone(),
        role: grant.role.clone(),
        scope: grant.scope.clone(),
        ..request
    }))
}

impl Assessment {
    /// Returns the allowance, or the first objection.
    pub(super) fn allowed(self) -> Result<Allowance, Stop> {
        self.objections.into_iter().next().map_or(Ok(self.allowance), |first| Err(first.into()))
    }
}

impl Allowance {
    /// Imposes the keep-alive and the use limit on a grant that is held until `ends`, where they are tighter than its own.
    pub(super) fn constrain(self, terms: &mut GrantConstraints, ends: Timestamp) {
        terms.uses_left = terms.uses_left.into_iter().chain(self.uses_max).min();
        terms.keep_alive_ms = terms.keep_alive_ms.into_iter().chain(self.keep_alive_ms).min();
        terms.agreed_end = terms.keep_alive_ms.map(|_| ends);
    }
}

impl<'a, 'b, S: State> Case<'a, 'b, S> {
    const RULES: [Rule<'a, 'b, S>; 15] = [
        Self::is_offered,
        Self::are_entitled,
        Self::is_not_locked,
        Self::is_narrow,
        Self::has_valid_duration,
        Self::starts_soon,
        Self::is_justified,
        Self::meets_requirement,
        Self::has_cooled_down,
        Self::has_no_unreviewed_emergency,
        Self::is_in_time,
        Self::is_not_denied,
        Self::can_be_approved,
        Self::has_room,
        Self::is_within_contract,
    ];

    /// Returns the case of a request that has no grant yet.
    pub(super) fn of_request(
        context: &'a Context<'b, S>,
        entitlement: &'a Entitlement,
        request: &'a AccessRequest,
        occasion: Occasion<'a>,
    ) -> Self {
        let begins = request.start.unwrap_or(context.clock.earliest()).max(context.clock.earliest());
        let period = Period { begins, ends: begins.plus_ms(request.duration_ms) };
        Self { context, entitlement, request, period, occasion }
    }

    /// Shortens the period to what the entitlement allows, and tests every rule against the result.
    pub(super) fn assess(&self) -> Read<Assessment> {
        if self.context.version < old_rules::UNIFORM_ELEVATION {
            return self.assess_v9();
        }
        let allowance = self.allowance(self.latest_end()?);
        let period = Period { ends: allowance.ends, ..self.period };
        let request = AccessRequest { duration_ms: self.duration_ms(period), ..self.request.clone() };
        let case = Case { request: &request, period, ..*self };
        Ok(Assessment { objections: case.objections(&Case::RULES)?, allowance })
    }

    /// Tests only `deny_if`. The other rules have allowed the whole period, which a keep-alive does not extend.
    pub(super) fn check_keep_alive(&self) -> Result<(), Stop> {
        let request = AccessRequest { duration_ms: self.duration_ms(self.period), ..self.request.clone() };
        Case { request: &request, ..*self }.is_not_denied()
    }

    pub(crate) fn objections(&self, rules: &[Rule<'a, 'b, S>]) -> Read<Vec<crate::Refusal>> {
        let mut objections = Vec::new();
        for rule in rules {
            note(rule(self), &mut objections)?;
        }
        Ok(objections)
    }

    pub(crate) fn allowance(&self, ends: Timestamp) -> Allowance {
        let Policy { keep_alive_ms, uses_max, .. } = self.entitlement.policy;
        Allowance { ends, keep_alive_ms: keep_alive_ms.and_then(NonZeroU64::new), uses_max }
    }

    /// Returns the end of the period, within the limits on durations, the schedule and the holder's contract.
    fn latest_end(&self) -> Read<Timestamp> {
        let Context { state, tenant, clock, .. } = self.context;
        let policy = &self.entitlement.policy;
        let Period { begins, ends } = self.period;
        let contract = state.external(tenant, &self.request.beneficiary)?.map(|external| external.until);
        let limits = [begins.plus_ms(policy.total_ms), begins.max(clock.earliest()).plus_ms(policy.duration.most_ms)];
        Ok(limits.into_iter().chain(self.closes()).chain(contract).fold(ends, Ord::min))
    }

    /// Returns the end of the schedule's window in which the rest of the period begins.
    pub(crate) fn closes(&self) -> Option<Timestamp> {
        self.entitlement.policy.schedule.as_ref()?.open_until(self.period.begins.max(self.context.clock.reading))
    }

    /// Returns the duration that conditions see. For a grant it is the whole lifetime, or short renewals would add up past them.
    fn duration_ms(&self, period: Period) -> u64 {
        let lifetime_ms = period.duration_ms();
        let requested_ms = self.request.duration_ms;
        match self.occasion {
            Occasion::Request(_) | Occasion::Approval => requested_ms,
            // The start of a grant is known only within the clock's error.
            Occasion::Renewal(_) | Occasion::Narrowing { .. } => {
                if lifetime_ms.abs_diff(requested_ms) <= self.context.clock.error_ms {
                    requested_ms
                } else {
                    lifetime_ms
                }
            }
        }
    }

    /// Returns whether an edit leaves a term as it was when it covered the grant.
    fn is_unchanged<T: PartialEq>(&self, term: impl Fn(&'a Policy) -> T) -> bool {
        let Occasion::Narrowing { covered_by: Some(old), .. } = self.occasion else { return false };
        term(old) == term(&self.entitlement.policy)
    }

    fn start(&self) -> Option<Timestamp> {
        match self.occasion {
            Occasion::Renewal(grant) | Occasion::Narrowing { grant, .. } => condition::start_of(self.context, grant),
            Occasion::Request(_) | Occasion::Approval => None,
        }
    }

    fn beneficiary(&self) -> Subject {
        Subject::Object(self.request.beneficiary.clone())
    }

    /// Checks that the entitlement is for this role, and is not a later one with the same id.
    fn is_offered(&self) -> Result<(), Stop> {
        let is_same = match self.occasion {
            Occasion::Renewal(grant) | Occasion::Narrowing { grant, .. } => is_under(grant, self.entitlement),
            Occasion::Request(_) | Occasion::Approval => true,
        };
        if is_same && self.request.role == self.entitlement.policy.role {
            return Ok(());
        }
        Err(Refusal::EntitlementChanged(self.entitlement.id.clone()).into())
    }

    /// Checks that both the requester and the beneficiary are eligible.
    pub(crate) fn are_entitled(&self) -> Result<(), Stop> {
        let requester = self.request.requester().clone();
        let beneficiary = self.beneficiary();
        let is_one = requester == beneficiary || self.is_unchanged(|policy| &policy.who);
        for who in if is_one { vec![beneficiary] } else { vec![requester, beneficiary] } {
            if !is_among(self.context, &who, &self.entitlement.policy.who)? {
                return Err(Refusal::NotEntitled { who, entitlement: self.entitlement.id.clone() }.into());
            }
        }
        Ok(())
    }

    /// Checks that no lock covers the actor, the requester, the beneficiary or the scope.
    fn is_not_locked(&self) -> Result<(), Stop> {
        match self.occasion {
            // A lock suspends a grant, which applies again afterwards.
            Occasion::Narrowing { .. } => return Ok(()),
            Occasion::Approval => locked::check_person(self.context, self.request.requester())?,
            Occasion::Request(_) | Occasion::Renewal(_) => {}
        }
        check_impersonator(self.context)?;
        self.are_parties_unlocked()
    }

    pub(crate) fn are_parties_unlocked(&self) -> Result<(), Stop> {
        locked::check_person(self.context, self.context.actor.person())?;
        locked::check_holder_and_scope(self.context, &self.beneficiary(), &self.request.scope)
    }

    pub(crate) fn is_narrow(&self) -> Result<(), Stop> {
        let requested = &self.request.scope;
        let entitled = &self.entitlement.policy.scope;
        if lies_within(self.context, requested, entitled)? {
            return Ok(());
        }
        Err(Refusal::ScopeTooWide { asked: requested.clone(), entitled: entitled.clone() }.into())
    }

    /// After the request, a period that is too long is shortened, and one that is too short is harmless.
    pub(crate) fn has_valid_duration(&self) -> Result<(), Stop> {
        let requested_ms = self.request.duration_ms;
        let span = self.entitlement.policy.duration;
        if !matches!(self.occasion, Occasion::Request(_)) || (span.least_ms..=span.most_ms).contains(&requested_ms) {
            return Ok(());
        }
        Err(Refusal::DurationOutOfRange { asked_ms: requested_ms, least_ms: span.least_ms, most_ms: span.most_ms }
            .into())
    }

    /// After the request, its start may have passed.
    pub(crate) fn starts_soon(&self) -> Result<(), Stop> {
        let now = self.context.clock.reading;
        let latest = now.plus_ms(limit::ELEVATION_MS_MAX);
        match (self.occasion, self.request.start) {
            (Occasion::Request(_), Some(start)) if start <= now || start > latest => {
                Err(Refusal::StartOutOfRange { start, now, latest }.into())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_justified(&self) -> Result<(), Stop> {
        let entitlement = self.entitlement.id.clone();
        // An erasure removes the reason and the ticket from a request that had them.
        let was_tested = self.request.entitlement_version == self.entitlement.modified
            && !matches!(self.occasion, Occasion::Request(_));
        let pattern = match &self.entitlement.policy.justification {
            _ if was_tested || self.is_unchanged(|policy| &policy.justification) => return Ok(()),
            Justification::None => return Ok(()),
            Justification::Text => None,
            Justification::Ticket(pattern) => Some(pattern),
        };
        if self.request.reason.is_none() {
            return Err(Refusal::ReasonRequired(entitlement).into());
        }
        let ticket = self.request.ticket.as_ref().map_or("", |ticket| ticket.as_str());
        match pattern {
            Some(pattern) if condition::ticket_matches(self.context.version, pattern, ticket) != Ok(true) => {
                Err(Refusal::TicketRequired { entitlement, pattern: pattern.clone() }.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn meets_requirement(&self) -> Result<(), Stop> {
        let Some(condition) = &self.entitlement.policy.require else { return Ok(()) };
        if self.is_unchanged(|policy| &policy.require) {
            return Ok(());
        }
        match condition::ask(self.context, condition, self.request, self.start())? {
            Answer::Holds => Ok(()),
            Answer::Fails => Err(self.not_met(condition.clone(), String::new())),
            Answer::Unclear(problem) => Err(self.not_met(condition.clone(), problem)),
        }
    }

    pub(crate) fn is_not_denied(&self) -> Result<(), Stop> {
        let Some(condition) = &self.entitlement.policy.deny_if else { return Ok(()) };
        if self.is_unchanged(|policy| &policy.deny_if) {
            return Ok(());
        }
        // A new request is recorded as denied, and not refused.
        if matches!(self.occasion, Occasion::Request(Route::Denied)) {
            return Ok(());
        }
        match condition::ask(self.context, condition, self.request, self.start())? {
            Answer::Fails => Ok(()),
            Answer::Holds => Err(self.not_met(format!("not ({condition})"), String::new())),
            Answer::Unclear(problem) => Err(self.not_met(format!("not ({condition})"), problem)),
        }
    }

    pub(crate) fn not_met(&self, condition: String, problem: String) -> Stop {
        Refusal::RequirementNotMet { entitlement: self.entitlement.id.clone(), condition, problem }.into()
    }

    /// Checks that the cool-down lies between the period and each of the subject's other ones, past or booked.
    fn has_cooled_down(&self) -> Result<(), Stop> {
        let clock = self.context.clock;
        let who = &self.request.beneficiary;
        let id = &self.entitlement.id;
        let cool_down_ms = self.entitlement.policy.cool_down_ms;
        if cool_down_ms == 0 || self.is_unchanged(|policy| policy.cool_down_ms) {
            return Ok(());
        }
        let (others, has_begun) = match self.occasion {
            Occasion::Request(_) | Occasion::Approval => (self.other_periods()?, false),
            // A renewal does not move the start.
            Occasion::Renewal(_) => {
                let is_later = |other: &Period| other.ends > self.period.begins;
                (self.other_periods()?.into_iter().filter(is_later).collect(), true)
            }
            Occasion::Narrowing { earlier, .. } => (earlier.to_vec(), self.period.begins <= clock.reading),
        };
        let begins = self.period.begins.max(clock.reading);
        let last =
            if has_begun { None } else { period::last_held(self.context, id, who, begins.minus_ms(cool_down_ms))? };
        let near = others.iter().filter(|other| !other.is_apart(self.period, cool_down_ms)).map(|other| other.ends);
        match near.chain(last).max().map(|ends| ends.plus_ms(cool_down_ms)) {
            Some(until) => Err(Refusal::CoolingDown { who: who.clone(), entitlement: id.clone(), until }.into()),
            None => Ok(()),
        }
    }

    /// Returns the periods of the subject's other live grants under the entitlement.
    fn other_periods(&self) -> Read<Vec<Period>> {
        let Context { state, tenant, clock, .. } = self.context;
        let filter =
            GrantFilter { subject: Some(self.beneficiary()), role: Some(self.request.role.clone()), scope: None };
        let mut periods = Vec::new();
        for grant in state.live_grants(tenant, &filter, usize::MAX)? {
            let terms = state.terms(tenant, &grant.id)?;
            let is_same = terms.as_ref().is_some_and(|terms| terms.entitlement.as_ref() == Some(&self.entitlement.id));
            if is_same && grant.id != self.request.id {
                periods.push(Period::of(&grant, terms.as_ref(), *clock));
            }
        }
        Ok(periods)
    }

    /// Refuses new emergency access until the beneficiary's previous one has been reviewed.
    pub(crate) fn has_no_unreviewed_emergency(&self) -> Result<(), Stop> {
        let who = &self.request.beneficiary;
        if !self.entitlement.policy.emergency || !matches!(self.occasion, Occasion::Request(_)) {
            return Ok(());
        }
        match self.context.state.unreviewed_emergency(self.context.tenant, who)? {
            Some(request) => Err(Refusal::UseToJudge { who: who.clone(), request }.into()),
            None => Ok(()),
        }
    }

    pub(crate) fn is_in_time(&self) -> Result<(), Stop> {
        let Some(schedule) = &self.entitlement.policy.schedule else { return Ok(()) };
        if self.closes().is_some() {
            return Ok(());
        }
        let at = self.period.begins.max(self.context.clock.reading);
        Err(Refusal::ScheduleClosed { entitlement: self.entitlement.id.clone(), schedule: schedule.clone(), at }.into())
    }

    /// Checks that a request can get the approval that it needs, and that a grant has had it.
    pub(crate) fn can_be_approved(&self) -> Result<(), Stop> {
        let policy = &self.entitlement.policy;
        let is_possible = match self.occasion {
            Occasion::Request(route) => route != Route::Reviewed || !policy.steps.is_empty(),
            // The reviews decide these, and `renewal` whether a renewal needs any.
            Occasion::Approval | Occasion::Renewal(_) => true,
            Occasion::Narrowing { approval, covered_by, .. } => self.is_still_approved(approval, covered_by)?,
        };
        if is_possible { Ok(()) } else { Err(Refusal::NobodyToAsk(self.entitlement.id.clone()).into()) }
    }

    /// Checks that the limit on holders is kept at every moment of the rest of the period.
    fn has_room(&self) -> Result<(), Stop> {
        let Some(max) = self.entitlement.policy.holders_max else { return Ok(()) };
        let Context { state, tenant, clock, .. } = self.context;
        // A place may be free by the time of the approval. Narrowing hands out the places among all grants that stay.
        if matches!(self.occasion, Occasion::Request(Route::Denied | Route::Reviewed) | Occasion::Narrowing { .. }) {
            return Ok(());
        }
        let own = self.beneficiary();
        let rest = Period { begins: self.period.begins.max(clock.reading), ..self.period };
        let mut holders = vec![(own.clone(), rest)];
        let mut own_grants = 1;
        for id in state.grouped(tenant, &Group::Entitlement(self.entitlement.id.clone()), usize::MAX)? {
            let counts = |grant: &Grant| {
                id != self.request.id && grant.role == self.request.role && is_under(grant, self.entitlement)
            };
            let Some(grant) = state.grant(tenant, &id)?.filter(counts) else { continue };
            own_grants += usize::from(grant.subject == own);
            let period = Period::of(&grant, state.terms(tenant, &id)?.as_ref(), *clock);
            holders.extend(period.within(rest).map(|part| (grant.subject, part)));
        }
        if own_grants > GRANTS_OF_HOLDER_MAX && !matches!(self.occasion, Occasion::Renewal(_)) {
            let what = format!("live grants of `{own}` under entitlement `{}`", self.entitlement.id);
            return Err(
                crate::Refusal::TooMany { what, given: own_grants as u64, max: GRANTS_OF_HOLDER_MAX as u64 }.into()
            );
        }
        let holders: Vec<_> = holders.iter().map(|(subject, period)| (subject, *period)).collect();
        if over_capacity(&holders, max as usize).is_empty() {
            return Ok(());
        }
        Err(Refusal::HoldersFull { entitlement: self.entitlement.id.clone(), max: max.into() }.into())
    }

    /// Checks that the contracts of the beneficiary and of the actor have not ended. A live grant is within its contract already.
    fn is_within_contract(&self) -> Result<(), Stop> {
        if !matches!(self.occasion, Occasion::Narrowing { .. }) {
            super::contract_end(self.context, &self.beneficiary())?;
            super::contract_end(self.context, self.context.actor.person())?;
        }
        Ok(())
    }
}
