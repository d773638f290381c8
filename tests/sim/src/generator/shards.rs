//! What a history with shards adds: which shard may have answered a call, and the rules of the copies of `system`.
//!
//! Each shard has its own ledger, with its own copy of `system`, and the other rules judge a call by the ledger of its shard.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::shard::moves::Put;
use portcullis_machine::{Change, Command, Effect};
use portcullis_model::{AccessRequest, ConsistencyToken, GroupId};
use portcullis_node::ROOT_GROUP;

use super::call::{Call, Failure, Reply, text};
use super::ledger::{Ledger, State};
use super::model::{BLOCK_PREFIX, SYSTEM};

/// A revision of each shard.
pub(super) type Revisions = BTreeMap<GroupId, u64>;

/// The ledger of each shard that has existed.
pub(super) type Ledgers = BTreeMap<GroupId, Ledger>;

/// Returns the shard that a reply names in its token.
pub(super) fn named_by(reply: &Reply) -> Option<GroupId> {
    let last = reply.messages.last()?;
    let token = last["position"]["token"].as_str().or(last["evaluation"]["position"]["token"].as_str())?;
    Some(token.parse::<ConsistencyToken>().ok()?.group)
}

/// Returns the shards that may have answered a call, which lasted from the revisions `first` to `last`.
pub(super) fn candidates(
    ledgers: &Ledgers,
    call: &Call,
    reply: &Reply,
    first: &Revisions,
    last: &Revisions,
) -> Vec<GroupId> {
    if let Some(group) = named_by(reply) {
        return vec![group];
    }
    if ["Shards", "Audit"].contains(&call.method.service()) {
        return last.keys().copied().collect();
    }
    // A node outside the root answers this from a copy of `system`.
    if call.method.name() == "GetCurrentApiKey" {
        let states = ledgers[&ROOT_GROUP].between(first[&ROOT_GROUP], last[&ROOT_GROUP]);
        let is_live = |group: &&GroupId| states.iter().any(|(_, state)| state.shards.contains(*group));
        return last.keys().filter(is_live).copied().chain([ROOT_GROUP]).collect();
    }
    // The root answers `CreateTenant`, even if a shard has a tenant of that name.
    let name = call.method.name();
    let is_by_id = call.method.service() == "Tenants" && name != "CreateTenant" && !name.contains("Configuration");
    let tenant = if is_by_id { text(&call.request["id"]) } else { &call.tenant };
    let tenant = call.request["store_id"].as_str().unwrap_or(tenant);
    let in_root = ledgers[&ROOT_GROUP].between(first[&ROOT_GROUP], last[&ROOT_GROUP]);
    let mut found = Vec::new();
    for (group, last) in last.iter().filter(|(group, _)| **group != ROOT_GROUP && tenant != SYSTEM) {
        let states = ledgers[group].between(first.get(group).copied().unwrap_or_default(), *last);
        let owning = states.iter().filter(|(_, state)| state.facts.tenants.contains_key(tenant)).count();
        if owning == states.len() {
            return vec![*group];
        }
        // A shard gets a tenant's calls before it has created the tenant, and until the root has released the name.
        if owning > 0 || in_root.iter().any(|(_, state)| state.placements.get(tenant) == Some(group)) {
            found.push(*group);
        }
    }
    found.push(ROOT_GROUP);
    found
}

/// Checks that a call which lasted from the revisions `first` to `last` is not told that its tenant is missing while that only moves.
/// Each shard alone lacks the tenant for a part of the move, so no shard's ledger can tell.
pub(super) fn finds_moving_tenant(
    ledgers: &Ledgers,
    call: &Call,
    reply: &Reply,
    first: &Revisions,
    last: &Revisions,
) -> Result<()> {
    let tenant = call.tenant.as_str();
    let is_missing = |it: &Failure| it.reason == "TENANT_NOT_FOUND" && it.message.contains(&format!("`{tenant}`"));
    let has_field = |names: &[&str]| names.iter().any(|name| call.request.to_string().contains(&format!("\"{name}")));
    if !reply.error.as_ref().is_some_and(is_missing)
        || !["Authorization", "ContextualAuthorization", "Lookups", "Watch"].contains(&call.method.service())
        || call.method.name() == "LookupPastSubjects"
        || has_field(&["at_exact", "at_least_as_fresh", "minimize_latency"])
    {
        return Ok(());
    }
    let at = |revisions: &Revisions, group| revisions.get(group).copied().unwrap_or_default();
    let (mut owners, mut holders) = (0, 0);
    for (group, ledger) in ledgers {
        let start = &ledger.between(at(first, group), at(first, group))[0].1;
        owners += usize::from(start.facts.tenants.contains_key(tenant));
        holders += usize::from(start.held.contains_key(tenant));
        // A position may belong to an earlier tenant of the same name.
        let from = if has_field(&["since", "page_token"]) { 0 } else { at(first, group) };
        let is_deleted = ledger.between(from, at(last, group)).windows(2).any(|pair| {
            let (before, after) = (&pair[0].1, &pair[1].1);
            before.facts.tenants.contains_key(tenant)
                && !after.facts.tenants.contains_key(tenant)
                && !after.held.contains_key(tenant)
        });
        if is_deleted {
            return Ok(());
        }
    }
    // Between the cutover and the takeover, both shards hold the tenant and neither owns it.
    ensure!(owners == 0 && holders < 2, "tenant `{tenant}` existed throughout");
    Ok(())
}

/// Checks that a copy has what the root had at its position. A shard ends what is due by itself, and has blocks.
pub(super) fn copy_matches(root: &Ledger, copy: &State) -> Result<()> {
    let Some(position) = copy.progress.map(|progress| progress.position.0).filter(|position| *position > 0) else {
        return Ok(());
    };
    let original = &root.between(position, position)[0].1;
    let (has, needs) = (rows(copy), rows(original));
    let extra: Vec<_> = has.difference(&needs).filter(|row| !row.starts_with("not before")).collect();
    let missing: Vec<_> = needs.difference(&has).filter(|row| !row.contains("end: Some")).collect();
    ensure!(extra.is_empty() && missing.is_empty(), "at {position}, it also has {extra:?}, and lacks {missing:?}");
    Ok(())
}

/// Checks that a takeover gives the destination what the source had at its fence.
pub(super) fn arrives_whole(ledgers: &Ledgers, change: &Change, after: &State) -> Result<()> {
    let Command::Shard(step) = &change.command else { return Ok(()) };
    let (ShardCommand::TakeOver(take_over), Some(Effect::Move { put: Put::Transit(transit), .. })) =
        (&**step, change.effects.first())
    else {
        return Ok(());
    };
    let (tenant, last) = (change.tenant.as_str(), take_over.fence.revision.0 - 1);
    let describe = |state: &State| {
        let (facts, records) =
            (super::model::Tenant { created: 0, ..(*state.tenant(tenant)).clone() }, state.records(tenant));
        let is_current = |request: &AccessRequest| {
            records.entitlements.get(request.entitlement.as_str()).map(|it| it.modified == request.entitlement_version)
        };
        let requests: Vec<_> = records.requests.values().map(|it| (&it.record.state, is_current(&it.record))).collect();
        format!("{facts:?} {requests:?} {:?} {:?} {:?}", records.terms, records.reviews, records.reviewed)
    };
    let source = &ledgers[&transit.tenant_move.from].between(last, last)[0].1;
    let (fenced, arrived) = (describe(source), describe(after));
    let is_same = fenced == arrived || (source.erasures > 0 && is_erased_form(&arrived, &fenced));
    ensure!(is_same, "it was {fenced}, and is {arrived}");
    Ok(())
}

/// Returns whether a description differs from another only as an erasure makes it, which the ledger does not follow: it has
/// pseudonyms in place of names, and lacks reasons.
fn is_erased_form(erased: &str, original: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        let mut parts = text.split("reason: Some(`");
        let mut text = parts.next().unwrap_or_default().to_owned();
        text.extend(parts.flat_map(|part| ["reason: None", part.split_once("`)").map_or(part, |(_, rest)| rest)]));
        text.split(['`', '"', ':']).map(str::to_owned).collect()
    };
    let (erased, original) = (words(erased), words(original));
    erased.len() == original.len() && erased.iter().zip(&original).all(|(new, old)| new == old || new.starts_with('~'))
}

/// Checks that a change of `system` has reached every serving shard by the time its call returns.
pub(super) fn is_in_force_everywhere(ledgers: &Ledgers, call: &Call, written: u64, last: &Revisions) -> Result<()> {
    let states = ledgers[&ROOT_GROUP].between(written.saturating_sub(1), written);
    let [(_, before), (_, after)] = states else { return Ok(()) };
    // The end of rights over a tenant of the root leaves no access in another shard.
    let is_local = |row: &String| {
        call.method.path.contains("/OffboardSubject") && row.contains(&format!("\"tenant:{}\"", call.tenant))
    };
    let live = &ledgers[&ROOT_GROUP].latest().shards;
    if live.is_empty() || rows(before).symmetric_difference(&rows(after)).all(is_local) {
        return Ok(());
    }
    for (group, last) in last.iter().filter(|(group, _)| live.contains(group)) {
        let progress = ledgers[group].between(*last, *last)[0].1.progress.filter(|progress| progress.is_serving);
        ensure!(progress.is_none_or(|it| it.position.0 >= written), "shard {group} lacks revision {written}");
    }
    Ok(())
}

/// Returns the facts of `system` that authorize callers, as text.
fn rows(state: &State) -> BTreeSet<String> {
    let system = state.tenant(SYSTEM);
    let roles = system.roles.iter().map(|role| format!("{role:?}"));
    let grants = system.grants.iter().map(|grant| format!("{grant:?}"));
    let locks = system.locks.iter().filter(|(id, _)| !id.starts_with(BLOCK_PREFIX));
    let locks = locks.map(|(id, lock)| format!("lock {id} on {}, end: {:?}", lock.target, lock.end));
    let relationships = system.relationships.keys().map(ToString::to_string);
    let deactivated = system.deactivated.iter().map(|subject| format!("deactivated {subject}"));
    let not_before = state.facts.not_before.iter().map(|time| format!("not before {time:?}"));
    let contracts = system.contracts.iter().map(|(subject, end)| format!("contract of {subject} until {end}"));
    roles
        .chain(grants)
        .chain(locks)
        .chain(relationships)
        .chain(deactivated)
        .chain(contracts)
        .chain(not_before)
        .collect()
}
