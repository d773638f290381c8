//! Roles, entitlements and API keys with no known use.
//!
//! Grants are not reported. Checks leave no replicated record, so whether a grant was used would be a guess.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{EntitlementId, Timestamp};
use portcullis_node::RequestsByAge;
use portcullis_wire::v1::{self, ReportFinding};
use portcullis_wire::{field, timestamp, wire_timestamp};

use super::finding;
use super::snapshot::TenantSnapshot;
use crate::Error;

/// Returns the API keys that were not used since the given time.
pub(super) async fn keys(then: &TenantSnapshot, since: Timestamp) -> Result<Vec<ReportFinding>, Error> {
    Ok(keys_unused(&then.api_keys().await?, since))
}

/// Returns the unused roles, and the entitlements that were not used since the given time.
pub(super) async fn records(then: &TenantSnapshot, since: Timestamp) -> Result<Vec<ReportFinding>, Error> {
    let roles = then.roles().await?;
    let mut grants = Vec::new();
    for role in &roles {
        grants.extend(then.grant_of(&role.id).await?);
    }
    let entitlements = then.entitlements().await?;
    Ok([roles_unused(&roles, &grants, &entitlements), entitlements_unused(then, &entitlements, since).await?].concat())
}

fn row(kind: &str, id: &str, last: Option<Timestamp>, why: &str) -> ReportFinding {
    ReportFinding { last_used_at: last.map(wire_timestamp), ..finding(kind, id, why) }
}

/// Returns the keys that no node has seen used since the given time. A key has up to two secrets but one row.
fn keys_unused(secrets: &[v1::ApiKey], since: Timestamp) -> Vec<ReportFinding> {
    let mut keys: BTreeMap<&str, Option<Timestamp>> = BTreeMap::new();
    for secret in secrets {
        let last = secret.last_used_at.as_ref().and_then(|last| timestamp("last_used_at", last).ok());
        let known = keys.entry(&secret.id).or_default();
        *known = last.max(*known);
    }
    // Uses are recorded to the minute, so one in the same minute may be later.
    let since = Timestamp(since.0 - since.0.rem_euclid(60_000));
    let unused = keys.into_iter().filter(|(_, last)| last.is_none_or(|last| last < since));
    unused.map(|(id, last)| row("key", id, last, "no running node has recorded a use")).collect()
}

/// Returns the roles that are not granted, inherited or offered by an entitlement.
fn roles_unused(roles: &[v1::Role], grants: &[v1::Grant], entitlements: &[v1::Entitlement]) -> Vec<ReportFinding> {
    let granted = grants.iter().map(|grant| &grant.role);
    let offered = entitlements.iter().map(|entitlement| &entitlement.role);
    let inherited = roles.iter().flat_map(|role| &role.inherits);
    let used: BTreeSet<&String> = granted.chain(offered).chain(inherited).collect();
    let unused = roles.iter().filter(|role| !used.contains(&role.id));
    unused.map(|role| row("role", &role.id, None, "no grant, role or entitlement uses it")).collect()
}

/// Returns the entitlements without a request since the given time.
async fn entitlements_unused(
    then: &TenantSnapshot,
    entitlements: &[v1::Entitlement],
    since: Timestamp,
) -> Result<Vec<ReportFinding>, Error> {
    let mut findings = Vec::new();
    for entitlement in entitlements {
        let id: EntitlementId = field("entitlement", &entitlement.id)?;
        let newest =
            then.call.node.reads().newest_requests(&then.source, &then.tenant, RequestsByAge::By(&id), 0, 1)?;
        let last = newest.found.first().map(|request| request.requested_at);
        then.pause().await?;
        if last < Some(since) {
            let why =
                if last.is_some() { "it was not requested in this period" } else { "it has never been requested" };
            findings.push(row("entitlement", &entitlement.id, last, why));
        }
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(rows: Vec<ReportFinding>) -> Vec<String> {
        let last = |row: &ReportFinding| row.last_used_at.map_or_else(|| "-".to_owned(), |last| last.to_string());
        rows.into_iter().map(|row| format!("{} {} {}", row.kind, row.id, last(&row))).collect()
    }

    #[test]
    fn a_role_is_used_if_it_is_granted_offered_or_inherited() {
        let role = |id: &str, inherits: &[&str]| v1::Role {
            id: id.to_owned(),
            inherits: inherits.iter().map(ToString::to_string).collect(),
            ..v1::Role::default()
        };
        let roles = [role("granted", &[]), role("offered", &[]), role("below", &[]), role("above", &["below"])];
        let grants = [v1::Grant { role: "granted".to_owned(), ..v1::Grant::default() }];
        let entitlements = [v1::Entitlement { role: "offered".to_owned(), ..v1::Entitlement::default() }];
        assert_eq!(described(roles_unused(&roles, &grants, &entitlements)), ["role above -"]);
    }

    #[test]
    fn the_most_recent_use_decides() {
        let secret = |id: &str, last: Option<i64>| v1::ApiKey {
            id: id.to_owned(),
            last_used_at: last.map(|last| wire_timestamp(Timestamp(last))),
            ..v1::ApiKey::default()
        };
        let secrets =
            [secret("a", Some(60_000)), secret("a", Some(120_000)), secret("b", Some(60_000)), secret("c", None)];
        assert_eq!(described(keys_unused(&secrets, Timestamp(150_000))), ["key b 1970-01-01T00:01:00Z", "key c -"]);
    }
}
