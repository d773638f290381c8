//! Formats results, effects and state for scripts.

use portcullis_lease::{Configuration, Roster};
use portcullis_model::{
    Actor, Grant, GrantState, Lock, Quotas, Reason, Risk, Role, Tenant, TrustBundle, Verified, Window, WitnessedHead,
};

use super::{elevation, listed};
use crate::{Applied, Effect, Outcome, Refusal};

/// Formats a command's result. The written data appears in its effects and in the state.
pub(super) fn applied(applied: &Applied) -> String {
    let repeats = match applied.change.repeats {
        Some(repeats) => format!("repeats {repeats}, "),
        None => String::new(),
    };
    let decided_at = applied.change.repeats.unwrap_or(applied.change.revision);
    assert_eq!(applied.revision, decided_at, "INVARIANT: a repeated call has the revision of the first");
    let [replied, stored] =
        [&applied.result, &applied.change.result].map(|result| result.as_ref().map_err(Refusal::reason));
    assert_eq!(replied, stored, "INVARIANT: the record and the reply differ in diagnostic text only");
    match &applied.result {
        Ok(outcome) => format!("{repeats}{}", self::outcome(outcome)),
        // Schema diagnostics span several lines.
        Err(refusal) => {
            format!("{repeats}REFUSED {}: {}", refusal.reason(), refusal.to_string().replace('\n', super::INDENT))
        }
    }
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Tenant(_) | Outcome::Role(_) | Outcome::Entitlement(_) => "written".to_owned(),
        Outcome::ElevatedRole { dormant, .. } => format!("written, elevated only, {dormant} dormant"),
        Outcome::External { external, capped } => format!("external until {}, {capped} capped", external.until),
        Outcome::Grant(grant) => format!("{}{}", state(&grant.state), window(grant.window)),
        Outcome::Grants(ids) => listed(ids, ", "),
        Outcome::Leases(leases) => self::leases(leases),
        Outcome::Relationships { created, deleted } => format!("{created} created, {deleted} deleted"),
        Outcome::Request(request) => elevation::asked(request),
        Outcome::Lock(lock) => format!("locked{}", window(Window { start: None, end: lock.end })),
        Outcome::Deleted { deleted, more } => format!("{deleted} deleted{}", if *more { ", more match" } else { "" }),
        Outcome::AccessReview(review) => super::access_review::stands(review),
        Outcome::Deactivation(deactivation) => format!("deactivated at {}", deactivation.created),
        Outcome::Offboarded(ended) => offboarded(ended, &[]),
        Outcome::OffboardedKeeping { ended, kept } => offboarded(ended, kept),
        Outcome::DeletedObject { deleted, revoked } => format!("{deleted} deleted, {revoked} revoked"),
        Outcome::Imported { records, added } => format!("{added} added, {records} imported"),
        Outcome::Redelivered { events } => format!("{events} told again"),
    }
}

fn offboarded(ended: &crate::command::Offboarded, kept: &[portcullis_model::Relationship]) -> String {
    format!(
        "cancelled {}; approvals {}; revoked {}; deleted {}{}{}",
        listed(&ended.requests, " "),
        listed(&ended.approvals, " "),
        listed(&ended.grants, " "),
        listed(&ended.relationships, " "),
        if kept.is_empty() { String::new() } else { format!("; kept {}", listed(kept, " ")) },
        if ended.more { "; more remain" } else { "" }
    )
}

pub(super) fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Cluster(cluster) => format!("cluster {cluster}"),
        Effect::ActiveVersion(version) => format!("version {version}"),
        Effect::AdmitNode(node) => format!("admit node {node}"),
        Effect::RetireNode(node) => format!("retire node {node}"),
        Effect::PutTenant(tenant) => format!("put tenant {} {}", tenant.id, self::tenant(tenant)),
        Effect::DropTenant(tenant) => format!("drop tenant {tenant}"),
        Effect::PutRole { tenant, role } => format!("{tenant}: put role {} {}", role.id, self::role(role)),
        Effect::DeleteRole { tenant, role } => format!("{tenant}: delete role {role}"),
        Effect::PutGrant { tenant, grant } => format!("{tenant}: put grant {} {}", grant.id, self::grant(grant)),
        Effect::PutRelationship { tenant, relationship } => format!("{tenant}: put {relationship}"),
        Effect::DeleteRelationship { tenant, relationship } => format!("{tenant}: delete {relationship}"),
        Effect::PutTuple { tenant, tuple } => format!("{tenant}: put {tuple}"),
        Effect::PutSchema { tenant, schema } => format!("{tenant}: put schema of {}", schema.written),
        Effect::Import { tenant, progress } => format!("{tenant}: {} records imported", progress.imported),
        Effect::TokenGroups { tenant, authors } => format!("{tenant}: token groups of {} authors", authors.len()),
        Effect::PruneAudit { before } => format!("audit log pruned before {before}"),
        Effect::PruneChanges { upto, .. } => format!("changes pruned up to {upto}"),
        Effect::HistoryRetention { seconds } => format!("history for {seconds} s"),
        Effect::Shard(put) => put.text(),
        Effect::Move { tenant, put } => put.text(tenant),
        Effect::HistoryFloor(floor) => format!("history from {floor}"),
        Effect::EraseSubject { subject, rows, last } => {
            format!("erase {subject} in {} rows{}", rows.len(), if *last { ", the last" } else { "" })
        }
        Effect::Trust(trust) => format!("trust {}", self::trust(trust)),
        Effect::SigningKeys(keys) => format!("{} signing keys", keys.keys.len()),
        Effect::LeaderPreference(regions) => format!("leader preference {}", listed(regions, " ")),
        Effect::WitnessHead(head) => format!("witness {} with {} leaves", head.log, head.size),
        Effect::RightsReduced(revision) => format!("rights reduced at {revision}"),
        Effect::HoldingsReduced(tenant, revision) => format!("{tenant}: reduced at {revision}"),
        Effect::Leases(leases) => format!("leases {}", self::leases(leases)),
        Effect::PutNotBefore { subject, time } => format!("{subject} is nobody by what is from before {time}"),
        Effect::PutLock { tenant, lock } => format!("{tenant}: put lock {} {}", lock.id, self::lock(lock)),
        Effect::DeleteLock { tenant, id, target } => format!("{tenant}: delete lock {id} {target}"),
        Effect::PutDeactivation { tenant, deactivation } => format!("{tenant}: deactivate {}", deactivation.subject),
        Effect::DeleteDeactivation { tenant, subject } => format!("{tenant}: reactivate {subject}"),
        Effect::PutRisk { tenant, risk } => format!("{tenant}: put risk {} {}", risk.subject, self::risk(risk)),
        Effect::DeleteRisk { tenant, subject } => format!("{tenant}: delete risk {subject}"),
        Effect::PutRoute { tenant, route } => format!("{tenant}: put route {}", route.id()),
        Effect::DeleteRoute { tenant, id } => format!("{tenant}: delete route {id}"),
        Effect::PutQuotas { tenant, quotas } => format!("{tenant}: put quotas {}", self::quotas(quotas)),
        Effect::Idp { tenant, put } => format!("{tenant}: {}", put.text()),
        Effect::OpenFga { tenant, put } => format!("{tenant}: {}", put.text()),
        Effect::Elevation { tenant, put } => format!("{tenant}: {}", elevation::put(put)),
        Effect::Webhook { tenant, id, effect } => format!("{tenant}: webhook {id} {}", super::webhook::effect(effect)),
        Effect::Alert { tenant, alert } => format!("{tenant}: alert {}", super::alert::render(alert)),
        Effect::Remember { tenant, caller, key, .. } => format!("{tenant}: remember {key} of {caller}"),
        Effect::Forget { tenant, caller, key, revision } => {
            format!("{tenant}: forget {key} of {caller} at {revision}")
        }
    }
}

/// Formats the trust state, with abbreviated fingerprints.
pub(super) fn trust(trust: &TrustBundle) -> String {
    let authorities = trust.authorities.iter().map(|authority| authority.fingerprint.to_string()[..8].to_owned());
    let tokens = trust.join_tokens.iter().map(|(id, token)| {
        let used = token.used_by.map_or_default(|node| format!(" used by {node}"));
        format!("{id} until {}{used}", token.expires)
    });
    format!("authorities {}; tokens {}", listed(authorities, " "), listed(tokens, ", "))
}

pub(super) fn risk(risk: &Risk) -> String {
    format!("{} since {}", risk.score, risk.scored_at)
}

pub(super) fn witnessed(heads: &[WitnessedHead]) -> String {
    listed(heads.iter().map(|head| format!("{} with {} leaves", head.log, head.size)), ", ")
}

pub(super) fn leases(leases: &Configuration) -> String {
    let parameters = leases.parameters();
    let roster = match leases.roster() {
        Roster::Everyone => "all".to_owned(),
        Roster::Only(nodes) => listed(nodes, " "),
    };
    let settles = leases.settles_after().map(|after| format!(", settled after {after:?}"));
    format!(
        "{:?} renewed {:?} lag {:?} drift {} ppm for {roster}, changed at {}{}",
        parameters.length(),
        parameters.renewal(),
        parameters.lag(),
        parameters.drift().ppm(),
        leases.changed_at(),
        settles.unwrap_or_default()
    )
}

pub(super) fn quotas(quotas: &Quotas) -> String {
    listed(quotas.iter().map(|(quota, max)| format!("{quota} {max}")), ", ")
}

pub(super) fn tenant(tenant: &Tenant) -> String {
    format!("made at {}", tenant.created)
}

pub(super) fn role(role: &Role) -> String {
    let inherits = match role.inherits.len() {
        0 => String::new(),
        _ => format!(" inherits {}", listed(&role.inherits, " ")),
    };
    let permissions = listed(&role.permissions, " ");
    format!("{permissions}{inherits}, made at {}, changed at {}", role.created, role.modified)
}

pub(super) fn grant(grant: &Grant) -> String {
    format!(
        "{} {} {} {}{}, made at {} on {} by {}{}, changed at {}",
        grant.subject,
        grant.role,
        grant.scope,
        state(&grant.state),
        window(grant.window),
        grant.created,
        grant.granted_at,
        actor(&grant.granted_by),
        because(grant.reason.as_ref()),
        grant.modified,
    )
}

pub(super) fn lock(lock: &Lock) -> String {
    format!(
        "{}{}, made at {} on {} by {}{}",
        lock.target,
        window(Window { start: None, end: lock.end }),
        lock.created,
        lock.locked_at,
        actor(&lock.locked_by),
        because(lock.reason.as_ref()),
    )
}

fn state(state: &GrantState) -> String {
    match state {
        GrantState::Scheduled => "scheduled".to_owned(),
        GrantState::Active => "active".to_owned(),
        GrantState::Dormant => "dormant".to_owned(),
        GrantState::Ended { at } => format!("ended on {at}"),
        GrantState::Relinquished { at } => format!("relinquished on {at}"),
        GrantState::Lapsed { at } => format!("lapsed on {at}"),
        GrantState::Consumed { at } => format!("consumed on {at}"),
        GrantState::Revoked { at, by, reason } => {
            format!("revoked on {at} by {}{}", actor(by), because(reason.as_ref()))
        }
    }
}

fn window(window: Window) -> String {
    let start = window.start.map(|start| format!(" from {start}"));
    let end = window.end.map(|end| format!(" until {end}"));
    format!("{}{}", start.unwrap_or_default(), end.unwrap_or_default())
}

fn actor(actor: &Actor) -> String {
    let verified = match actor.verified {
        Verified::Assumed => String::new(),
        Verified::Internal | Verified::ApiKey(_) | Verified::Certificate | Verified::Token => {
            format!("{} ", actor.verified)
        }
    };
    let other = actor.on_behalf_of.as_ref().map(|other| format!(" for {other}"));
    format!("{verified}{}{}", actor.caller, other.unwrap_or_default())
}

fn because(reason: Option<&Reason>) -> String {
    reason.map_or_default(|reason| format!(" because {reason}"))
}
