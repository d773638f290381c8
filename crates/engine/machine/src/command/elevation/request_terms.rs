//! The terms that an open request keeps when their source goes away: a removed review, or a changed entitlement.
//!
//! A row is written only at that moment, so that it also protects requests from before cluster version 10.

use portcullis_model::{AccessRequest, Entitlement, RequestId, Review, Step};
use serde::{Deserialize, Serialize};

use super::Put;
use crate::command::Context;
use crate::{Effect, Read, State, old_rules};

/// The terms of a request that neither its reviews nor its entitlement show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestTerms {
    pub request: RequestId,
    /// A reviewer's limit on the total duration, in milliseconds.
    pub total_ms: Option<u64>,
    /// For emergency access, the approval rules that its entitlement had before it was changed or deleted.
    pub approval: Option<ApprovalRules>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovalRules {
    pub steps: Vec<Step>,
    pub is_strict: bool,
}

impl RequestTerms {
    /// Returns the terms of a request that has no row.
    pub fn none(request: &RequestId) -> Self {
        Self { request: request.clone(), total_ms: None, approval: None }
    }

    /// Returns the limit that reviewers have set on the total duration, in milliseconds.
    pub fn limit_ms(&self, request: &AccessRequest) -> Option<u64> {
        let shortened_ms = request.reviews.iter().any(|review| review.shortened).then_some(request.duration_ms);
        shortened_ms.into_iter().chain(self.total_ms).min()
    }

    pub(crate) fn of<S: State>(context: &Context<'_, S>, request: &RequestId) -> Read<Self> {
        Ok(context.state.request_terms(context.tenant, request)?.unwrap_or_else(|| Self::none(request)))
    }

    /// Returns whether the request is reviewed by the rules of a strict entitlement.
    pub(crate) fn is_strict<S: State>(&self, context: &Context<'_, S>, request: &AccessRequest) -> Read<bool> {
        match &self.approval {
            Some(rules) => Ok(rules.is_strict),
            None => context.state.is_strict(context.tenant, &request.entitlement),
        }
    }

    /// Lowers the limit to `total_ms`, unless the request shows such a limit already. Returns the effect that stores it.
    pub(super) fn limit<S>(
        &mut self,
        context: &Context<'_, S>,
        request: &AccessRequest,
        total_ms: Option<u64>,
    ) -> Option<Effect> {
        if context.version < old_rules::UNIFORM_ELEVATION {
            return None;
        }
        let total_ms = total_ms?;
        self.limit_ms(request).is_none_or(|shown_ms| total_ms < shown_ms).then(|| {
            self.total_ms = Some(total_ms);
            self.clone().put(context)
        })
    }

    fn put<S>(self, context: &Context<'_, S>) -> Effect {
        Effect::Elevation { tenant: context.tenant.clone(), put: Put::RequestTerms(Box::new(self)) }
    }
}

/// Removes reviews from a request. Returns the effect that keeps a limit which only they showed.
pub(crate) fn remove_reviews<S: State>(
    context: &Context<'_, S>,
    request: &mut AccessRequest,
    mut is_removed: impl FnMut(&Review) -> bool,
) -> Read<Option<Effect>> {
    let mut terms = RequestTerms::of(context, &request.id)?;
    let limit_ms = terms.limit_ms(request);
    request.reviews.retain(|review| !is_removed(review));
    Ok(terms.limit(context, request, limit_ms))
}

/// Returns the effects that keep an entitlement's approval rules for its unreviewed emergency access, before it is replaced.
pub(crate) fn keep_approval_rules<S: State>(context: &Context<'_, S>, old: &Entitlement) -> Read<Vec<Effect>> {
    let Context { state, tenant, version, .. } = *context;
    let mut effects = Vec::new();
    if version < old_rules::UNIFORM_ELEVATION || old.policy.steps.is_empty() {
        return Ok(effects);
    }
    let rules = ApprovalRules { steps: old.policy.steps.clone(), is_strict: state.is_strict(tenant, &old.id)? };
    for request in state.unreviewed_emergencies(tenant, &old.id)? {
        let terms = RequestTerms::of(context, &request)?;
        if terms.approval.is_none() {
            effects.push(RequestTerms { approval: Some(rules.clone()), ..terms }.put(context));
        }
    }
    Ok(effects)
}
