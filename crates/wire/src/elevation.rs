//! Conversions between entitlements, access requests and their messages.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use portcullis_model::{
    AccessRequest, ApprovalRule, DurationLimits, Entitlement, EntitlementId, External, Grant, GrantConstraints,
    Justification, NarrowingPolicy, Policy, RequestState, Review, RoleId, Separation, SeparationId, SeparationKind,
    Step, Timestamp, Verdict, limit,
};

use crate::error::FieldError;
use crate::from_model::{wire_actor, wire_grant, wire_timestamp};
use crate::to_model::{duration_ms, field, fields};
use crate::v1;

/// The longest duration that protobuf defines: 10,000 years.
const DURATION_S_MAX: i64 = 315_576_000_000;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// Treats 0 as unset.
fn count(number: u32) -> Option<u32> {
    (number > 0).then_some(number)
}

/// Parses an optional duration into milliseconds.
pub fn optional_ms(name: &str, duration: Option<&prost_types::Duration>) -> Result<Option<u64>, FieldError> {
    duration.map(|duration| duration_ms(name, duration).map(NonZeroU64::get)).transpose()
}

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Parses an entitlement into its ID and policy.
pub fn entitlement(given: Option<&v1::Entitlement>) -> Result<(EntitlementId, Policy), FieldError> {
    let Some(given) = given else { return Err(FieldError::new("entitlement", "the field is required")) };
    let parsed = policy(given).map_err(|error| error.within("entitlement"))?;
    let id = field("id", &given.id).map_err(|error| error.within("entitlement"))?;
    Ok((id, parsed))
}

fn policy(given: &v1::Entitlement) -> Result<Policy, FieldError> {
    let most_ms = optional_ms("max_duration", given.max_duration.as_ref())?.unwrap_or(HOUR_MS);
    let usual_ms =
        optional_ms("default_duration", given.default_duration.as_ref())?.unwrap_or(most_ms.min(15 * MINUTE_MS));
    let least_ms = optional_ms("min_duration", given.min_duration.as_ref())?.unwrap_or(usual_ms.min(MINUTE_MS));
    let justification = match given.justification.as_str() {
        "" if given.emergency => Justification::Text,
        "" => Justification::None,
        justification => Justification::parse(justification).ok_or_else(|| {
            let problem = format!(
                "`{justification}` is not a valid justification requirement: give `none`, `text` or \
             `ticket:PATTERN`"
            );
            FieldError::new("justification", problem)
        })?,
    };
    let schedule = text(&given.schedule).map(|schedule| field("schedule", &schedule)).transpose()?;
    Ok(Policy {
        role: field("role", &given.role)?,
        scope: field("scope", &given.scope)?,
        who: fields("who", &given.who)?,
        duration: DurationLimits { least_ms, usual_ms, most_ms },
        total_ms: optional_ms("max_total", given.max_total.as_ref())?.unwrap_or(most_ms),
        steps: given.steps.iter().enumerate().map(|(index, given)| step(index, given)).collect::<Result<_, _>>()?,
        emergency: given.emergency,
        approve_if: text(&given.approve_if),
        deny_if: text(&given.deny_if),
        require: text(&given.require),
        justification,
        request_ttl_ms: optional_ms("request_ttl", given.request_ttl.as_ref())?.unwrap_or(24 * HOUR_MS),
        holders_max: count(given.max_holders),
        cool_down_ms: optional_ms("cool_down", given.cool_down.as_ref())?.unwrap_or(0),
        uses_max: count(given.max_uses),
        keep_alive_ms: optional_ms("keep_alive", given.keep_alive.as_ref())?,
        schedule,
        narrowed: match given.on_narrow() {
            v1::entitlement::Narrowed::Unspecified | v1::entitlement::Narrowed::Keep => NarrowingPolicy::Keep,
            v1::entitlement::Narrowed::Clamp => NarrowingPolicy::Clamp,
            v1::entitlement::Narrowed::Revoke => NarrowingPolicy::Revoke,
        },
    })
}

fn step(index: usize, given: &v1::ReviewStep) -> Result<Step, FieldError> {
    let name = format!("steps[{index}].alternatives");
    let most = limit::ENTITLEMENT_ENTRIES_MAX;
    if given.alternatives.is_empty() || given.alternatives.len() > most {
        return Err(FieldError::new(name, format!("{} given: give 1 to {most}", given.alternatives.len())));
    }
    let alternative = |(index, one): (usize, &v1::ReviewAlternative)| {
        let name = format!("{name}[{index}].reviewers");
        if one.reviewers.is_empty() || one.reviewers.len() > most {
            return Err(FieldError::new(name, format!("{} given: give 1 to {most}, or a group", one.reviewers.len())));
        }
        let reviewers = fields(&name, &one.reviewers)?;
        Ok(ApprovalRule { approvals: one.approvals.max(1), denials: one.denials.max(1), reviewers })
    };
    Ok(Step { alternatives: given.alternatives.iter().enumerate().map(alternative).collect::<Result<_, _>>()? })
}

/// Converts a review step, such as `2 of group:leads#member or 1 of user:cto`, to its message.
pub fn wire_step(step: &Step) -> v1::ReviewStep {
    let alternative = |one: &ApprovalRule| v1::ReviewAlternative {
        approvals: one.approvals,
        denials: one.denials,
        reviewers: one.reviewers.iter().map(ToString::to_string).collect(),
    };
    v1::ReviewStep { alternatives: step.alternatives.iter().map(alternative).collect() }
}

/// Converts milliseconds to a protobuf duration.
pub fn wire_duration(ms: u64) -> prost_types::Duration {
    let nanos = i32::try_from(ms % 1_000 * 1_000_000).expect("INVARIANT: below a second");
    // A longer one has no JSON form, so every response that held it would fail.
    prost_types::Duration { seconds: i64::try_from(ms / 1_000).unwrap_or(i64::MAX).min(DURATION_S_MAX), nanos }
}

/// Converts an entitlement to its message. Leaves `strict` unset, because that setting is stored separately.
pub fn wire_entitlement(entitlement: &Entitlement) -> v1::Entitlement {
    let policy = &entitlement.policy;
    let on = |ms| Some(wire_duration(ms));
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    v1::Entitlement {
        id: entitlement.id.to_string(),
        role: policy.role.to_string(),
        scope: policy.scope.to_string(),
        who: policy.who.iter().map(ToString::to_string).collect(),
        min_duration: on(policy.duration.least_ms),
        default_duration: on(policy.duration.usual_ms),
        max_duration: on(policy.duration.most_ms),
        max_total: on(policy.total_ms),
        steps: policy.steps.iter().map(wire_step).collect(),
        emergency: policy.emergency,
        approve_if: text(&policy.approve_if),
        deny_if: text(&policy.deny_if),
        require: text(&policy.require),
        justification: policy.justification.to_string(),
        request_ttl: on(policy.request_ttl_ms),
        max_holders: policy.holders_max.unwrap_or(0),
        cool_down: Some(policy.cool_down_ms).filter(|ms| *ms > 0).map(wire_duration),
        max_uses: policy.uses_max.unwrap_or(0),
        keep_alive: policy.keep_alive_ms.map(wire_duration),
        schedule: policy.schedule.as_ref().map_or_default(ToString::to_string),
        on_narrow: match policy.narrowed {
            NarrowingPolicy::Keep => v1::entitlement::Narrowed::Keep,
            NarrowingPolicy::Clamp => v1::entitlement::Narrowed::Clamp,
            NarrowingPolicy::Revoke => v1::entitlement::Narrowed::Revoke,
        }
        .into(),
        created_revision: entitlement.created.0,
        modified_revision: entitlement.modified.0,
        strict: None,
    }
}

/// Converts an access request to its message.
pub fn wire_access_request(request: &AccessRequest) -> v1::AccessRequest {
    let (state, closed_at, found) = wire_state(&request.state);
    let or_empty = |text: Option<String>| text.unwrap_or_default();
    v1::AccessRequest {
        id: request.id.to_string(),
        entitlement: request.entitlement.to_string(),
        beneficiary: request.beneficiary.to_string(),
        role: request.role.to_string(),
        scope: request.scope.to_string(),
        duration: Some(wire_duration(request.duration_ms)),
        start: request.start.map(wire_timestamp),
        reason: or_empty(request.reason.as_ref().map(ToString::to_string)),
        ticket: or_empty(request.ticket.as_ref().map(ToString::to_string)),
        session: or_empty(request.session.as_ref().map(ToString::to_string)),
        requested_by: Some(wire_actor(&request.requested_by)),
        requested_at: Some(wire_timestamp(request.requested_at)),
        expires: Some(wire_timestamp(request.expires)),
        reviews: request.reviews.iter().map(wire_review).collect(),
        state: state.into(),
        closed_at: closed_at.map(wire_timestamp),
        r#use: found.into(),
        created_revision: request.created.0,
        modified_revision: request.modified.0,
        ..v1::AccessRequest::default()
    }
}

/// Returns a request's state, when it was closed, and the result of the review of its use.
fn wire_state(state: &RequestState) -> (v1::access_request::State, Option<Timestamp>, v1::access_request::Use) {
    use v1::access_request::{State, Use};
    match state {
        RequestState::Pending => (State::Pending, None, Use::Unspecified),
        RequestState::Approved { at, use_found } => {
            let found = match use_found {
                None => Use::Unspecified,
                Some(None) => Use::ToReview,
                Some(Some(Verdict::Approve)) => Use::Right,
                Some(Some(Verdict::Deny)) => Use::Wrong,
            };
            (State::Approved, Some(*at), found)
        }
        RequestState::Denied { at } => (State::Denied, Some(*at), Use::Unspecified),
        RequestState::Expired { at } => (State::Expired, Some(*at), Use::Unspecified),
        RequestState::Withdrawn { at } => (State::Withdrawn, Some(*at), Use::Unspecified),
        RequestState::Cancelled { at, .. } => (State::Cancelled, Some(*at), Use::Unspecified),
    }
}

fn wire_review(review: &Review) -> v1::Review {
    v1::Review {
        by: Some(wire_actor(&review.by)),
        at: Some(wire_timestamp(review.at)),
        verdict: match review.verdict {
            Verdict::Approve => v1::Verdict::Approve,
            Verdict::Deny => v1::Verdict::Deny,
        }
        .into(),
        reason: review.reason.as_ref().map_or_default(ToString::to_string),
        step: review.step.saturating_add(1),
    }
}

/// Converts a grant to its message, including its constraints other than the time window.
pub fn wire_grant_under(grant: &Grant, terms: Option<&GrantConstraints>) -> v1::Grant {
    let wired = wire_grant(grant);
    let Some(terms) = terms else { return wired };
    v1::Grant {
        session: terms.session.as_ref().map_or_default(ToString::to_string),
        tags: terms.tags.iter().map(ToString::to_string).collect(),
        entitlement: terms.entitlement.as_ref().map_or_default(ToString::to_string),
        renewable_until: terms.renewal.map(|renewal| wire_timestamp(renewal.latest)),
        agreed_end: terms.agreed_end.map(wire_timestamp),
        uses_left: terms.uses_left,
        ..wired
    }
}

/// Parses a reviewer's verdict.
pub fn verdict(given: i32) -> Result<Verdict, FieldError> {
    match v1::Verdict::try_from(given) {
        Ok(v1::Verdict::Approve) => Ok(Verdict::Approve),
        Ok(v1::Verdict::Deny) => Ok(Verdict::Deny),
        Ok(v1::Verdict::Unspecified) | Err(_) => {
            Err(FieldError::new("verdict", format!("`{given}` is not a valid verdict: approve or deny")))
        }
    }
}

/// Parses an access request state filter. Returns `None` if it is unspecified.
pub fn wanted_state(given: i32) -> Result<Option<v1::access_request::State>, FieldError> {
    use v1::access_request::State;
    match State::try_from(given) {
        Ok(State::Unspecified) => Ok(None),
        Ok(state) => Ok(Some(state)),
        Err(_) => Err(FieldError::new("state", format!("`{given}` is not a valid state: see `AccessRequest`"))),
    }
}

/// Parses a separation-of-duties rule into its ID, its roles, the maximum number of them that one subject may hold, and
/// its kind.
pub fn separation(
    given: Option<&v1::Separation>,
) -> Result<(SeparationId, BTreeSet<RoleId>, u32, SeparationKind), FieldError> {
    let Some(given) = given else { return Err(FieldError::new("separation", "the field is required")) };
    let parsed = || {
        let kind = match given.kind() {
            v1::separation::Kind::Static => SeparationKind::Static,
            v1::separation::Kind::Dynamic => SeparationKind::Dynamic,
            v1::separation::Kind::Unspecified => {
                return Err(FieldError::new("kind", "the field is required: give KIND_STATIC or KIND_DYNAMIC"));
            }
        };
        Ok((field("id", &given.id)?, fields("roles", &given.roles)?, given.max.max(1), kind))
    };
    parsed().map_err(|error: FieldError| error.within("separation"))
}

/// Converts an external subject to its message.
pub fn wire_external(external: &External) -> v1::ExternalSubject {
    v1::ExternalSubject {
        subject: external.subject.to_string(),
        sponsor: external.sponsor.to_string(),
        until: Some(wire_timestamp(external.until)),
        reason: external.reason.as_ref().map_or_default(ToString::to_string),
        registered_by: Some(wire_actor(&external.registered_by)),
        registered_at: Some(wire_timestamp(external.registered_at)),
        created_revision: external.created.0,
        modified_revision: external.modified.0,
    }
}

/// Converts a separation-of-duties rule to its message.
pub fn wire_separation(separation: &Separation) -> v1::Separation {
    let kind = match separation.kind {
        SeparationKind::Static => v1::separation::Kind::Static,
        SeparationKind::Dynamic => v1::separation::Kind::Dynamic,
    };
    v1::Separation {
        id: separation.id.to_string(),
        roles: separation.roles.iter().map(ToString::to_string).collect(),
        max: separation.most,
        kind: kind.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_stays_within_the_range_of_protobuf() {
        assert_eq!(wire_duration(1_500), prost_types::Duration { seconds: 1, nanos: 500_000_000 });
        assert_eq!(wire_duration(u64::MAX).seconds, DURATION_S_MAX);
    }
}
