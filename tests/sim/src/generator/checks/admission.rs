//! Compares the admission of callers with the model: their credentials, their locks and their rights.

use anyhow::{Result, ensure};
use tonic::Code;

use super::{Answered, Applied};
use crate::generator::call::{Call, text};
use crate::generator::idp;
use crate::generator::model::{Decision, Moment, SYSTEM};

/// Which built-in role may call which method.
const RIGHTS: &str = include_str!("../../../../rights.txt");
/// The rights of the built-in roles other than `admin`.
const ROLES: [(&str, &[&str]); 5] = [
    ("granter", &["check", "read", "grant", "revoke"]),
    ("reviewer", &["check", "read", "review"]),
    ("auditor", &["check", "read", "audit"]),
    ("reader", &["check", "read"]),
    ("escalate", &["escalate"]),
];
/// The rights that the generator's roles can give, with one that only `admin` has first.
const GIVEN: [&str; 9] =
    ["administer", "impersonate", "check", "read", "grant", "revoke", "review", "audit", "escalate"];
/// The methods that any caller may use for its own objects, although the table lists them as needing rights.
const FOR_OWN: [&str; 2] = ["GetGrant", "ListGrants"];

pub(super) fn admits_rightly(answered: &Answered<'_>) -> Result<()> {
    let call = answered.call;
    if was_admitted(answered) {
        ensure!(answered.ever(&|moment| call.caller.is_valid(moment)), "the credential was invalid");
        ensure!(answered.ever(&|moment| may_call(moment, call)), "the caller was locked out, or lacked the rights");
    }
    Ok(())
}

pub(super) fn locked_key_is_refused(answered: &Answered<'_>) -> Result<()> {
    let Some(key) = answered.call.caller.key_name() else { return Ok(()) };
    if !was_admitted(answered) {
        return Ok(());
    }
    ensure!(answered.ever(&|moment| moment.is_locked(SYSTEM, &key, "") == Decision::Deny), "{key} is locked");
    Ok(())
}

fn was_admitted(Answered { call, reply, .. }: &Answered<'_>) -> bool {
    let has_result = !reply.messages.is_empty() && reply.message().get("error_reason").is_none();
    reply.error.is_none() && has_result && call.method.name() != "Init"
}

pub(super) fn refuses_rightly(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    if reply.code() == Code::Unauthenticated || reply.reason() == "TOO_MANY_FAILURES" {
        let may_refuse =
            |moment: Moment<'_>| !call.caller.is_valid(moment) || moment.is_blocked(&call.caller.names(), SYSTEM);
        ensure!(answered.ever(&may_refuse), "the credential was valid");
    }
    let is_plain_check = call.method.name() == "Check" && call.request.get("contextual_tuples").is_none();
    if reply.reason() == "PERMISSION_DENIED" && is_plain_check && call.on_behalf_of.is_none() {
        let is_deactivated = |moment: Moment<'_>| {
            moment
                .facts
                .tenants
                .get(&call.tenant)
                .is_some_and(|tenant| call.caller.names().iter().any(|name| tenant.has_left(name, moment.now)))
        };
        let may_refuse = |moment: Moment<'_>| {
            !holds(moment, call, "check", &call.tenant) || is_deactivated(moment) || !call.caller.is_valid(moment)
        };
        ensure!(answered.ever(&may_refuse), "the caller had the right");
    }
    Ok(())
}

pub(super) fn holds_at_commit(applied: &Applied<'_>) -> Result<()> {
    if let Some(call) = applied.call
        && applied.has_effects()
    {
        ensure!(call.caller.is_valid(applied.facts_before()), "the credential was invalid");
        // A lock that has expired but is still stored blocks nobody.
        let is_admitted =
            may_call(applied.facts_before(), call) || may_call(applied.before.at(applied.change.at.0), call);
        // A call about a tenant may have further commits in `system`, which depend on the rights over that.
        let is_in_system =
            applied.change.tenant.as_str() == SYSTEM && holds(applied.facts_before(), call, "administer", SYSTEM);
        ensure!(is_admitted || is_in_system, "the caller was locked out, or lacked the rights");
    }
    Ok(())
}

pub(super) fn holds(moment: Moment<'_>, call: &Call, right: &str, tenant: &str) -> bool {
    !moment.is_blocked(call.caller.key_name().as_slice(), tenant)
        && call.caller.covers(moment.facts, right)
        && moment.has_right(call.subjects(), right, tenant)
}

/// Returns whether the caller has any right over a tenant.
pub(super) fn holds_any(moment: Moment<'_>, subjects: &[String], tenant: &str) -> bool {
    GIVEN.iter().any(|right| moment.has_right(subjects, right, tenant))
}

/// Returns `false` if the caller is locked out, or has no more rights than a built-in role that may not call the method.
fn may_call(moment: Moment<'_>, call: &Call) -> bool {
    let mut involved = call.caller.names().into_iter().chain(call.on_behalf_of.clone());
    if involved.any(|subject| moment.is_locked(SYSTEM, &subject, "") == Decision::Allow) {
        return false;
    }
    if call.method.name() == "ListTargetGrants" && call.request.get("grant_id").is_some() {
        return true;
    }
    // A tenant's administrators manage the rights over it in `system`, by rules of their own.
    if (call.method.has_tenant && call.tenant == SYSTEM) || FOR_OWN.contains(&call.method.name()) {
        return true;
    }
    let tenant = if ["GetTenant", "ExportTenant"].contains(&call.method.name()) {
        text(&call.request["id"])
    } else {
        &call.tenant
    };
    if call.on_behalf_of.is_some()
        && call.method.has_tenant
        && call.method.name() != "WhoAmI"
        && !moment.has_right(&call.caller.subjects, "impersonate", tenant)
    {
        return false;
    }
    if call.method.is_http {
        return holds(moment, call, if call.method.name() == idp::PUSH_EVENT { "signal" } else { "provision" }, tenant);
    }
    if holds(moment, call, GIVEN[0], tenant) {
        return true;
    }
    let held: Vec<&str> = GIVEN.into_iter().filter(|right| holds(moment, call, right, tenant)).collect();
    let row =
        RIGHTS.lines().find_map(|line| line.strip_prefix(&call.method.path)?.strip_prefix(' ')).unwrap_or_default();
    !ROLES
        .iter()
        .any(|(role, rights)| held.iter().all(|right| rights.contains(right)) && row.contains(&format!("{role}:---")))
}
