//! The rules of writes: they do what they say, once, and a removal always can.

use anyhow::{Result, ensure};
use portcullis_machine::command::Scope;
use portcullis_machine::{Command, Effect};
use portcullis_model::limit;
use portcullis_storage::state::{describe_command, described_command};
use serde_json::Value;
use tonic::Code;

use super::{Answered, Applied};
use crate::generator::call::{Call, list, text};
use crate::generator::ledger::State;
use crate::generator::model::SYSTEM;
use crate::generator::values::{RESOURCES, USERS};

const INVARIANT_BROKEN: &str = "INVARIANT_BROKEN";
/// How the names of the methods that only remove something begin. A new fencing token ends the earlier one.
const REMOVALS: [&str; 11] = [
    "AcquireFencingToken",
    "Revoke",
    "Delete",
    "Relinquish",
    "Withdraw",
    "Cancel",
    "Offboard",
    "Deactivate",
    "CreateLock",
    "SetNotBefore",
    "Consume",
];
/// The errors by which a call exceeds a limit of its own, or its caller has failed to authenticate too often.
const OWN_LIMITS: [&str; 3] =
    ["FILTER_TOO_WIDE", "ERROR_REASON_TOO_MANY_RELATIONSHIPS_FOR_TRANSACTIONAL_DELETE", "TOO_MANY_FAILURES"];

pub(super) fn is_not_internal(answered: &Answered<'_>) -> Result<()> {
    let reply = answered.reply;
    let is_internal = matches!(reply.code(), Code::Internal | Code::Unknown | Code::DataLoss);
    ensure!(!is_internal && reply.reason() != INVARIANT_BROKEN, "{reply}");
    Ok(())
}

/// An effect that a command did not declare is such an invariant.
pub(super) fn keeps_invariants(applied: &Applied<'_>) -> Result<()> {
    let refusal = applied.change.result.as_ref().err();
    ensure!(refusal.is_none_or(|refusal| refusal.reason() != INVARIANT_BROKEN), "{refusal:?}");
    Ok(())
}

pub(super) fn dry_run_is_dry(applied: &Applied<'_>) -> Result<()> {
    ensure!(!(applied.call.is_some_and(is_dry_run) && applied.has_effects()), "it has effects");
    Ok(())
}

pub(super) fn fencing_writes_only_its_role(applied: &Applied<'_>) -> Result<()> {
    let Some(call) = applied.call.filter(|call| call.method.name() == "AcquireFencingToken") else { return Ok(()) };
    for effect in &applied.change.effects {
        if let Effect::PutRole { role, .. } = effect {
            let is_named = role.id.as_str().strip_prefix("portcullis.fence/") == Some(text(&call.request["name"]));
            ensure!(is_named && role.permissions.is_empty() && role.inherits.is_empty(), "it wrote {role:?}");
        }
    }
    Ok(())
}

/// The model's facts come from the effects, so this ties them to the requests.
pub(super) fn does_what_it_says(answered: &Answered<'_>) -> Result<()> {
    let is_shown = answered.leaves(&|state| is_done(answered.call, answered.reply.message(), state));
    ensure!(is_shown, "the state at its revision does not show it");
    Ok(())
}

fn is_done(call: &Call, response: &Value, state: &State) -> bool {
    let (request, tenant) = (&call.request, state.tenant(&call.tenant));
    let (id, subject) = (text(&request["id"]), text(&request["subject"]));
    match call.method.name() {
        "CreateGrant" => tenant.grants.get(text(&response["grant"]["id"])).is_some_and(|grant| {
            request["subject"] == grant.subject && request["role"] == grant.role && request["scope"] == grant.scope
        }),
        "RevokeGrants" => list(&request["ids"]).iter().all(|id| !tenant.grants.contains_key(text(id))),
        "RelinquishGrant" => !tenant.grants.contains_key(id),
        "RevokeGrantsByFilter" => !tenant.grants.values().any(|grant| {
            let fields = [("subject", &grant.subject), ("role", &grant.role), ("scope", &grant.scope)];
            let mut filter = request["filter"].as_object().into_iter().flatten().filter(|(_, wanted)| *wanted != "");
            filter.all(|(name, wanted)| fields.iter().any(|(field, value)| field == name && wanted == *value))
        }),
        "RevokeApiKey" => {
            let secret = request["secret"].as_u64().filter(|secret| *secret > 0).map(|secret| secret.to_string());
            let prefix = format!("api_key.{id}.{}", secret.unwrap_or_default());
            !state
                .tenant(SYSTEM)
                .grants
                .iter()
                .any(|(id, grant)| id.starts_with(&prefix) && grant.subject.starts_with("api_key:"))
        }
        "WriteRelationships" if !call.method.is_authzed => list(&request["updates"]).iter().all(|update| {
            let whole = text(&update["relationship"]);
            let bare = whole.split('[').next().unwrap_or_default();
            let times = list(&request["updates"]).iter().filter(|other| text(&other["relationship"]).starts_with(bare));
            tenant.relationships.contains_key(bare) == (update["operation"] != "OPERATION_DELETE")
                || whole.contains("[expiration")
                || times.count() > 1
        }),
        "ReplaceSubjects" => {
            let prefix = format!("{}#{}@", text(&request["resource"]), text(&request["relation"]));
            let given: Vec<&str> = list(&request["subjects"]).iter().map(text).collect();
            let bare = |subject: &str| subject.split('[').next().unwrap_or_default().to_owned();
            let mut stored = tenant.relationships.keys().filter_map(|relationship| relationship.strip_prefix(&prefix));
            let is_stored =
                |subject: &&str| tenant.relationships.contains_key(format!("{prefix}{}", bare(subject)).as_str());
            stored.all(|subject| given.iter().any(|given| bare(given) == subject))
                && given.iter().all(|subject| is_stored(subject) || subject.contains("[expiration"))
        }
        "DeleteObject" => {
            let names = |text: &str| text.split(['#', '@']).any(|part| request["object"] == part);
            !tenant.relationships.keys().any(|relationship| names(relationship))
                && !tenant.grants.values().any(|grant| names(&grant.subject) || names(&grant.scope))
        }
        "CreateLock" => {
            tenant.locks.get(text(&response["lock"]["id"])).is_some_and(|lock| request["target"] == lock.target)
        }
        "DeleteLock" => !tenant.locks.contains_key(id),
        "DeactivateSubject" | "OffboardSubject" => tenant.deactivated.contains(subject),
        "ReactivateSubject" => !tenant.deactivated.contains(subject),
        "SetNotBefore" => state.facts.not_before.contains_key(subject),
        "AcquireFencingToken" => tenant.roles.contains_key(text(&response["precondition"]["role"])),
        "DeleteRole" => !tenant.roles.contains_key(id),
        "WriteSchema" => tenant.schema.as_deref() == Some(text(&request["schema"])),
        "DeleteTenant" => !state.facts.tenants.contains_key(id),
        _ => true,
    }
}

pub(super) fn retry_repeats(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, earlier: Some(earlier), .. } = answered else { return Ok(()) };
    if earlier.error.is_some() || is_dry_run(call) {
        return Ok(());
    }
    let Some(written) = earlier.revision() else {
        return Ok(());
    };
    // A secret is returned only once, and the commits of these calls depend on what remains to be done.
    let output = call.method.descriptor.output();
    let is_repeatable =
        !["key", "secret", "next_cursor", "more"].iter().any(|field| output.get_field_by_name(field).is_some())
            && call.method.name() != "RotateSigningKey";
    let is_admitted = !matches!(reply.code(), Code::Unauthenticated | Code::PermissionDenied)
        && reply.reason() != "TOO_MANY_FAILURES";
    // Idempotency records are deleted with their tenant, and by an erasure of a subject that they name.
    let tenants = answered
        .ledger
        .between(written, answered.revisions.1)
        .iter()
        .map(|(_, state)| (state.tenant(&call.tenant).created, state.erasures));
    let is_kept = tenants.collect::<std::collections::BTreeSet<_>>().len() == 1;
    let is_throttled = reply.error.as_ref().is_some_and(|error| error.quota.contains("per"));
    if is_repeatable && is_admitted && is_kept && !is_throttled && !reply.is_unavailable() {
        ensure!(
            reply.revision() == Some(written),
            "the first call wrote revision {written}, and its retry got {reply}"
        );
    }
    Ok(())
}

pub(super) fn removal_is_not_limited(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    let is_limited = reply.code() == Code::ResourceExhausted && !OWN_LIMITS.contains(&reply.reason());
    let is_long =
        call.request.as_object().into_iter().flatten().any(|(_, field)| list(field).len() > limit::UPDATES_MAX);
    ensure!(!(is_limited && !is_long && only_removes(call)), "{reply}");
    Ok(())
}

/// `undo` depends on it, and stops at a record that it cannot read.
pub(super) fn description_is_readable(applied: &Applied<'_>) -> Result<()> {
    let command = &applied.change.command;
    if command.declaration().scope == Scope::Tenant && !matches!(command, Command::ImportRecords(_)) {
        let described = describe_command(command);
        ensure!(describe_command(&described_command(&described)?) == described, "{described} is read differently");
    }
    Ok(())
}

/// A new schema may redefine a locked permission, so it is judged only by the resources that stay locked.
pub(super) fn side_effect_lifts_no_lock(applied: &Applied<'_>) -> Result<()> {
    let Applied { change, before, after, .. } = applied;
    let (removed, users) = match &change.command {
        Command::OffboardSubject(command) => (command.subject.to_string(), &USERS[..]),
        Command::OffboardKeepingLinks(command) => (command.offboarding.subject.to_string(), &USERS[..]),
        Command::DeleteObject(command) => (command.object.to_string(), &USERS[..]),
        Command::WriteSchema(_) | Command::WriteModel(_) | Command::ApplyConfiguration(_) => (String::new(), &[][..]),
        _ => return Ok(()),
    };
    let parties = users.iter().map(|user| (*user, "")).chain(RESOURCES.map(|resource| ("", resource)));
    for (subject, resource) in parties.filter(|(subject, resource)| [*subject, *resource].concat() != removed) {
        let [was, is] =
            [before, after].map(|state| state.at(change.at.0).is_locked(change.tenant.as_str(), subject, resource));
        ensure!(is >= was, "{subject}{resource} is no longer locked");
    }
    Ok(())
}

pub(super) fn only_removes(call: &Call) -> bool {
    let request = &call.request;
    match call.method.name() {
        "WriteRelationships" => {
            list(&request["updates"]).iter().all(|update| update["operation"] == "OPERATION_DELETE")
        }
        "ReplaceSubjects" => list(&request["subjects"]).is_empty(),
        "Write" => request.get("writes").is_none(),
        "EditRole" => {
            ["update_mask", "add_permissions", "add_inherits"].iter().all(|field| request.get(field).is_none())
        }
        "ReviewAccessRequest" => request["verdict"] == "VERDICT_DENY",
        "DecideAccessReview" => request["decision"] == "FATE_REVOKE",
        name => REMOVALS.iter().any(|verb| name.starts_with(verb)),
    }
}

pub(super) fn is_dry_run(call: &Call) -> bool {
    call.request["dry_run"] == true || call.request["validate_only"] == true
}
