//! Script queries about the state.

use portcullis_model::{NodeId, TenantId, Tuple, limit};
use portcullis_schema::Definition;

use super::{LineError, MISSING, access_review, answer, arguments, elevation, listed, number};
use crate::State;
use crate::elevation::Group;

/// Runs a query about a tenant or the cluster.
pub(super) fn ask<S: State>(state: &S, tenant: &TenantId, question: &[&str]) -> Result<String, LineError> {
    let max = limit::PAGE_DEFAULT;
    Ok(match question {
        ["cluster"] => state.cluster()?.map_or(MISSING.to_owned(), |cluster| cluster.to_string()),
        ["version"] => state.active_version()?.to_string(),
        ["leases"] => answer::leases(&state.leases()?),
        ["trust"] => answer::trust(&state.trust()?),
        ["risk", subject] => state.risk(tenant, &subject.parse()?)?.as_ref().map_or(MISSING.to_owned(), answer::risk),
        ["witnessed"] => answer::witnessed(&state.witnessed_heads()?),
        ["not-before", subject] => {
            state.not_before(&subject.parse()?)?.map_or(MISSING.to_owned(), |time| time.to_string())
        }
        ["rights"] => format!("reduced at {}", state.rights_reduced()?),
        ["holdings", tenant] => format!("reduced at {}", state.holdings_reduced(&tenant.parse()?)?),
        ["history"] => format!("from {}", state.history_floor()?),
        ["stamp"] => state.last_stamp()?.to_string(),
        ["node", node] => {
            let node = NodeId(number(node)?);
            match (state.is_admitted(node)?, state.is_retired(node)?) {
                (false, false) => "unknown",
                (true, false) => "admitted",
                (false, true) => "retired",
                (true, true) => "admitted, retired",
            }
            .to_owned()
        }
        ["tenant", id] => state.tenant(&id.parse()?)?.as_ref().map_or(MISSING.to_owned(), answer::tenant),
        ["quotas", id] => answer::quotas(&state.quotas(&id.parse()?)?),
        ["role", id] => state.role(tenant, &id.parse()?)?.as_ref().map_or(MISSING.to_owned(), answer::role),
        ["grant", id] => state.grant(tenant, &id.parse()?)?.as_ref().map_or(MISSING.to_owned(), answer::grant),
        ["lock", id] => {
            let found = state.locks(tenant)?;
            let id = id.parse()?;
            let lock = state.lock(tenant, &id)?;
            assert_eq!(found.iter().find(|lock| lock.id == id), lock.as_ref(), "INVARIANT: what is listed is stored");
            lock.as_ref().map_or(MISSING.to_owned(), answer::lock)
        }
        ["locks"] => listed(state.locks(tenant)?.iter().map(|lock| &lock.id), ", "),
        ["live", filter @ ..] => {
            let live = state.live_grants(tenant, &arguments::grant_filter(filter)?, max)?;
            listed(live.iter().map(|grant| &grant.id), ", ")
        }
        ["relationships", filter] => {
            let filter = filter.parse()?;
            let tuples = state.tuples_where(tenant, &filter, max, &|_| true)?;
            for Tuple { relationship, qualifier } in &tuples {
                let stored = state.qualifier(tenant, relationship)?;
                assert!(stored.as_ref() == Some(qualifier), "INVARIANT: what is listed is stored: {relationship}");
            }
            listed(tuples, ", ")
        }
        // Only the definition names, on one line.
        ["schema"] => match state.schema(tenant)? {
            Some(schema) => listed(schema.definitions().map(Definition::name), ", "),
            None => MISSING.to_owned(),
        },
        ["remembered"] => {
            let oldest = state.oldest_idempotency_records(tenant, max)?;
            let names = oldest.iter().map(|(name, old)| format!("{} of {} at {}", name.key, name.caller, old.revision));
            format!("{}: {}", state.idempotency_record_count(tenant)?, listed(names, ", "))
        }
        _ => return ask_of_elevation(state, tenant, question),
    })
}

fn ask_of_elevation<S: State>(state: &S, tenant: &TenantId, question: &[&str]) -> Result<String, LineError> {
    Ok(match question {
        ["entitlement", id] => {
            state.entitlement(tenant, &id.parse()?)?.as_ref().map_or(MISSING.to_owned(), elevation::entitlement)
        }
        ["request", id] => {
            state.access_request(tenant, &id.parse()?)?.as_ref().map_or(MISSING.to_owned(), elevation::asked)
        }
        ["terms", id] => state.terms(tenant, &id.parse()?)?.as_ref().map_or(MISSING.to_owned(), elevation::terms),
        ["access-review", id] => access_review::render(state, tenant, id)?.unwrap_or_else(|| MISSING.to_owned()),
        ["open-reviews"] => state.open_access_reviews(tenant)?.to_string(),
        ["last-held", entitlement, who] => {
            let last = state.last_grant_end(tenant, &entitlement.parse()?, &who.parse()?)?;
            last.map_or(MISSING.to_owned(), |time| time.to_string())
        }
        ["grouped", kind, id] => {
            let group = match *kind {
                "entitlement" => Group::Entitlement(id.parse()?),
                "session" => Group::Session(id.parse()?),
                "tag" => Group::Tag(id.parse()?),
                _ => return Err(LineError::Unclear),
            };
            listed(state.grouped(tenant, &group, limit::PAGE_DEFAULT)?, ", ")
        }
        _ => return super::webhook::ask(state, tenant, question),
    })
}
