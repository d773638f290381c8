use portcullis_model::{AccessRequest, Close, EntitlementId, RequestId, RequestState, Subject, TenantId};
use serde::{Deserialize, Serialize};

use super::request::decided;
use super::review::open;
use super::{Put, Refusal};
use crate::command::{Context, Decided, Stop};
use crate::{Effect, Read, State, WriteSet, old_rules};

/// Withdraws or cancels a pending request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseRequest {
    pub request: RequestId,
    pub how: Close,
}

impl CloseRequest {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<AccessRequest>>, Stop> {
        let mut request = open(context, &self.request)?;
        if request.state != RequestState::Pending {
            let state = request.state.name().to_owned();
            return Err(Refusal::RequestClosed { request: request.id, state }.into());
        }
        let who = context.actor.person();
        let at = context.clock.reading;
        request.state = match self.how {
            Close::Withdraw => {
                if Subject::Object(request.beneficiary.clone()) != *who {
                    if request.requester() != who {
                        return Err(Refusal::NotRequester { who: who.clone(), request: request.id }.into());
                    }
                    super::locked::check_party(context)?;
                }
                RequestState::Withdrawn { at }
            }
            Close::Cancel => cancelled(context),
        };
        request.modified = context.revision;
        Ok(decided(context, request, Vec::new()))
    }
}

/// Cancels the pending requests under an entitlement that is being changed or deleted. A request is reviewed only under the version
/// that it was made under, so its requester would otherwise wait for a decision that cannot come.
pub(super) fn cancel_outdated<S: State>(context: &Context<'_, S>, entitlement: &EntitlementId) -> Read<Vec<Effect>> {
    if context.version < old_rules::OUTDATED_REQUESTS {
        return Ok(Vec::new());
    }
    let pending = context.state.pending_requests_under(context.tenant, entitlement)?;
    Ok(pending.into_iter().map(|request| cancel(context, request)).collect())
}

/// Returns whether a request is pending, and was made for the subject or by it in any name.
pub(crate) fn is_pending_of(request: &AccessRequest, who: &portcullis_model::Object, version: u32) -> bool {
    let is_who = |subject: &Subject| matches!(subject, Subject::Object(object) if object == who);
    request.state == RequestState::Pending
        && (request.beneficiary == *who
            || is_who(request.requester())
            || is_who(&request.requested_by.caller) && version >= old_rules::UNIFORM_ELEVATION)
}

/// Returns the effect that cancels a pending request as a consequence of the command.
pub(crate) fn cancel<S>(context: &Context<'_, S>, request: AccessRequest) -> Effect {
    let request = AccessRequest { state: cancelled(context), modified: context.revision, ..request };
    Effect::Elevation { tenant: context.tenant.clone(), put: Put::Request(Box::new(request)) }
}

fn cancelled<S>(context: &Context<'_, S>) -> RequestState {
    RequestState::Cancelled { at: context.clock.reading, by: context.actor.clone(), reason: context.reason.cloned() }
}
