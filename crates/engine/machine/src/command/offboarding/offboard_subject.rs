use portcullis_model::{
    AccessRequest, Deactivation, GrantFilter, GrantId, Object, Relationship, RequestId, RequestState, Review, Subject,
    SubjectFilter, TenantId, TupleFilter, Verdict, limit,
};
use portcullis_schema::{Schema, is_restricting_link};
use serde::{Deserialize, Serialize};

use super::deactivate_subject::deactivate;
use crate::command::relationships::delete_tuples::step;
use crate::command::{Context, Decided, Stop, revoke};
use crate::elevation::{Put, remove_reviews};
use crate::idp::Owner;
use crate::invariant::lock_paths::LockPaths;
use crate::membership::GraphSource;
use crate::{Effect, Read, Refusal, State, Touch, WriteSet, old_rules};

/// Deactivates a subject, and ends up to `max` of its requests, approvals, grants and relationships. It keeps the
/// relationships through which a lock covers others.
///
/// INVARIANT: the subject is deactivated in every commit that deletes one of its relationships, because a schema may exclude
/// the subject through that relationship.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffboardSubject {
    pub subject: Object,
    /// The maximum number of items to end, capped at [`limit::ENDED_BY_FILTER_MAX`].
    pub max: u64,
}

/// Like [`OffboardSubject`], and keeps every link through which a ban or a later lock can reach others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffboardKeepingLinks {
    pub offboarding: OffboardSubject,
}

/// What an offboarding does with the links that no present lock needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    Delete,
    Keep,
}

/// The relationships of an object that its removal leaves in place.
pub(crate) struct Kept<'a> {
    paths: LockPaths<'a>,
    /// The schemas whose restricting links are kept, if any are.
    schemas: Option<Vec<Schema>>,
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

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Offboarded>>, Stop> {
        self.decide_as(context, Owner::Caller, Links::Delete)
    }

    pub(crate) fn decide_as<S: State>(
        &self,
        context: &Context<'_, S>,
        owner: Owner,
        links: Links,
    ) -> Result<Decided<Box<Offboarded>>, Stop> {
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

        let kept = Kept::of(context, &self.subject, links)?;
        let stored = self.deletable(context, &kept, batch.left + 1)?;
        let mut relationships = batch.take(stored);
        // The deactivation does not cover those whom an arrow bans through the subject, such as the members of a team.
        if batch.more && context.version >= old_rules::SAFE_STEPS && step::may_free_others(context, &relationships)? {
            (relationships, batch.more) = match self.safe_step(context, &kept, relationships) {
                // Everything else ends first, and the next batch is refused.
                Err(Stop::Refused(_)) if !effects.is_empty() => (Vec::new(), true),
                selected => selected?,
            };
        }
        effects.extend(relationships.iter().map(|relationship| Effect::DeleteRelationship {
            tenant: tenant.clone(),
            relationship: relationship.clone(),
        }));

        let offboarded = Offboarded { deactivation, requests, approvals, grants, relationships, more: batch.more };
        Ok((Box::new(offboarded), effects))
    }

    /// Returns the relationships to delete instead of `first`, and whether any remain.
    fn safe_step<S: State>(
        &self,
        context: &Context<'_, S>,
        kept: &Kept<'_>,
        first: Vec<Relationship>,
    ) -> Result<(Vec<Relationship>, bool), Stop> {
        if kept.is_empty() {
            return step::select(context, &self.relationships(), first);
        }
        // No filter leaves out what is kept, so the rest goes at once.
        let max = limit::ENDED_BY_FILTER_MAX;
        let all = self.deletable(context, kept, max + 1)?;
        if all.len() > max {
            return Err(Refusal::FilterTooWide { max: max as u64 }.into());
        }
        Ok((all, false))
    }

    fn deletable<S: State>(&self, context: &Context<'_, S>, kept: &Kept<'_>, max: usize) -> Read<Vec<Relationship>> {
        let Context { state, tenant, .. } = *context;
        if kept.is_empty() {
            // Only this scan resumes where the previous batch ended.
            return state.relationships(tenant, &self.relationships(), max);
        }
        state.links_of(tenant, &self.relationships(), max, &|link| !kept.contains(link))
    }

    fn grants(&self) -> GrantFilter {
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

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Offboarded>>, Stop> {
        self.offboarding.decide_as(context, Owner::Caller, Links::Keep)
    }
}

impl<'a> Kept<'a> {
    pub(crate) fn of<S: State>(context: &Context<'_, S>, object: &'a Object, links: Links) -> Read<Self> {
        let schemas = (links == Links::Keep).then(|| context.state.schemas_of(context.tenant)).transpose()?;
        Ok(Self { paths: LockPaths::through(context, object)?, schemas })
    }

    pub(crate) fn contains(&self, link: &Relationship) -> bool {
        self.paths.lock_on(link).is_some() || self.schemas.as_ref().is_some_and(|it| is_restricting_link(it, link))
    }

    fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.schemas.is_none()
    }
}

/// The remaining capacity of one command.
struct Batch {
    left: usize,
    more: bool,
}

impl Batch {
    /// Returns as many of the items as still fit.
    fn take<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        self.more |= items.len() > self.left;
        items.truncate(self.left);
        self.left -= items.len();
        items
    }
}
