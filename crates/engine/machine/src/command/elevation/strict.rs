//! The approval rules of strict entitlements: an approval counts only while it could still be given, only for the permissions that the
//! role had at the time, and only once for each caller. From cluster version 10, the rule about permissions applies to every entitlement.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, Actor, GrantId, Object, PermissionPattern, RequestId, Review, Role, RoleId, Step, Subject, Verdict,
};
use serde::{Deserialize, Serialize};

use super::relay::is_relay;
use super::review::matching_rules;
use super::{Put, locked};
use crate::command::{Context, Stop};
use crate::invariant::admission;
use crate::{Effect, Read, State};

/// The additional state of a request that is under a strict entitlement, or that has some of its approvals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictRequest {
    pub request: RequestId,
    /// The permissions of the role when the request was last approved.
    pub permissions: BTreeSet<PermissionPattern>,
    /// The grant that the request extends, if it is a renewal.
    pub renews: Option<GrantId>,
    /// The latest request to renew this request's grant or, for a renewal, the one before it.
    pub renewal: Option<RequestId>,
}

impl StrictRequest {
    /// Reads the state of a request, which is empty at first.
    pub(super) fn of<S: State>(context: &Context<'_, S>, request: &RequestId) -> Read<Self> {
        Ok(context.state.strict_request(context.tenant, request)?.unwrap_or_else(|| Self {
            request: request.clone(),
            permissions: BTreeSet::new(),
            renews: None,
            renewal: None,
        }))
    }

    pub(super) fn put<S>(self, context: &Context<'_, S>) -> Effect {
        Effect::Elevation { tenant: context.tenant.clone(), put: Put::StrictRequest(Box::new(self)) }
    }
}

/// Returns the permissions of a role, including inherited ones. `read` returns a role by its id.
pub fn effective_permissions<E>(
    role: &RoleId,
    read: impl Fn(&RoleId) -> Result<Option<Role>, E>,
) -> Result<BTreeSet<PermissionPattern>, E> {
    let mut permissions = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![role.clone()];
    while let Some(id) = pending.pop() {
        if seen.insert(id.clone())
            && let Some(role) = read(&id)?
        {
            permissions.extend(role.permissions);
            pending.extend(role.inherits);
        }
    }
    Ok(permissions)
}

/// Discards the approvals that were not given for all of the role's present permissions, before another is added. Returns the effect
/// that records which permissions are being approved.
///
/// Comparing at this moment covers every way in which a role can grow. An approval without a record, from cluster version 9 or from an
/// import, is discarded too, because nothing shows what it was given for.
pub(super) fn discard_outgrown<S: State>(
    context: &Context<'_, S>,
    request: &mut AccessRequest,
    state: StrictRequest,
) -> Read<Effect> {
    let permissions = effective_permissions(&request.role, |role| context.state.role(context.tenant, role))?;
    let was_approved = |permission: &PermissionPattern| {
        state.permissions.contains(permission)
            || state.permissions.contains(&PermissionPattern::All(permission.object_type().clone()))
    };
    // The review of emergency access is about past use, which a later change of the role does not affect.
    if !request.awaits_judgement() && !permissions.iter().all(was_approved) {
        request.reviews.retain(|review| review.verdict != Verdict::Approve);
    }
    Ok(StrictRequest { permissions, ..state }.put(context))
}

/// Discards the approvals that could not be given now, before another is added.
pub(super) fn revalidate<S: State>(
    context: &Context<'_, S>,
    request: &mut AccessRequest,
    steps: &[Step],
) -> Result<(), Stop> {
    for mut review in std::mem::take(&mut request.reviews) {
        if review.verdict == Verdict::Approve {
            let matching = still_matching(context, &review, steps)?;
            review.counts_for.retain(|rule| matching.contains(rule));
            let groups = admission::groups_of(context, &request.id, &review.by)?;
            if review.counts_for.is_empty() || approved_already(context, request, &review.by, &groups)?.is_some() {
                continue;
            }
        }
        request.reviews.push(review);
    }
    Ok(())
}

/// Returns the rules of its step that a review would satisfy if it were given now.
fn still_matching<S: State>(context: &Context<'_, S>, review: &Review, steps: &[Step]) -> Result<Vec<u32>, Stop> {
    let matching = || {
        for who in BTreeSet::from([review.by.person(), &review.by.caller]) {
            locked::check_person(context, who)?;
            super::contract_end(context, who)?;
        }
        matching_rules(context, review.by.person(), steps.get(review.step as usize))
    };
    match matching() {
        Err(Stop::Refused(_)) => Ok(Vec::new()),
        other => other,
    }
}

/// Returns a subject that is behind both `actor` and one of the request's approvals. `groups` are those in the actor's token.
pub(super) fn approved_already<S: State>(
    context: &Context<'_, S>,
    request: &AccessRequest,
    actor: &Actor,
    groups: &[Object],
) -> Result<Option<Subject>, Stop> {
    let subjects = |actor: &Actor, groups: &[Object]| -> Result<BTreeSet<Subject>, Stop> {
        let mut subjects = BTreeSet::from([actor.person().clone()]);
        if actor.caller != *actor.person() && !is_relay(context, actor, groups, request)? {
            subjects.insert(actor.caller.clone());
        }
        Ok(subjects)
    };
    let own = subjects(actor, groups)?;
    for review in request.reviews.iter().filter(|review| review.verdict == Verdict::Approve) {
        let groups = admission::groups_of(context, &request.id, &review.by)?;
        if let Some(shared) = subjects(&review.by, &groups)?.intersection(&own).next() {
            return Ok(Some(shared.clone()));
        }
    }
    Ok(None)
}
