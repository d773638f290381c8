use portcullis_model::{AccessRequest, Close, RequestId, RequestState, Subject, TenantId};
use serde::{Deserialize, Serialize};

use super::Refusal;
use super::request::decided;
use super::review::open;
use crate::command::{Context, Decided, Stop};
use crate::{State, WriteSet};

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
            Close::Cancel => RequestState::Cancelled { at, by: context.actor.clone(), reason: context.reason.cloned() },
        };
        request.modified = context.revision;
        Ok(decided(context, request, Vec::new()))
    }
}
