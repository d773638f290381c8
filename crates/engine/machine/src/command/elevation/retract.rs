use portcullis_model::{AccessRequest, RequestId, Subject, TenantId, Verdict};
use serde::{Deserialize, Serialize};

use super::relay::is_relay;
use super::request::decided;
use super::review::open;
use super::rules::check_impersonator;
use super::{Refusal, locked, remove_reviews};
use crate::command::{Context, Decided, Stop};
use crate::invariant::restriction;
use crate::{State, WriteSet, old_rules};

/// Takes back the caller's review of a request that is still open. The caller may then review it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetractReview {
    pub request: RequestId,
}

impl RetractReview {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<AccessRequest>>, Stop> {
        let mut request = open(context, &self.request)?;
        let who = context.actor.person();
        let Some(review) = request.reviews.iter().find(|review| review.by.person() == who).cloned() else {
            return Err(Refusal::NotReviewed { who: who.clone(), request: request.id }.into());
        };
        locked::check_party(context)?;
        // Taking back a denial helps the request, as an approval does.
        if review.verdict == Verdict::Deny {
            locked::check_person(context, who)?;
            check_impersonator(context)?;
            if context.version >= old_rules::UNIFORM_ELEVATION {
                super::contract_end(context, who)?;
            }
            let caller = &context.actor.caller;
            let requested_by = &request.requested_by;
            let is_own = *caller == Subject::Object(request.beneficiary.clone())
                || caller == requested_by.person()
                || *caller == requested_by.caller && !is_relay(context, context.actor, context.groups, &request)?;
            if is_own && restriction::applies(context) {
                return Err(Refusal::OwnRequest { who: caller.clone(), request: request.id }.into());
            }
        }
        // Only an import at version 9 can repeat a review, and there a retraction removes the first alone.
        let mut is_found = false;
        let limited =
            remove_reviews(context, &mut request, |other| *other == review && !std::mem::replace(&mut is_found, true))?;
        request.modified = context.revision;
        Ok(decided(context, request, Vec::from_iter(limited)))
    }
}
