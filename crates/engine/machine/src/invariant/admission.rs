//! The gate that refuses a command whose parties are locked or deactivated, or whose contracts have ended.
//!
//! Each command declares its [`Parties`]. A party that acted is its name, the subject that it acted for, its API key and the groups
//! in its token, and is tested in the tenant and in `system`. A request keeps the groups of those who acted on it, so that a later
//! lock on one of those groups still covers them. An agent's user counts for the current command, and is not kept.
//!
//! The gate runs after the command's own rules, so that a caller who is no party learns nothing about locks. `apply` runs it from
//! [`old_rules::ADMISSION`] on.
//!
//! Callers that act by a right are not tested here: their authorization has done that, with its exemptions for administrators.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, Actor, GrantState, Object, RequestId, RequestState, Subject, TenantId, Verified,
};
use serde::{Deserialize, Serialize};

use super::administrators::key_object;
use crate::command::{Context, Parties, Stop};
use crate::elevation::{Put, Refusal};
use crate::erasure::{Personal, Visitor};
use crate::membership::Graph;
use crate::{Effect, Read, State, since};

/// A subject whose locks, deactivations, blocks and not-before time refuse a credential, but whose rights the credential lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Party {
    pub subject: Object,
    /// Its groups in the token.
    pub groups: Vec<Object>,
}

/// The token groups of the callers that made or reviewed an open request. The row is deleted when the request closes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestGroups {
    pub request: RequestId,
    pub callers: Vec<CallerGroups>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerGroups {
    pub caller: Subject,
    pub groups: BTreeSet<Object>,
}

/// Refuses the effects if a declared party is restricted.
pub(crate) fn check<S: State>(context: &Context<'_, S>, parties: Parties, effects: &[Effect]) -> Result<(), Stop> {
    let needs_caller = match parties {
        Parties::None => return Ok(()),
        Parties::Holder => return check_holders(context, effects),
        Parties::CallerUnlessHolder => !gives_up_own(context, effects),
        Parties::Caller | Parties::Everyone => true,
    };
    if needs_caller && let Some((who, tenant)) = restricted(context, context.actor, context.groups)? {
        return Err(Refusal::CallerLocked { who, tenant }.into());
    }
    if parties == Parties::Everyone {
        check_holders(context, effects)?;
        for request in requests(effects) {
            if matches!(request.state, RequestState::Approved { .. })
                && let Some(old) = context.state.access_request(context.tenant, &request.id)?
                && old.state == RequestState::Pending
            {
                check_requester(context, request)?;
            }
        }
    }
    Ok(())
}

/// Refuses effects that create, extend or consume a grant whose holder is restricted.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other effect creates, extends or consumes a grant")]
fn check_holders<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Result<(), Stop> {
    for effect in effects {
        match effect {
            Effect::PutGrant { tenant, grant }
                if matches!(grant.state, GrantState::Consumed { .. })
                    || context.state.grant(tenant, &grant.id)?.is_none_or(|old| old.window.end < grant.window.end) =>
            {
                check_holder(context, &grant.subject)?;
            }
            Effect::Elevation { tenant, put: Put::Terms(terms) } => {
                if context.state.terms(tenant, &terms.grant)?.is_some_and(|old| terms.uses_left < old.uses_left)
                    && let Some(grant) = context.state.grant(tenant, &terms.grant)?
                {
                    check_holder(context, &grant.subject)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuses a holder that is restricted in `system`. The rules of elevation test it in the tenant, together with the scope.
fn check_holder<S: State>(context: &Context<'_, S>, holder: &Subject) -> Result<(), Stop> {
    if !is_authenticated(context.actor) {
        return Ok(());
    }
    let holder = Actor { caller: holder.clone(), on_behalf_of: None, verified: Verified::Assumed };
    restricted_in(context, &TenantId::system(), &holder, &[])?
        .map_or(Ok(()), |who| Err(Refusal::PartyLocked(who).into()))
}

/// Refuses a request if anyone who made it is restricted.
fn check_requester<S: State>(context: &Context<'_, S>, request: &AccessRequest) -> Result<(), Stop> {
    let groups = groups_of(context, &request.id, &request.requested_by)?;
    restricted(context, &request.requested_by, &groups)?
        .map_or(Ok(()), |(who, _)| Err(Refusal::PartyLocked(who).into()))
}

/// Returns the name under which an approver is restricted in `system` or, if `is_strict`, in the tenant.
pub(crate) fn restricted_approver<S: State>(
    context: &Context<'_, S>,
    request: &RequestId,
    approver: &Actor,
    is_strict: bool,
) -> Read<Option<Object>> {
    let groups = groups_of(context, request, approver)?;
    if is_strict {
        Ok(restricted(context, approver, &groups)?.map(|(who, _)| who))
    } else {
        restricted_in_system(context, approver, &groups)
    }
}

/// Returns the effects that keep the caller's token groups with the open requests that it has acted on.
pub(crate) fn keep_groups<S: State>(
    context: &Context<'_, S>,
    parties: Parties,
    effects: &[Effect],
) -> Read<Vec<Effect>> {
    let mut kept = Vec::new();
    if parties != Parties::Everyone {
        return Ok(kept);
    }
    let caller = &context.actor.caller;
    for request in requests(effects).filter(|request| request.is_open()) {
        let stored = context.state.request_groups(context.tenant, &request.id)?.map_or_default(|row| row.callers);
        let (own, mut callers): (Vec<_>, Vec<_>) = stored.into_iter().partition(|known| known.caller == *caller);
        if own.is_empty() && context.groups.is_empty() {
            continue;
        }
        let mut groups: BTreeSet<Object> = context.groups.iter().cloned().collect();
        // A token with fewer groups must not free the caller's earlier steps, as long as one of them stands.
        let actors = request.reviews.iter().map(|review| &review.by).chain([&request.requested_by]);
        if actors.filter(|actor| actor.caller == *caller).count() > 1 {
            groups.extend(own.into_iter().flat_map(|known| known.groups));
        }
        callers.push(CallerGroups { caller: caller.clone(), groups });
        let put = Put::RequestGroups(Box::new(RequestGroups { request: request.id.clone(), callers }));
        kept.push(Effect::Elevation { tenant: context.tenant.clone(), put });
    }
    Ok(kept)
}

fn requests(effects: &[Effect]) -> impl Iterator<Item = &AccessRequest> {
    effects.iter().filter_map(|effect| {
        if let Effect::Elevation { put: Put::Request(request), .. } = effect { Some(&**request) } else { None }
    })
}

fn gives_up_own<S>(context: &Context<'_, S>, effects: &[Effect]) -> bool {
    let person = context.actor.person();
    let relinquishes = |effect: &Effect| matches!(effect, Effect::PutGrant { grant, .. } if matches!(grant.state, GrantState::Relinquished { .. }));
    effects.iter().any(relinquishes)
        || requests(effects).any(|request| matches!(person, Subject::Object(own) if *own == request.beneficiary))
}

/// Returns the token groups that an actor had when it acted on a request.
pub(crate) fn groups_of<S: State>(context: &Context<'_, S>, request: &RequestId, actor: &Actor) -> Read<Vec<Object>> {
    let callers = context.state.request_groups(context.tenant, request)?.into_iter().flat_map(|row| row.callers);
    Ok(callers.filter(|known| known.caller == actor.caller).flat_map(|known| known.groups).collect())
}

/// Returns the name under which an actor is locked or deactivated, and the tenant in which it is.
fn restricted<S: State>(
    context: &Context<'_, S>,
    actor: &Actor,
    groups: &[Object],
) -> Read<Option<(Object, TenantId)>> {
    if let Some(who) = restricted_in(context, context.tenant, actor, groups)? {
        return Ok(Some((who, context.tenant.clone())));
    }
    Ok(restricted_in_system(context, actor, groups)?.map(|who| (who, TenantId::system())))
}

fn restricted_in_system<S: State>(context: &Context<'_, S>, actor: &Actor, groups: &[Object]) -> Read<Option<Object>> {
    if is_authenticated(actor) { restricted_in(context, &TenantId::system(), actor, groups) } else { Ok(None) }
}

/// Any other caller can choose its name, and locks in `system` do not apply to it.
pub(crate) fn is_authenticated(actor: &Actor) -> bool {
    match actor.verified {
        Verified::ApiKey(_) | Verified::Certificate | Verified::Token => true,
        Verified::Internal | Verified::Assumed => false,
    }
}

pub(crate) fn restricted_in<S: State>(
    context: &Context<'_, S>,
    tenant: &TenantId,
    actor: &Actor,
    groups: &[Object],
) -> Read<Option<Object>> {
    let locks = context.state.locks(tenant)?;
    for (who, groups) in names(context, actor, groups) {
        let has_left = context.version >= since::BANS_AND_LOCKS
            && context.state.external(tenant, &who)?.is_some_and(|contract| context.clock.latest() >= contract.until);
        if has_left || context.state.deactivation(tenant, &who)?.is_some() {
            return Ok(Some(who));
        }
        if !locks.is_empty() {
            let graph = Graph::stored(context, tenant)?.with_token_groups(groups);
            if graph.lock_on_subject(&locks, &who)?.is_some() {
                return Ok(Some(who));
            }
        }
    }
    Ok(None)
}

/// Returns the names by which a restriction can cover an actor, each with the token groups that it is a member of.
pub(super) fn names<'g, S>(
    context: &Context<'g, S>,
    actor: &Actor,
    groups: &'g [Object],
) -> Vec<(Object, &'g [Object])> {
    let mut names = Vec::new();
    if let Subject::Object(caller) = &actor.caller {
        names.push((caller.clone(), groups));
    }
    if let Some(Subject::Object(other)) = &actor.on_behalf_of {
        names.push((other.clone(), &[]));
    }
    if let Verified::ApiKey(id) = actor.verified {
        names.push((key_object(id), &[]));
    }
    if let Some(user) = context.agent_user
        && actor == context.actor
    {
        names.push((user.subject.clone(), user.groups.as_slice()));
    }
    names
}

impl Personal for CallerGroups {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let before = self.caller.clone();
        self.caller.visit(visitor);
        // A list of groups can identify a person whose name is erased.
        if self.caller != before {
            self.groups.clear();
        }
        self.groups.visit(visitor);
    }
}
