//! Warnings about an entitlement that was written.

use portcullis_model::{Justification, NarrowingPolicy, Policy, TenantId};
use portcullis_node::Source;
use portcullis_wire::v1;

use super::reviewers::{self, Reviewers};
use crate::Error;
use crate::call::CallContext;

/// Warns about an entitlement that has approvers and is not strict.
pub(super) fn not_strict(entitlement: &v1::Entitlement) -> Option<String> {
    (!entitlement.steps.is_empty() && entitlement.strict != Some(true)).then(|| {
        let id = &entitlement.id;
        format!(
            "entitlement `{id}` has approvers but is not strict, so renewals are not reviewed, approvals are not revalidated and \
             grants outlast eligibility: run `entitlement edit {id} --strict`"
        )
    })
}

/// Names the settings that `old` has and `new` lacks.
pub(super) fn dropped(old: &Policy, new: &Policy) -> Option<String> {
    let kept = settings(new);
    let mut dropped = settings(old);
    dropped.retain(|(flag, value)| {
        let is_repeatable = ["who", "approve"].contains(flag);
        !kept.iter().any(|(other, other_value)| other == flag && (!is_repeatable || other_value == value))
    });
    let quoted = |(flag, value): &(&str, String)| {
        if value.is_empty() { format!("--{flag}") } else { format!("--{flag} '{value}'") }
    };
    let dropped: Vec<String> = dropped.iter().map(quoted).collect();
    (!dropped.is_empty()).then(|| {
        format!(
            "the update dropped {}: name only the fields to change in `update_mask` to keep other settings",
            dropped.join(" ")
        )
    })
}

/// Returns the flags that would create a policy, without those that have their default value.
fn settings(policy: &Policy) -> Vec<(&'static str, String)> {
    const MINUTE_MS: u64 = 60_000;
    let time = |ms: u64| humantime::format_duration(std::time::Duration::from_millis(ms)).to_string();
    let unless = |ms: u64, default_ms: u64| (ms != default_ms).then(|| time(ms));
    let span = policy.duration;
    let justification = if policy.emergency { Justification::Text } else { Justification::None };
    let single = [
        ("min", unless(span.least_ms, span.usual_ms.min(MINUTE_MS))),
        ("default", unless(span.usual_ms, span.most_ms.min(15 * MINUTE_MS))),
        ("max", unless(span.most_ms, 60 * MINUTE_MS)),
        ("max-total", unless(policy.total_ms, span.most_ms)),
        ("emergency", policy.emergency.then(String::new)),
        ("auto-approve-if", policy.approve_if.clone()),
        ("deny-if", policy.deny_if.clone()),
        ("require", policy.require.clone()),
        ("justification", (policy.justification != justification).then(|| policy.justification.to_string())),
        ("request-ttl", unless(policy.request_ttl_ms, 24 * 60 * MINUTE_MS)),
        ("max-holders", policy.holders_max.map(|count| count.to_string())),
        ("cool-down", unless(policy.cool_down_ms, 0)),
        ("max-uses", policy.uses_max.map(|count| count.to_string())),
        ("keep-alive", policy.keep_alive_ms.map(time)),
        ("schedule", policy.schedule.as_ref().map(ToString::to_string)),
        (
            "on-narrow",
            match policy.narrowed {
                NarrowingPolicy::Keep => None,
                NarrowingPolicy::Clamp => Some("clamp".to_owned()),
                NarrowingPolicy::Revoke => Some("revoke".to_owned()),
            },
        ),
    ];
    let who = policy.who.iter().map(|who| ("who", who.to_string()));
    let steps = policy.steps.iter().map(|step| ("approve", step.to_string()));
    who.chain(steps).chain(single.into_iter().filter_map(|(flag, value)| Some((flag, value?)))).collect()
}

/// Warns about each approval rule that has fewer subjects who can review than it needs approvals.
pub(super) async fn unreachable_rules(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    policy: &Policy,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let is_proven = call.admission.is_proven();
    for step in &policy.steps {
        for rule in &step.alternatives {
            let Reviewers { able, has_more, .. } =
                reviewers::find(call, source, tenant, &rule.reviewers, rule.approvals as usize, is_proven).await?;
            if has_more || able.failure.is_some() {
                continue;
            }
            let able = able.found.len();
            let remedy = if is_proven {
                format!("add reviewers, and grant them the role `reviewer` on `tenant:{tenant}` in tenant `system`")
            } else {
                "add reviewers".to_owned()
            };
            warnings.push(format!(
                "the approval rule `{rule}` cannot be met, because {able} of its approvers can review: {remedy}"
            ));
        }
    }
    Ok(warnings)
}
