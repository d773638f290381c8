//! The rules of callers and tenants: suspension, quotas, reserved ids, and tenants that reuse a name.

use anyhow::{Result, ensure};
use portcullis_machine::elevation::Put;
use portcullis_machine::{Effect, shard};

use super::admission::{holds, holds_any};
use super::{Answered, Applied};
use crate::generator::call::{each_field, text};
use crate::generator::model::SYSTEM;

/// How the ids of the grants that are secrets of API keys begin.
const KEY_PREFIX: &str = "api_key.";
/// The methods that can add a grant.
const ADD_GRANTS: [&str; 6] = [
    "ApproveAccessRequest",
    "CreateGrant",
    "CreateAccessRequest",
    "CreateAccessRequestWithKeepAlive",
    "ReviewAccessRequest",
    "ImportTenant",
];

pub(super) fn quota_counts_additions(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    let name = call.method.name();
    let may_add = match reply.error.as_ref().map_or("", |error| &error.quota) {
        "grants" => ADD_GRANTS.contains(&name),
        "relationships" => {
            name.ends_with("Relationships") || ["ReplaceSubjects", "ImportTenant", "Write"].contains(&name)
        }
        _ => true,
    };
    ensure!(may_add, "{reply}");
    Ok(())
}

pub(super) fn trace_needs_read(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    let mut is_traced = false;
    each_field(reply.message(), &mut |name, _| is_traced |= name == "debug_trace");
    ensure!(!is_traced || answered.ever(&|moment| holds(moment, call, "read", &call.tenant)), "a trace without `read`");
    Ok(())
}

pub(super) fn hides_predecessor(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, ledger, revisions, .. } = answered;
    if call.tenant == SYSTEM || call.method.is_write || call.method.service() == "Audit" {
        return Ok(());
    }
    let state = &ledger.between(revisions.0, revisions.0)[0].1;
    let (created, has_moved) = (state.tenant(&call.tenant).created, state.records(&call.tenant).has_moved);
    // A node that is asked for an old state may not know of the successor yet.
    let is_stale =
        ["minimize_latency", "at_least_as_fresh"].iter().any(|mode| call.request["consistency"].get(mode).is_some());
    if is_stale {
        return Ok(());
    }
    for message in &reply.messages {
        let mut shown = Vec::from_iter(message.get("changes").and_then(|_| message["position"]["revision"].as_u64()));
        each_field(message, &mut |name, value| {
            if name == "created_revision" && !has_moved {
                shown.extend(value.as_u64());
            }
        });
        if text(&message["decision"]) == "DECISION_ALLOW" && call.request["consistency"].get("at_exact").is_some() {
            shown.extend(message["evaluation"]["position"]["revision"].as_u64());
        }
        let oldest = shown.into_iter().min().unwrap_or(created);
        ensure!(oldest >= created, "it shows revision {oldest}, and the tenant was created at {created}");
    }
    Ok(())
}

pub(super) fn suspended_caller_is_inert(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, call: Some(call), .. } = applied else { return Ok(()) };
    let (tenant, who) = (before.tenant(change.tenant.as_str()), &call.subjects()[0]);
    let is_suspended = |name: &String| {
        tenant.deactivated.contains(name) || tenant.locks.values().any(|it| it.target == *name && it.end.is_none())
    };
    if !call.caller.key_name().iter().chain([who]).any(is_suspended)
        || holds_any(applied.facts_before(), call.subjects(), SYSTEM)
    {
        return Ok(());
    }
    for effect in &change.effects {
        let affected = match effect {
            Effect::PutGrant { grant, .. } => grant.subject.to_string(),
            Effect::Elevation { put: Put::Request(request), .. } => request.beneficiary.to_string(),
            Effect::PutLock { lock, .. } => lock.target.to_string(),
            Effect::PutRelationship { relationship, .. } | Effect::DeleteRelationship { relationship, .. } => {
                relationship.to_string()
            }
            _ => continue,
        };
        ensure!(affected == *who, "{who} is suspended, and changed what concerns {affected}");
    }
    Ok(())
}

pub(super) fn keys_stay_revoked(applied: &Applied<'_>) -> Result<()> {
    let (before, after) = (applied.before.tenant(SYSTEM), applied.after.tenant(SYSTEM));
    for (id, grant) in
        after.grants.iter().filter(|(id, _)| id.starts_with(KEY_PREFIX) && !before.grants.contains_key(*id))
    {
        ensure!(grant.subject.starts_with("api_key:"), "grant `{id}` is not an API key");
        let (key, secret) = id.rsplit_once('.').unwrap_or_default();
        let was_valid = before.grants.keys().any(|id| id.starts_with(key));
        ensure!(secret == "1" || was_valid, "`{key}` had no valid secret, and got a new one");
    }
    Ok(())
}

pub(super) fn predecessor_gives_no_rights(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, after, .. } = applied;
    // The rights over a shard's tenant end when the root releases its name.
    let is_move = change.effects.iter().any(|effect| matches!(effect, Effect::Shard(shard::Put::Move(_))));
    if after.progress.is_some() || is_move {
        return Ok(());
    }
    for effect in &change.effects {
        let (Effect::DropTenant(tenant) | Effect::Shard(shard::Put::NoPlacement(tenant))) = effect else { continue };
        let (scope, system, records) = (format!("tenant:{tenant}"), after.tenant(SYSTEM), after.records(SYSTEM));
        ensure!(!system.grants.values().any(|grant| grant.scope == scope), "a grant on {scope} remains");
        let parents = format!("{scope}#parent@");
        ensure!(!system.relationships.keys().any(|text| text.starts_with(&parents)), "a parent of {scope} remains");
        let is_on_it = |on: &portcullis_model::Object| on.to_string() == scope;
        ensure!(
            !records.entitlements.values().any(|it| is_on_it(&it.policy.scope)),
            "an entitlement to {scope} remains"
        );
        let mut pending = records.requests.values().filter(|it| it.record.is_open() && !it.record.awaits_judgement());
        ensure!(!pending.any(|it| is_on_it(&it.record.scope)), "a request for {scope} remains");
    }
    Ok(())
}
