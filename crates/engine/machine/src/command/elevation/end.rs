use portcullis_model::{Grant, GrantConstraints, GrantId, GrantState, TenantId, Verdict};
use serde::{Deserialize, Serialize};

use super::extend::is_holder;
use super::{Put, Refusal, approved_renewals, locked};
use crate::command::{Context, Decided, Stop};
use crate::old_rules::wording;
use crate::outcome::GrantOrRequest;
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Relinquishes a grant, or consumes one use of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndGrant {
    pub grant: GrantId,
    pub how: Ending,
    /// Whether the caller may do this for other subjects.
    pub by_right: bool,
}

/// How a party to a grant ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The holder gives it up, or its requester or an approver revokes it.
    Relinquish,
    /// Consumes one use. The last use ends the grant.
    Consume,
}

impl EndGrant {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Grant(tenant.clone(), self.grant.clone())] }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<GrantOrRequest>, Stop> {
        let (grant, terms) = live(context, &self.grant)?;
        let at = context.clock.reading;
        match self.how {
            Ending::Relinquish => {
                let who = context.actor.person();
                if is_holder(&grant, who) {
                    return Ok(ended(context, grant, GrantState::Relinquished { at }));
                }
                if !self.by_right {
                    if !is_party(context, &grant)? {
                        return Err(Refusal::NotHolder { who: who.clone(), grant: grant.id }.into());
                    }
                    locked::check_party(context)?;
                }
                let by = context.actor.clone();
                let reason = context.reason.cloned();
                Ok(ended(context, grant, GrantState::Revoked { at, by, reason }))
            }
            Ending::Consume => {
                may(context, &grant, self.by_right)?;
                locked::check_holder_and_scope(context, &grant.subject, &grant.scope)?;
                let uses = terms.and_then(|terms| Some((terms.uses_left?, terms)));
                let Some((left, mut terms)) = uses else {
                    let what = wording::NO_USE_LIMIT.text(context.version);
                    return Err(Refusal::NoSuchTerm { grant: grant.id, what }.into());
                };
                if grant.state != GrantState::Active {
                    let what = wording::NOT_STARTED.text(context.version);
                    return Err(Refusal::NoSuchTerm { grant: grant.id, what }.into());
                }
                if left <= 1 {
                    return Ok(ended(context, grant, GrantState::Consumed { at }));
                }
                terms.uses_left = Some(left - 1);
                let put = Put::Terms(Box::new(terms));
                let effect = Effect::Elevation { tenant: context.tenant.clone(), put };
                Ok((GrantOrRequest::Grant(Box::new(grant)), vec![effect]))
            }
        }
    }
}

pub(super) fn live<S: State>(
    context: &Context<'_, S>,
    id: &GrantId,
) -> Result<(Grant, Option<GrantConstraints>), Stop> {
    let grant = context.state.grant(context.tenant, id)?;
    let grant = grant.ok_or_else(|| crate::Refusal::GrantMissing(id.clone()))?;
    // A grant past its end time has ended, even if its expiry is not recorded yet.
    let is_over = grant.window.end.is_some_and(|end| context.clock.latest() >= end);
    if !grant.state.is_live() || is_over {
        return Err(Refusal::GrantOver(id.clone()).into());
    }
    Ok((grant, context.state.terms(context.tenant, id)?))
}

/// Refuses a caller that neither holds the grant nor may act for others.
pub(super) fn may<S: State>(context: &Context<'_, S>, grant: &Grant, by_right: bool) -> Result<(), Stop> {
    super::rules::check_agent_user(context)?;
    let who = context.actor.person();
    if by_right || is_holder(grant, who) {
        return Ok(());
    }
    Err(Refusal::NotHolder { who: who.clone(), grant: grant.id.clone() }.into())
}

/// Returns whether the caller requested or approved the grant, or a renewal of it.
fn is_party<S: State>(context: &Context<'_, S>, grant: &Grant) -> Result<bool, Stop> {
    let Context { state, tenant, .. } = *context;
    let who = context.actor.person();
    let request = |id: &GrantId| state.access_request(tenant, id);
    let mut requests = Vec::from_iter(request(&grant.id)?);
    if context.version >= old_rules::RENEWAL_PARTIES {
        requests.extend(approved_renewals(&grant.id, |id| state.strict_request(tenant, id), request)?);
    }
    Ok(requests.iter().any(|request| {
        let has_agreed =
            |review: &portcullis_model::Review| review.verdict == Verdict::Approve && review.by.person() == who;
        request.requester() == who || request.reviews.iter().any(has_agreed)
    }))
}

fn ended<S>(context: &Context<'_, S>, grant: Grant, state: GrantState) -> Decided<GrantOrRequest> {
    let grant = Box::new(Grant { state, modified: context.revision, ..grant });
    let effect = Effect::PutGrant { tenant: context.tenant.clone(), grant: grant.clone() };
    (GrantOrRequest::Grant(grant), vec![effect])
}
