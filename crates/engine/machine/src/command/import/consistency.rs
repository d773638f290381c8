//! Validates that imported grants, requests and access reviews agree with themselves and with earlier records.
//!
//! An export may be taken in the middle of an erasure, which renames one ended record at a time. Names are therefore compared only
//! where a live grant or an open request has prevented that.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, AccessReview, Entitlement, Grant, GrantConstraints, GrantId, RequestState, ReviewOutcome,
    ReviewedGrant, Step, Subject, Window, limit,
};

use super::Defect;
use super::validate::Importer;
use crate::command::{Context, Stop};
use crate::elevation::{Put, RequestGroups, RequestTerms, is_for, is_undecided};
use crate::{State, old_rules};

impl<S: State> Importer<'_, S> {
    /// Like [`Importer::require`], for a rule that entries up to version 9 did not check.
    pub(super) fn require_consistent(&self, holds: bool, defect: Defect) -> Result<(), Stop> {
        self.require(holds || self.context.version < old_rules::CONSISTENT_IMPORTS, defect)
    }

    pub(super) fn check_steps(&self, steps: &[Step]) -> Result<(), Stop> {
        for step in steps {
            self.require(!step.alternatives.is_empty(), Defect::ApprovalRule)?;
            for rule in &step.alternatives {
                let entries = rule.reviewers.len().max(step.alternatives.len());
                self.require(entries <= limit::ENTITLEMENT_ENTRIES_MAX, Defect::TooLarge)?;
                self.require(
                    rule.approvals > 0 && rule.denials > 0 && !rule.reviewers.is_empty(),
                    Defect::ApprovalRule,
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn check_constraints(&self, grant: &Grant, terms: Option<&GrantConstraints>) -> Result<(), Stop> {
        let Window { start, end } = grant.window;
        self.require_consistent(!grant.state.is_live() || Window::new(start, end).is_ok(), Defect::GrantState)?;
        let Some(GrantConstraints { entitlement, renewal, agreed_end, keep_alive_ms, uses_left, .. }) = terms else {
            return Ok(());
        };
        // Without an agreed end, keep-alives would extend a grant for ever.
        let is_bounded = match entitlement {
            Some(_) => {
                matches!(grant.subject, Subject::Object(_))
                    && end.is_some()
                    && renewal.is_some_and(|renewal| (1..=limit::ELEVATION_MS_MAX).contains(&renewal.most_ms))
                    && (keep_alive_ms.is_none() || agreed_end.is_some())
                    && *uses_left != Some(0)
            }
            None => agreed_end.is_none() && uses_left.is_none(),
        };
        self.require_consistent(is_bounded, Defect::GrantState)?;
        if let Subject::Object(holder) = &grant.subject
            && grant.state.is_live()
            && let Some(external) = self.context.state.external(self.context.tenant, holder)?
        {
            self.require_consistent(agreed_end.is_none_or(|end| end <= external.until), Defect::OutlastsContract)?;
        }
        Ok(())
    }

    /// `entitlement` is the one under which the request was made, if it is unchanged.
    pub(super) fn check_request(
        &self,
        request: &AccessRequest,
        entitlement: Option<&Entitlement>,
        renews: Option<&GrantId>,
    ) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require_consistent(request.duration_ms <= limit::ELEVATION_MS_MAX, Defect::TooLarge)?;
        let have_steps = request.reviews.iter().all(|review| (review.step as usize) < limit::REVIEW_STEPS_MAX);
        self.require_consistent(have_steps, Defect::Reviews)?;
        let is_granted = matches!(request.state, RequestState::Approved { .. }) && renews.is_none();
        self.require_consistent(is_granted || state.grant(tenant, &request.id)?.is_none(), Defect::RequestMismatch)?;
        self.require_consistent(renews.is_none() || !request.is_emergency(), Defect::RequestMismatch)?;
        if let Some(grant) = state.grant(tenant, renews.unwrap_or(&request.id))?
            && grant.state.is_live()
        {
            let made_under = state.terms(tenant, &grant.id)?.and_then(|terms| terms.entitlement);
            let is_same = is_for(request, &grant) && made_under.as_ref() == Some(&request.entitlement);
            self.require_consistent(is_same, Defect::RequestMismatch)?;
        }
        if !request.is_open() {
            return Ok(());
        }
        let mut parties = BTreeSet::from([request.requester().clone(), Subject::Object(request.beneficiary.clone())]);
        let are_distinct = request.reviews.iter().all(|review| parties.insert(review.by.person().clone()));
        self.require_consistent(are_distinct, Defect::Reviews)?;
        let Some(Entitlement { policy, .. }) = entitlement else { return Ok(()) };
        // Up to version 9, a renewal could be requested under an entitlement for another role.
        let is_offered =
            renews.is_some() || (request.role == policy.role && request.is_emergency() == policy.emergency);
        let is_short = (1..=policy.duration.most_ms).contains(&request.duration_ms);
        self.require_consistent(is_offered && is_short, Defect::RequestMismatch)?;
        let have_valid_rules = request.reviews.iter().all(|review| {
            let rules = policy.steps.get(review.step as usize).map_or(0, |step| step.alternatives.len());
            !review.counts_for.is_empty() && review.counts_for.iter().all(|rule| (*rule as usize) < rules)
        });
        self.require_consistent(have_valid_rules && is_undecided(&policy.steps, &request.reviews), Defect::Reviews)
    }

    pub(super) fn request_terms(&mut self, terms: &RequestTerms) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.request_terms(tenant, &terms.request)?.is_none(), Defect::Repeated)?;
        let request = state.access_request(tenant, &terms.request)?;
        let fits = request.is_some_and(|request| terms.approval.is_none() || request.is_emergency());
        self.require(fits && terms.total_ms != Some(0), Defect::RequestMismatch)?;
        if let Some(rules) = &terms.approval {
            self.require(!rules.steps.is_empty(), Defect::ApprovalRule)?;
            self.require(rules.steps.len() <= limit::REVIEW_STEPS_MAX, Defect::TooLarge)?;
            self.check_steps(&rules.steps)?;
        }
        self.put(Put::RequestTerms(Box::new(terms.clone())));
        Ok(())
    }

    pub(super) fn request_groups(&mut self, row: &RequestGroups) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.request_groups(tenant, &row.request)?.is_none(), Defect::Repeated)?;
        let request = state.access_request(tenant, &row.request)?;
        self.require(request.is_some_and(|request| request.is_open()), Defect::RequestMismatch)?;
        self.put(Put::RequestGroups(Box::new(row.clone())));
        Ok(())
    }

    pub(super) fn check_access_review(&self, review: &AccessReview, items: &[ReviewedGrant]) -> Result<(), Stop> {
        let kept =
            items.iter().filter(|item| item.decision.as_ref().is_some_and(|one| one.fate == ReviewOutcome::Keep));
        let are_named = (1..=limit::ENTITLEMENT_ENTRIES_MAX).contains(&review.reviewers.len())
            && !review.reviewers.iter().any(|reviewer| matches!(reviewer, Subject::Wildcard(_)));
        self.require_consistent(kept.count() == review.kept as usize && are_named, Defect::ReviewMismatch)
    }
}
