//! Entitlement conditions: CEL expressions over a request and the caller's verified claims.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_caveat::{Edition, Program, Type, Verdict, compile_bounded, compile_in, compile_stored};
use portcullis_model::{AccessRequest, Context, Policy, RiskScore, SUBJECT_RISK, Timestamp, Value};

use super::Refusal;
use crate::old_rules::wording;
use crate::{Read, State, VERSION_SUPPORTED, old_rules};

/// Returns the parameters available to conditions. A claim that the caller did not present is missing, so a condition
/// that needs it does not hold.
fn parameters(version: u32) -> Vec<(String, Type)> {
    let text = || Type::String;
    let named = [
        ("requester", text()),
        ("beneficiary", text()),
        ("role", text()),
        ("scope", text()),
        ("duration", Type::Duration),
        ("start", Type::Timestamp),
        ("now", Type::Timestamp),
        ("reason", text()),
        ("ticket", text()),
        ("acr", text()),
        ("amr", Type::List(Box::new(text()))),
        ("auth_time", Type::Timestamp),
        ("claims", Type::Map(Box::new(Type::Any))),
    ];
    let risk = (version >= old_rules::RISK_SCORES).then_some((SUBJECT_RISK, Type::Int));
    named.into_iter().chain(risk).map(|(name, kind)| (name.to_owned(), kind)).collect()
}

/// The result of a condition, with the cause if it is indeterminate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Holds,
    Fails,
    Unclear(String),
}

/// Whether a text is part of a stored entitlement. If so, it may predate the budget for patterns, and must keep working.
#[derive(Clone, Copy)]
enum Origin {
    New,
    Stored,
}

/// Refuses an entitlement with an invalid condition. What it keeps from the `old` policy is not checked again, so that the budget
/// for patterns never prevents an update that narrows access.
pub(super) fn check_all(policy: &Policy, old: Option<&Policy>, version: u32) -> Result<(), Refusal> {
    if version < old_rules::SCHEDULE_ZONES && policy.schedule.as_ref().is_some_and(|schedule| schedule.zone().is_some())
    {
        return Err(Refusal::EntitlementInvalid("a schedule with a time zone needs cluster version 9".to_owned()));
    }
    let old = if version >= old_rules::PATTERN_BUDGET { old } else { None };
    let conditions = [
        ("approve-if", &policy.approve_if, old.map(|old| &old.approve_if)),
        ("deny-if", &policy.deny_if, old.map(|old| &old.deny_if)),
        ("require", &policy.require, old.map(|old| &old.require)),
    ];
    for (name, condition, previous) in conditions {
        if let Some(text) = condition
            && previous != Some(condition)
        {
            compiled(version, Origin::New, &parameters(version), text)
                .map_err(|problem| Refusal::ConditionInvalid { name: name.to_owned(), problem })?;
        }
    }
    if let portcullis_model::Justification::Ticket(pattern) = &policy.justification
        && old.is_none_or(|old| old.justification != policy.justification)
    {
        match_ticket(version, Origin::New, pattern, "")
            .map_err(|problem| Refusal::ConditionInvalid { name: "ticket".to_owned(), problem })?;
    }
    Ok(())
}

/// Returns the texts of a policy that are compiled: its conditions, and last its ticket pattern.
pub(crate) fn condition_texts(policy: &Policy) -> [Option<&str>; 4] {
    let ticket = if let portcullis_model::Justification::Ticket(it) = &policy.justification { Some(it) } else { None };
    [policy.approve_if.as_ref(), policy.deny_if.as_ref(), policy.require.as_ref(), ticket]
        .map(|it| it.map(String::as_str))
}

/// Compiles the conditions and the ticket pattern of a stored entitlement. The process keeps those that exceed the budget for
/// patterns, so that `apply` does not compile them. Problems are left for `apply` to report.
pub fn precompile_conditions(policy: &Policy) {
    for text in [&policy.approve_if, &policy.deny_if, &policy.require].into_iter().flatten() {
        drop(compiled(VERSION_SUPPORTED, Origin::Stored, &parameters(VERSION_SUPPORTED), text));
    }
    if let portcullis_model::Justification::Ticket(pattern) = &policy.justification {
        drop(ticket_matches(VERSION_SUPPORTED, pattern, ""));
    }
}

/// Evaluates a condition on a request against the current state.
///
/// A requester's claims are known only as of its request, and its sign-in does not become too old by waiting for a review. A
/// condition whose result needs them is therefore evaluated at the time of the request.
///
/// `start` is that of the request's grant, if it exists.
pub(crate) fn ask<S: State>(
    context: &super::Context<'_, S>,
    condition: &str,
    request: &AccessRequest,
    start: Option<Timestamp>,
) -> Read<Answer> {
    let version = context.version;
    let now = context.clock.reading;
    let risk = context.state.risk(context.tenant, &request.beneficiary)?.map(|risk| risk.score);
    let at = |now, claims| answer(version, condition, facts(request, start, now, risk, claims), claims);
    if version < old_rules::UNIFORM_ELEVATION {
        return Ok(at(now, Some(&request.identity)));
    }
    if request.requested_at < now
        && let answer @ (Answer::Holds | Answer::Fails) = at(now, None)
    {
        return Ok(answer);
    }
    Ok(answer(
        version,
        condition,
        facts(request, start, request.requested_at.min(now), risk, Some(&request.identity)),
        // A claim must not stand in for a missing score.
        Some(&request.identity.without(SUBJECT_RISK)),
    ))
}

/// Returns the `start` that conditions see for an existing grant. Older versions see that of a new request.
pub(super) fn start_of<S>(context: &super::Context<'_, S>, grant: &portcullis_model::Grant) -> Option<Timestamp> {
    (context.version >= old_rules::GRANT_FACTS).then(|| grant.window.start.unwrap_or_default().max(grant.granted_at))
}

fn answer(version: u32, condition: &str, facts: Option<Context>, claims: Option<&Context>) -> Answer {
    // Builds of version 8 evaluate every entry with all of their parameters, whatever its version.
    let program = match compiled(version, Origin::Stored, &parameters(version.max(old_rules::RISK_SCORES)), condition) {
        Ok(program) => program,
        Err(problem) => return Answer::Unclear(problem),
    };
    match facts.map(|facts| program.evaluate(&facts, claims.unwrap_or(&Context::default()))) {
        Some(Ok(Verdict::Holds)) => Answer::Holds,
        Some(Ok(Verdict::Fails)) => Answer::Fails,
        Some(Ok(Verdict::Missing(names))) => {
            let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
            Answer::Unclear(format!("{}: {}", wording::MISSING_PARAMETERS.text(version), names.join(", ")))
        }
        Some(Err(error)) => Answer::Unclear(error.message(Edition::of(version))),
        None => Answer::Unclear(wording::CONTEXT_TOO_LARGE.text(version)),
    }
}

/// Returns whether the whole ticket matches the pattern, or an error describing an invalid pattern.
pub(super) fn ticket_matches(version: u32, pattern: &str, ticket: &str) -> Result<bool, String> {
    match_ticket(version, Origin::Stored, pattern, ticket)
}

fn match_ticket(version: u32, origin: Origin, pattern: &str, ticket: &str) -> Result<bool, String> {
    let text = Value::Text(format!("^(?:{pattern})$").into()).to_string();
    let program =
        compiled(version, origin, &[("ticket".to_owned(), Type::String)], &format!("ticket.matches({text})"))?;
    let known = Context::new(BTreeMap::from([(Arc::from("ticket"), Value::Text(ticket.into()))]));
    let verdict = known.map(|known| program.evaluate(&known, &Context::default()));
    match verdict {
        Ok(Ok(verdict)) => Ok(verdict == Verdict::Holds),
        Ok(Err(error)) => Err(error.message(Edition::of(version))),
        Err(error) => Err(error.to_string()),
    }
}

fn compiled(version: u32, origin: Origin, parameters: &[(String, Type)], text: &str) -> Result<Program, String> {
    let edition = Edition::of(version);
    let result = match origin {
        _ if version < old_rules::PATTERN_BUDGET => compile_in(edition, parameters, text),
        Origin::New => compile_bounded(edition, parameters, text),
        Origin::Stored => compile_stored(edition, parameters, text),
    };
    result.map_err(|problems| problems_of(edition, &problems))
}

fn problems_of(edition: Edition, problems: &[portcullis_caveat::Problem]) -> String {
    let mut messages: Vec<String> = problems.iter().map(|problem| problem.kind.message(edition)).collect();
    // Once the budget has run out, every further pattern has the same problem.
    if edition >= Edition::V9 {
        messages.dedup();
    }
    messages.join("; ")
}

fn facts(
    request: &AccessRequest,
    start: Option<Timestamp>,
    now: Timestamp,
    risk: Option<RiskScore>,
    claims: Option<&Context>,
) -> Option<Context> {
    let text = |text: String| Value::Text(text.into());
    let message = |reason: &Option<portcullis_model::Reason>| text(reason.as_ref().map_or_default(ToString::to_string));
    let fields = [
        ("requester", text(request.requester().to_string())),
        ("beneficiary", text(request.beneficiary.to_string())),
        ("role", text(request.role.to_string())),
        ("scope", text(request.scope.to_string())),
        ("duration", text(format!("{}ms", request.duration_ms))),
        ("start", text(start.unwrap_or(request.start.unwrap_or(now).max(now)).to_string())),
        ("now", text(now.to_string())),
        ("reason", message(&request.reason)),
        ("ticket", message(&request.ticket)),
    ];
    let claims = claims.map(|claims| ("claims", Value::Map(claims.fields().clone())));
    let risk = risk.map(|score| (SUBJECT_RISK, Value::Int(u32::from(score).into())));
    Context::new(fields.into_iter().chain(claims).chain(risk).map(|(name, value)| (Arc::from(name), value)).collect())
        .ok()
}
