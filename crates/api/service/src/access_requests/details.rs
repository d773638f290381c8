//! What a reviewer needs to know about a request, besides its stored fields.

use std::collections::btree_map::{BTreeMap, Entry};

use portcullis_machine::elevation::{RequestTerms, effective_permissions};
use portcullis_model::{AccessRequest, Entitlement, EntitlementId, GrantId, Review, RoleId, TenantId};
use portcullis_node::{Node, Source, ViewError};
use portcullis_wire::{self as wire, v1};

use crate::Error;

/// Reads the details of the requests of one response, and each of their roles and entitlements only once.
pub(crate) struct Details<'a> {
    pub(super) node: &'a Node,
    pub(super) source: &'a Source,
    pub(super) tenant: &'a TenantId,
    permissions: BTreeMap<RoleId, Vec<String>>,
    /// Each with whether it is strict.
    entitlements: BTreeMap<EntitlementId, (Option<Entitlement>, bool)>,
}

impl<'a> Details<'a> {
    pub(crate) fn new(node: &'a Node, source: &'a Source, tenant: &'a TenantId) -> Self {
        Self { node, source, tenant, permissions: BTreeMap::new(), entitlements: BTreeMap::new() }
    }

    /// Converts a request to its wire form, with the role's permissions and the longest possible total.
    pub(crate) fn of(&mut self, request: &AccessRequest) -> Result<v1::AccessRequest, Error> {
        let Self { node, source, tenant, .. } = *self;
        let role_permissions = match self.permissions.entry(request.role.clone()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(entry) => {
                let read = |role: &RoleId| node.reads().role(source, tenant, role).map(|role| role.found);
                entry
                    .insert(effective_permissions(&request.role, read)?.iter().map(ToString::to_string).collect())
                    .clone()
            }
        };
        let renews = node.reads().renewed_by(source, tenant, &request.id)?;
        Ok(v1::AccessRequest {
            max_total: self.total_ms(request, renews.as_ref())?.map(wire::wire_duration),
            role_permissions,
            renews: renews.map_or_default(|grant| grant.to_string()),
            ..wire::wire_access_request(request)
        })
    }

    /// Returns an upper bound on the time for which the role can be held without another review.
    fn total_ms(&mut self, request: &AccessRequest, renews: Option<&GrantId>) -> Result<Option<u64>, ViewError> {
        let Self { node, source, tenant, .. } = *self;
        let id = &request.entitlement;
        let (entitlement, is_strict) = match self.entitlements.entry(id.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry.insert((
                node.reads().entitlement(source, tenant, id)?.found,
                node.reads().is_strict(source, tenant, id)?,
            )),
        };
        let Some(entitlement) = entitlement.as_ref().filter(|found| found.modified == request.entitlement_version)
        else {
            return Ok(None);
        };
        let policy = &entitlement.policy;
        let is_always_reviewed = !policy.steps.is_empty() && policy.approve_if.is_none() && !policy.emergency;
        let is_fixed = is_always_reviewed && *is_strict;
        if !is_fixed {
            let terms = node
                .reads()
                .request_terms(source, tenant, &request.id)?
                .unwrap_or_else(|| RequestTerms::none(&request.id));
            let limit_ms = if renews.is_none() { terms.limit_ms(request) } else { None };
            return Ok(Some(limit_ms.map_or(policy.total_ms, |limit_ms| limit_ms.min(policy.total_ms))));
        }
        let Some(grant) = renews else { return Ok(Some(request.duration_ms)) };
        // A renewal runs from its approval, which may come as late as the request's deadline.
        let elapsed_ms = node
            .reads()
            .grant(source, tenant, grant)?
            .found
            .map(|grant| request.expires.0.abs_diff(grant.granted_at.0));
        Ok(elapsed_ms.map(|elapsed_ms| {
            elapsed_ms
                .saturating_add(request.duration_ms)
                .min(policy.total_ms)
                .next_multiple_of(1_000)
                .min(policy.total_ms)
        }))
    }
}

/// Names the approvals that a review discarded.
pub(super) fn discarded(before: &[Review], after: &AccessRequest, is_strict: bool) -> Vec<String> {
    let gone = before.iter().filter(|old| !after.reviews.iter().any(|review| review.by.person() == old.by.person()));
    let why = if is_strict {
        "the approver is locked, deactivated, out of contract or not a reviewer now, or the role has gained a permission"
    } else {
        "it was not given for the role's present permissions, so that reviewer may approve again, \
         unless the approver is locked in `system`"
    };
    gone.map(|review| format!("the approval of `{}` no longer counts: {why}", review.by.person())).collect()
}

/// Describes a reviewer's duration that is longer than the one it was meant to shorten.
pub(super) fn not_shorter(given_ms: Option<u64>, requested_ms: u64) -> Option<String> {
    let text = |ms| humantime::format_duration(std::time::Duration::from_millis(ms));
    let given_ms = given_ms.filter(|given_ms| *given_ms > requested_ms)?;
    Some(format!(
        "{} is longer than the {} of the request, which a review cannot extend",
        text(given_ms),
        text(requested_ms)
    ))
}
