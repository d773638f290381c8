//! The rules that a request must satisfy, one function each.

use portcullis_model::{AccessRequest, Actor, Clock, Entitlement, Justification, Revision, Subject, TenantId, limit};

use super::condition::{self, Answer};
use super::membership::{Memberships, lies_within};
use super::{Group, Refusal, RequestAccess, locked};
use crate::command::{Context, Stop};
use crate::{Read, State};

/// A request with its entitlement.
pub(super) struct Case<'a, 'b, S> {
    pub(super) context: &'a Context<'b, S>,
    pub(super) entitlement: &'a Entitlement,
    pub(super) request: &'a AccessRequest,
}

/// The result of a dry run of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// All violated rules. The request would be refused with the first.
    pub objections: Vec<crate::Refusal>,
    /// The resulting request; `None` if it would be refused.
    pub request: Option<AccessRequest>,
    /// The reviewers of the first step.
    pub reviewers: Vec<Subject>,
}

/// Evaluates a request without changing the state.
pub fn preview<S: State>(
    state: &S,
    tenant: &TenantId,
    actor: &Actor,
    clock: Clock,
    reason: Option<&portcullis_model::Reason>,
    asked: &RequestAccess,
) -> Read<Preview> {
    let version = state.active_version()?;
    let context = Context { state, version, tenant, actor, reason, revision: Revision(0), clock };
    let mut preview = Preview { objections: Vec::new(), request: None, reviewers: Vec::new() };
    if let Ok((entitlement, request)) = refusal_of(asked.request(&context), &mut preview.objections)? {
        let case = Case { context: &context, entitlement: &entitlement, request: &request };
        for rule in Case::WHEN_REQUESTED {
            let _ = refusal_of(rule(&case), &mut preview.objections)?;
        }
        preview.reviewers = case.first_reviewers();
    }
    if preview.objections.is_empty()
        && let Ok((crate::Outcome::Request(request), _)) = refusal_of(asked.decide(&context), &mut preview.objections)?
    {
        preview.request = Some(*request);
    }
    Ok(preview)
}

/// Moves a refusal into `refusals`, and passes other results through.
fn refusal_of<T>(decided: Result<T, Stop>, refusals: &mut Vec<crate::Refusal>) -> Read<Result<T, ()>> {
    match decided {
        Ok(decided) => Ok(Ok(decided)),
        Err(Stop::Refused(refusal)) => {
            refusals.push(refusal);
            Ok(Err(()))
        }
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

type Rule<'a, 'b, S> = fn(&Case<'a, 'b, S>) -> Result<(), Stop>;

impl<'a, 'b, S: State> Case<'a, 'b, S> {
    /// The rules checked when a request is created.
    pub(super) const WHEN_REQUESTED: [Rule<'a, 'b, S>; 10] = [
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
    ];

    /// The rules checked again when the grant is created, since time has passed.
    pub(super) const WHEN_GRANTED: [Rule<'a, 'b, S>; 6] = [
        Self::are_entitled,
        Self::is_not_locked,
        Self::is_narrow,
        Self::has_cooled_down,
        Self::has_room,
        Self::is_in_time,
    ];

    /// The rules checked when the grant is renewed.
    pub(super) const WHEN_RENEWED: [Rule<'a, 'b, S>; 4] =
        [Self::are_entitled, Self::is_narrow, Self::meets_requirement, Self::is_in_time];

    pub(super) fn check(&self, rules: &[Rule<'a, 'b, S>]) -> Result<(), Stop> {
        rules.iter().try_for_each(|rule| rule(self))
    }

    /// Returns the reviewers of the first step.
    fn first_reviewers(&self) -> Vec<Subject> {
        let first = self.entitlement.policy.steps.first();
        let reviewers = first.into_iter().flat_map(|step| &step.alternatives).flat_map(|one| &one.reviewers);
        let mut reviewers: Vec<Subject> = reviewers.cloned().collect();
        reviewers.sort();
        reviewers.dedup();
        reviewers
    }

    /// Checks that both the requester and the beneficiary are eligible.
    fn are_entitled(&self) -> Result<(), Stop> {
        let Context { state, tenant, clock, .. } = self.context;
        let beneficiary = Subject::Object(self.request.beneficiary.clone());
        let requester = self.request.requester().clone();
        let both = if requester == beneficiary { vec![beneficiary] } else { vec![requester, beneficiary] };
        for who in both {
            let is_among = match &who {
                Subject::Object(object) => {
                    Memberships::of(*state, tenant, object, *clock)?.is_among(&self.entitlement.policy.who)
                }
                Subject::Userset { .. } | Subject::Wildcard(_) => false,
            };
            if !is_among {
                return Err(Refusal::NotEntitled { who, entitlement: self.entitlement.id.clone() }.into());
            }
        }
        Ok(())
    }

    /// Checks that no lock covers the requester or approver, the beneficiary or the scope.
    fn is_not_locked(&self) -> Result<(), Stop> {
        locked::check_person(self.context, self.context.actor.person())?;
        locked::check_held(self.context, &Subject::Object(self.request.beneficiary.clone()), &self.request.scope)
    }

    fn is_narrow(&self) -> Result<(), Stop> {
        let (asked, entitled) = (&self.request.scope, &self.entitlement.policy.scope);
        let Context { state, tenant, clock, .. } = self.context;
        if lies_within(*state, tenant, (asked, entitled), *clock)? {
            return Ok(());
        }
        Err(Refusal::ScopeTooWide { asked: asked.clone(), entitled: entitled.clone() }.into())
    }

    fn has_valid_duration(&self) -> Result<(), Stop> {
        let (asked_ms, span) = (self.request.duration_ms, self.entitlement.policy.duration);
        if (span.least_ms..=span.most_ms).contains(&asked_ms) {
            return Ok(());
        }
        Err(Refusal::DurationOutOfRange { asked_ms, least_ms: span.least_ms, most_ms: span.most_ms }.into())
    }

    fn starts_soon(&self) -> Result<(), Stop> {
        let now = self.context.clock.reading;
        let latest = now.plus_ms(limit::ELEVATION_MS_MAX);
        match self.request.start {
            Some(start) if start <= now || start > latest => {
                Err(Refusal::StartOutOfRange { start, now, latest }.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn is_justified(&self) -> Result<(), Stop> {
        let entitlement = self.entitlement.id.clone();
        let pattern = match &self.entitlement.policy.justification {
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

    fn meets_requirement(&self) -> Result<(), Stop> {
        let Some(condition) = &self.entitlement.policy.require else { return Ok(()) };
        let problem = match condition::ask(self.context, condition, self.request)? {
            Answer::Holds => return Ok(()),
            Answer::Fails => String::new(),
            Answer::Unclear(problem) => problem,
        };
        let entitlement = self.entitlement.id.clone();
        Err(Refusal::RequirementNotMet { entitlement, condition: condition.clone(), problem }.into())
    }

    fn has_cooled_down(&self) -> Result<(), Stop> {
        let (who, entitlement) = (&self.request.beneficiary, &self.entitlement.id);
        let cool_down_ms = self.entitlement.policy.cool_down_ms;
        if cool_down_ms == 0 {
            return Ok(());
        }
        let last = self.context.state.last_held(self.context.tenant, entitlement, who)?;
        match last.map(|last| last.plus_ms(cool_down_ms)) {
            Some(until) if self.context.clock.reading < until => {
                Err(Refusal::CoolingDown { who: who.clone(), entitlement: entitlement.clone(), until }.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn has_room(&self) -> Result<(), Stop> {
        let Some(max) = self.entitlement.policy.holders_max else { return Ok(()) };
        let (max, group) = (max as usize, Group::Entitlement(self.entitlement.id.clone()));
        let holders = self.context.state.grouped(self.context.tenant, &group, max)?;
        if holders.len() < max {
            return Ok(());
        }
        Err(Refusal::HoldersFull { entitlement: self.entitlement.id.clone(), max: max as u64 }.into())
    }

    /// Refuses emergency access until the beneficiary's previous one has been reviewed.
    fn has_no_unreviewed_emergency(&self) -> Result<(), Stop> {
        let who = &self.request.beneficiary;
        if !self.entitlement.policy.emergency {
            return Ok(());
        }
        match self.context.state.unreviewed_emergency(self.context.tenant, who)? {
            Some(request) => Err(Refusal::UseToJudge { who: who.clone(), request }.into()),
            None => Ok(()),
        }
    }

    fn is_in_time(&self) -> Result<(), Stop> {
        let Some(schedule) = &self.entitlement.policy.schedule else { return Ok(()) };
        let at = self.request.start.unwrap_or(self.context.clock.reading).max(self.context.clock.reading);
        if schedule.open_until(at).is_some() {
            return Ok(());
        }
        let (entitlement, schedule) = (self.entitlement.id.clone(), schedule.clone());
        Err(Refusal::ScheduleClosed { entitlement, schedule, at }.into())
    }
}
