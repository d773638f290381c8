//! Row writes for entitlements, access requests and grant constraints.

use std::collections::BTreeSet;

use portcullis_machine::elevation::{Group, Put};
use portcullis_model::{
    AccessRequest, AccessReview, Entitlement, EntitlementId, External, Grant, Object, RequestId, RequestState, Subject,
    TenantId, Terms,
};

use super::Batch;
use crate::state::keys::{Key, Table};
use crate::state::reads::StoreError;
use crate::state::requests::List;

impl Batch<'_> {
    pub(super) fn elevation(&mut self, tenant: &TenantId, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::Entitlement(entitlement) => self.change_entitlement(tenant, &entitlement.id, Some(entitlement)),
            Put::NoEntitlement(id) => self.change_entitlement(tenant, id, None),
            Put::Separation(set) => {
                self.put(Some(tenant), Table::Separation, self.keys.separation(tenant, &set.id), set)
            }
            Put::NoSeparation(id) => self.delete(tenant, Table::Separation, self.keys.separation(tenant, id)),
            Put::ElevatedOnly(role) => {
                self.put(Some(tenant), Table::ElevatedOnly, self.keys.elevated_only(tenant, role), &())
            }
            Put::External(external) => {
                self.forget_sponsor(tenant, &external.subject)?;
                self.index(self.keys.sponsored(tenant, &external.sponsor).object(&external.subject), true);
                let key = self.keys.external(tenant, &external.subject);
                self.put(Some(tenant), Table::External, key, external)
            }
            Put::NoExternal(subject) => {
                self.forget_sponsor(tenant, subject)?;
                self.delete(tenant, Table::External, self.keys.external(tenant, subject))
            }
            Put::NotElevatedOnly(role) => {
                self.delete(tenant, Table::ElevatedOnly, self.keys.elevated_only(tenant, role))
            }
            Put::AccessReview(review) => self.put_access_review(tenant, review),
            Put::ReviewedGrant(item) => {
                let key = self.keys.reviewed_grant(tenant, &item.review, &item.grant);
                self.put(Some(tenant), Table::ReviewedGrant, key, item)
            }
            Put::Request(request) => self.put_request(tenant, request),
            Put::Terms(terms) => {
                let grant: Option<Grant> = self.reads.get(&self.keys.grant(tenant, &terms.grant))?;
                if grant.is_some_and(|grant| grant.state.is_live()) {
                    self.index_groups(tenant, terms, true);
                }
                self.put(Some(tenant), Table::Terms, self.keys.terms(tenant, &terms.grant), terms)
            }
        }
    }

    fn forget_sponsor(&mut self, tenant: &TenantId, subject: &Object) -> Result<(), StoreError> {
        if let Some(old) = self.reads.get::<External>(&self.keys.external(tenant, subject))? {
            self.index(self.keys.sponsored(tenant, &old.sponsor).object(subject), false);
        }
        Ok(())
    }

    /// Removes an ended grant from its group indexes, and records when its holder last held the entitlement that it was
    /// requested under.
    pub(super) fn leave_groups(&mut self, tenant: &TenantId, grant: &Grant) -> Result<(), StoreError> {
        let Some(terms) = self.reads.get::<Terms>(&self.keys.terms(tenant, &grant.id))? else { return Ok(()) };
        self.index_groups(tenant, &terms, false);
        if let (Some(entitlement), Subject::Object(holder), Some(at)) =
            (&terms.entitlement, &grant.subject, grant.state.ended_at())
        {
            let held = self.keys.held(tenant, entitlement, holder).last_first(at).text(grant.id.as_str());
            self.index(held, true);
        }
        Ok(())
    }

    fn index_groups(&mut self, tenant: &TenantId, terms: &Terms, present: bool) {
        for group in Group::of(terms) {
            self.index(self.keys.grants_by_group(tenant, &group).text(terms.grant.as_str()), present);
        }
    }

    /// Writes or deletes an entitlement, and re-indexes its open requests under their new reviewers.
    fn change_entitlement(
        &mut self,
        tenant: &TenantId,
        id: &EntitlementId,
        new: Option<&Entitlement>,
    ) -> Result<(), StoreError> {
        let (keys, key) = (self.keys, self.keys.entitlement(tenant, id));
        let old: Option<Entitlement> = self.reads.get(&key)?;
        let by_who = |entitlement: &Entitlement| -> BTreeSet<Key> {
            let who = entitlement.policy.who.iter();
            who.map(|subject| keys.entitlements_by_who(tenant, subject).text(id.as_str())).collect()
        };
        self.move_between(&old.as_ref().map(by_who).unwrap_or_default(), &new.map(by_who).unwrap_or_default());
        let list = keys.requests(tenant, List::OpenBy(id));
        let open: Vec<RequestId> = self.reads.last_texts(&list).collect::<Result<_, _>>()?;
        for request in open {
            if let Some(request) = self.reads.get::<AccessRequest>(&keys.access_request(tenant, &request))? {
                let lists = |entitlement| keys.lists_of(tenant, &request, entitlement);
                self.move_between(&lists(old.as_ref()), &lists(new));
            }
        }
        match new {
            Some(new) => self.put(Some(tenant), Table::Entitlement, key, new),
            None => self.delete(tenant, Table::Entitlement, key),
        }
    }

    fn put_access_review(&mut self, tenant: &TenantId, review: &AccessReview) -> Result<(), StoreError> {
        let (keys, is_new) = (self.keys, review.created == review.modified);
        // A review is created open and ends exactly once.
        if is_new || !review.is_open() {
            self.index(keys.open_access_reviews(tenant).text(review.id.as_str()), is_new);
            self.index(keys.access_review_due(review.due, tenant, &review.id), is_new);
        }
        self.put(Some(tenant), Table::AccessReview, keys.access_review(tenant, &review.id), review)
    }

    fn put_request(&mut self, tenant: &TenantId, request: &AccessRequest) -> Result<(), StoreError> {
        let (keys, id) = (self.keys, request.id.as_str());
        let key = keys.access_request(tenant, &request.id);
        let old = self.reads.get::<AccessRequest>(&key)?;
        let changes = |is: fn(&AccessRequest) -> bool| {
            let (was, is) = (old.as_ref().is_some_and(is), is(request));
            (was != is).then_some(is)
        };
        if let Some(is_open) = changes(AccessRequest::is_open) {
            self.index(keys.open_requests(tenant).text(id), is_open);
        }
        if let Some(awaits) = changes(AccessRequest::awaits_judgement) {
            self.index(keys.uses_to_judge(tenant, &request.beneficiary).text(id), awaits);
        }
        if let Some(waits) = changes(|request| request.state == RequestState::Pending) {
            self.index(keys.request_due(request.expires, tenant, &request.id), waits);
        }
        let entitlement: Option<Entitlement> = self.reads.get(&keys.entitlement(tenant, &request.entitlement))?;
        let lists = |request: &AccessRequest| keys.lists_of(tenant, request, entitlement.as_ref());
        self.move_between(&old.as_ref().map(lists).unwrap_or_default(), &lists(request));
        self.put(Some(tenant), Table::AccessRequest, key, request)
    }

    /// Deletes the index keys that are only in `old` and writes those that are only in `new`.
    pub(super) fn move_between(&mut self, old: &BTreeSet<Key>, new: &BTreeSet<Key>) {
        for key in old.difference(new) {
            self.index(key.clone(), false);
        }
        for key in new.difference(old) {
            self.index(key.clone(), true);
        }
    }
}
