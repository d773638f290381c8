use portcullis_model::{
    AccessRequest, Deactivation, GrantFilter, GrantId, Object, Relationship, RequestId, RequestState, Review, Subject,
    SubjectFilter, TenantId, TupleFilter, Verdict, limit,
};
use serde::{Deserialize, Serialize};

use super::deactivate_subject::deactivate;
use super::departure::{Departure, has_marks};
use crate::command::{Context, Decided, Stop, revoke};
use crate::elevation::{Put, remove_reviews};
use crate::idp::Owner;
use crate::outcome::Offboarding;
use crate::{Effect, State, Touch, WriteSet, old_rules};

/// Deactivates a subject, and ends up to `max` of its requests, approvals, grants and relationships. [`Departure`] says which
/// relationships it keeps.
///
/// INVARIANT: the subject is deactivated in every commit that deletes one of its relationships, because a schema may exclude
/// the subject through that relationship.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffboardSubject {
    pub subject: Object,
    /// The maximum number of items to end, capped at [`limit::ENDED_BY_FILTER_MAX`].
    pub max: u64,
}

/// Like [`OffboardSubject`]. Before cluster version 14, only this one kept the links through which a ban or a later lock can reach others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffboardKeepingLinks {
    pub offboarding: OffboardSubject,
}

/// What an offboarding without [marks](has_marks) does with the links that no present lock needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    Delete,
    Keep,
}

/// What one [`OffboardSubject`] command ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offboarded {
    /// The subject's deactivation, whether new or not.
    pub deactivation: Deactivation,
    /// The pending requests by or for the subject, also those that it made in another name, now cancelled.
    pub requests: Vec<RequestId>,
    /// The open requests of others from which the subject's approval was removed.
    pub approvals: Vec<RequestId>,
    /// The revoked grants.
    pub grants: Vec<GrantId>,
    /// The deleted relationships.
    pub relationships: Vec<Relationship>,
    pub more: bool,
}

impl OffboardSubject {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let may_remove = vec![
            Touch::Deactivation(tenant.clone(), self.subject.clone()),
            Touch::Grants(tenant.clone(), self.grants()),
            Touch::Relationships(tenant.clone(), self.relationships()),
        ];
        WriteSet { may_add: Vec::new(), may_remove }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Offboarding>, Stop> {
        self.decide_as(context, Owner::Caller, Links::Delete)
    }

    pub(crate) fn decide_as<S: State>(
        &self,
        context: &Context<'_, S>,
        owner: Owner,
        links: Links,
    ) -> Result<Decided<Offboarding>, Stop> {
        let Context { state, tenant, .. } = *context;
        let (deactivation, mut effects) = deactivate(context, &self.subject, owner)?;
        let left = usize::try_from(self.max).unwrap_or(usize::MAX).clamp(1, limit::ENDED_BY_FILTER_MAX);
        let mut batch = Batch { left, more: false };

        let subject = Subject::Object(self.subject.clone());
        let is_own = |request: &AccessRequest| crate::elevation::is_pending_of(request, &self.subject, context.version);
        let is_approval = |review: &Review| {
            review.verdict == Verdict::Approve && (*review.by.person() == subject || review.by.caller == subject)
        };
        let is_affected = |request: &AccessRequest| is_own(request) || request.reviews.iter().any(is_approval);
        let open = state.open_requests_where(tenant, &subject, batch.left + 1, &is_affected)?;
        let mut requests = Vec::new();
        let mut approvals = Vec::new();
        for mut request in batch.take(open) {
            if is_own(&request) {
                let at = context.clock.reading;
                let by = context.actor.clone();
                let reason = context.reason.cloned();
                request.state = RequestState::Cancelled { at, by, reason };
                requests.push(request.id.clone());
            } else {
                effects.extend(remove_reviews(context, &mut request, is_approval)?);
                approvals.push(request.id.clone());
            }
            request.modified = context.revision;
            effects.push(Effect::Elevation { tenant: tenant.clone(), put: Put::Request(Box::new(request)) });
        }

        let live = state.live_grants(tenant, &self.grants(), batch.left + 1)?;
        let live = batch.take(live);
        let grants = live.iter().map(|grant| grant.id.clone()).collect();
        effects.extend(revoke(context, live).1);

        let ended = if has_marks(context) {
            let stored = state.unmarked(tenant, &self.relationships(), batch.left + 1)?;
            Departure::new(context, &self.subject)?.end(batch.take(stored))?
        } else {
            old_rules::offboarding::delete(context, self, links, &mut batch, !effects.is_empty())?
        };
        let (kept, deleted): (Vec<_>, Vec<_>) = ended.iter().partition(|effect| effect.written().is_some());
        let named = |effects: Vec<&Effect>| -> Vec<Relationship> {
            effects.into_iter().filter_map(Effect::relationship).map(|(_, one, _)| one.clone()).collect()
        };
        let (kept, relationships) = (named(kept), named(deleted));
        effects.extend(ended);

        let ended = Box::new(Offboarded { deactivation, requests, approvals, grants, relationships, more: batch.more });
        Ok((Offboarding { ended, kept: (!kept.is_empty()).then_some(kept) }, effects))
    }

    pub(crate) fn grants(&self) -> GrantFilter {
        GrantFilter { subject: Some(Subject::Object(self.subject.clone())), ..GrantFilter::default() }
    }

    pub(crate) fn relationships(&self) -> TupleFilter {
        let subject = SubjectFilter::from(&Subject::Object(self.subject.clone()));
        TupleFilter { subject: Some(subject), ..TupleFilter::default() }
    }
}

impl OffboardKeepingLinks {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.offboarding.write_set(tenant)
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Offboarding>, Stop> {
        self.offboarding.decide_as(context, Owner::Caller, Links::Keep)
    }
}

/// The remaining capacity of one command.
pub(crate) struct Batch {
    pub(crate) left: usize,
    pub(crate) more: bool,
}

impl Batch {
    /// Returns as many of the items as still fit.
    pub(crate) fn take<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        self.more |= items.len() > self.left;
        items.truncate(self.left);
        self.left -= items.len();
        items
    }
}
