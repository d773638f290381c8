//! Reads of entitlements, access requests and grant constraints, for commands and list requests.

use portcullis_machine::elevation::{self, DueRequest, Group, Memberships, Preview, Put, RequestAccess};
use portcullis_machine::{Change, Read};
use portcullis_model::{
    AccessRequest, Actor, Clock, Entitlement, EntitlementId, External, Grant, GrantFilter, GrantId, Object, Reason,
    RequestFilter, RequestId, RequestState, Revision, RoleId, Separation, SeparationId, Subject, TenantId, Terms,
    Timestamp, limit,
};

use super::historical::{HistoricalReader, HistoryError, decode};
use super::keys::{Key, Keys, Table};
use super::latest::LatestReader;
use super::reader::{Page, Reader};
use super::reads::{Reads, StoreError};
use crate::codec::DecodeError;

impl Keys {
    pub(super) fn entitlement(self, tenant: &TenantId, entitlement: &EntitlementId) -> Key {
        self.of(tenant, Table::Entitlement).text(entitlement.as_str())
    }

    /// Returns the key of the row that a `Put` writes.
    pub(super) fn of_put(self, tenant: &TenantId, put: &Put) -> Key {
        match put {
            Put::Entitlement(entitlement) => self.entitlement(tenant, &entitlement.id),
            Put::NoEntitlement(id) => self.entitlement(tenant, id),
            Put::Request(request) => self.access_request(tenant, &request.id),
            Put::Terms(terms) => self.terms(tenant, &terms.grant),
            Put::Separation(set) => self.separation(tenant, &set.id),
            Put::NoSeparation(id) => self.separation(tenant, id),
            Put::External(external) => self.external(tenant, &external.subject),
            Put::NoExternal(subject) => self.external(tenant, subject),
            Put::ElevatedOnly(role) | Put::NotElevatedOnly(role) => self.elevated_only(tenant, role),
            Put::AccessReview(review) => self.access_review(tenant, &review.id),
            Put::ReviewedGrant(item) => self.reviewed_grant(tenant, &item.review, &item.grant),
        }
    }

    pub(super) fn separation(self, tenant: &TenantId, separation: &SeparationId) -> Key {
        self.of(tenant, Table::Separation).text(separation.as_str())
    }

    pub(super) fn elevated_only(self, tenant: &TenantId, role: &RoleId) -> Key {
        self.of(tenant, Table::ElevatedOnly).text(role.as_str())
    }

    pub(super) fn external(self, tenant: &TenantId, subject: &Object) -> Key {
        self.of(tenant, Table::External).object(subject)
    }

    /// The key prefix of the external subjects that `sponsor` sponsors.
    pub(super) fn sponsored(self, tenant: &TenantId, sponsor: &Object) -> Key {
        self.of(tenant, Table::ExternalBySponsor).object(sponsor)
    }

    pub(super) fn entitlements_by_who(self, tenant: &TenantId, who: &Subject) -> Key {
        self.of(tenant, Table::EntitlementByWho).subject(who)
    }

    pub(super) fn access_request(self, tenant: &TenantId, request: &RequestId) -> Key {
        self.of(tenant, Table::AccessRequest).text(request.as_str())
    }

    pub(super) fn open_requests(self, tenant: &TenantId) -> Key {
        self.of(tenant, Table::OpenRequest)
    }

    pub(super) fn uses_to_judge(self, tenant: &TenantId, who: &Object) -> Key {
        self.of(tenant, Table::UseToJudge).object(who)
    }

    pub(super) fn request_due(self, at: Timestamp, tenant: &TenantId, request: &RequestId) -> Key {
        self.global(Table::RequestDue).time(at).text(tenant.as_str()).text(request.as_str())
    }

    pub(super) fn terms(self, tenant: &TenantId, grant: &GrantId) -> Key {
        self.of(tenant, Table::Terms).text(grant.as_str())
    }

    pub(super) fn grants_by_group(self, tenant: &TenantId, group: &Group) -> Key {
        let key = self.of(tenant, Table::GrantByGroup);
        match group {
            Group::Entitlement(id) => key.text("entitlement").text(id.as_str()),
            Group::Session(label) => key.text("session").text(label.as_str()),
            Group::Tag(label) => key.text("tag").text(label.as_str()),
        }
    }

    pub(super) fn held(self, tenant: &TenantId, entitlement: &EntitlementId, who: &Object) -> Key {
        self.of(tenant, Table::LastHeld).text(entitlement.as_str()).object(who)
    }
}

impl Reads {
    /// Up to `most` live grants of a group.
    pub(super) fn grouped_ids(
        &self,
        tenant: &TenantId,
        group: &Group,
        most: usize,
    ) -> Result<Vec<GrantId>, StoreError> {
        self.last_texts(&self.keys.grants_by_group(tenant, group)).take(most).collect()
    }

    /// Returns when `who` last stopped holding a grant from the entitlement.
    pub(super) fn held_until(
        &self,
        tenant: &TenantId,
        entitlement: &EntitlementId,
        who: &Object,
    ) -> Result<Option<Timestamp>, StoreError> {
        let prefix = self.keys.held(tenant, entitlement, who);
        let Some((key, _)) = self.rows(&prefix).next().transpose()? else { return Ok(None) };
        let at = key.get(prefix.as_bytes().len()..).and_then(<[u8]>::first_chunk);
        let at = at.ok_or_else(|| StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty })?;
        Ok(Some(Timestamp((!u64::from_be_bytes(*at) ^ (1 << 63)).cast_signed())))
    }

    /// The separations of duty of a tenant.
    pub(super) fn separated(&self, tenant: &TenantId) -> Result<Vec<Separation>, StoreError> {
        let rows = self.rows(&self.keys.of(tenant, Table::Separation));
        rows.map(|row| row.and_then(|(key, row)| decode(&key, &row))).collect()
    }

    /// Returns an emergency access request of `who` that still awaits review of its use.
    pub(super) fn first_use_to_judge(&self, tenant: &TenantId, who: &Object) -> Result<Option<RequestId>, StoreError> {
        self.last_texts(&self.keys.uses_to_judge(tenant, who)).next().transpose()
    }

    /// Returns the expiry-index keys of a tenant's pending requests.
    pub(super) fn request_dues_of(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts::<RequestId>(&self.keys.open_requests(tenant)) {
            let request: Option<AccessRequest> = self.get(&self.keys.access_request(tenant, &id?))?;
            let waits = request.filter(|request| request.state == RequestState::Pending);
            dues.extend(waits.map(|request| self.keys.request_due(request.expires, tenant, &request.id)));
        }
        Ok(dues)
    }
}

impl Reader {
    /// Returns a subject's current group memberships, or a refusal if there are too many.
    pub fn memberships(
        &self,
        tenant: &TenantId,
        who: &Object,
        clock: Clock,
    ) -> Read<Result<Memberships, portcullis_machine::Refusal>> {
        elevation::memberships(&**self.reads(), tenant, who, clock)
    }

    /// Returns the object through which the author of a published change expanded their own access, if any.
    pub fn expansion(&self, change: &Change) -> Read<Option<Object>> {
        let before = self.past(Revision(change.revision.0.saturating_sub(1)));
        // The role's previous version may have been compacted.
        portcullis_machine::expansion(&**self.reads(), change, |tenant, role| before.role(tenant, role).ok().flatten())
    }

    /// Previews the current outcome of an access request.
    pub fn preview(
        &self,
        tenant: &TenantId,
        (actor, reason): (&Actor, Option<&Reason>),
        clock: Clock,
        asked: &RequestAccess,
    ) -> Read<Preview> {
        elevation::preview(&**self.reads(), tenant, actor, clock, reason, asked)
    }

    /// Returns up to `most` pending requests that expired at or before `by`.
    pub(super) fn due_requests(&self, by: Timestamp, most: usize) -> Result<Vec<DueRequest>, StoreError> {
        let reads = self.reads();
        reads.due(Table::RequestDue, by, most, |tenant, id: RequestId| {
            let request: Option<AccessRequest> = reads.get(&reads.keys.access_request(&tenant, &id))?;
            let request = request.filter(|request| request.state == RequestState::Pending);
            Ok(request.map(|request| DueRequest { tenant, id, version: request.modified }))
        })
    }
}

/// Returns the grant if it matches, is live and is standing, meaning that it did not come from an access request.
fn standing(
    grant: Grant,
    filter: &GrantFilter,
    terms: impl Fn(&Grant) -> Result<Option<Terms>, StoreError>,
) -> Result<Option<Grant>, StoreError> {
    if !filter.matches(&grant) || !grant.state.is_live() {
        return Ok(None);
    }
    let was_asked_for = terms(&grant)?.is_some_and(|terms| terms.entitlement.is_some());
    Ok(Some(grant).filter(|_| !was_asked_for))
}

impl LatestReader {
    /// An external subject.
    pub fn external(&self, tenant: &TenantId, subject: &Object) -> Result<Option<External>, StoreError> {
        self.get(&self.keys().external(tenant, subject))
    }

    /// Lists a tenant's external subjects, ordered by subject.
    pub fn externals(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<External>, StoreError> {
        self.page(&self.keys().of(tenant, Table::External), after, most, |key, row| decode(key, row).map(Some))
    }

    /// Whether a role applies only when it was granted through an access request.
    pub fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Result<bool, StoreError> {
        Ok(self.get::<()>(&self.keys().elevated_only(tenant, role))?.is_some())
    }

    /// Lists a tenant's matching live grants that did not come from an access request, ordered by ID.
    pub fn standing_grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Grant>, StoreError> {
        let terms = |grant: &Grant| self.terms(tenant, &grant.id);
        let grants = self.keys().of(tenant, Table::Grant);
        self.page(&grants, after, most, |key, row| standing(decode(key, row)?, filter, terms))
    }

    /// Returns a tenant's separations of duty, ordered by ID.
    pub fn separations(&self, tenant: &TenantId) -> Result<Vec<Separation>, StoreError> {
        let most = limit::SEPARATIONS_MAX;
        let sets = self.keys().of(tenant, Table::Separation);
        Ok(self.page(&sets, None, most, |key, row| decode(key, row).map(Some))?.items)
    }

    /// An entitlement.
    pub fn entitlement(&self, tenant: &TenantId, id: &EntitlementId) -> Result<Option<Entitlement>, StoreError> {
        self.get(&self.keys().entitlement(tenant, id))
    }

    /// Lists a tenant's entitlements, ordered by ID.
    pub fn entitlements(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Entitlement>, StoreError> {
        self.page(&self.keys().of(tenant, Table::Entitlement), after, most, |key, row| decode(key, row).map(Some))
    }

    /// Lists the entitlements that name any of `subjects`, ordered by ID.
    pub fn entitlements_of<'a>(
        &self,
        tenant: &TenantId,
        subjects: impl Iterator<Item = &'a Subject>,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Entitlement>, StoreError> {
        let lists: Vec<Key> = subjects.map(|subject| self.keys().entitlements_by_who(tenant, subject)).collect();
        self.page_of_lists(&lists, after, most, |id: &EntitlementId| self.entitlement(tenant, id))
    }

    /// A request for access.
    pub fn access_request(&self, tenant: &TenantId, id: &RequestId) -> Result<Option<AccessRequest>, StoreError> {
        self.get(&self.keys().access_request(tenant, id))
    }

    /// Returns a grant's constraints other than its time window, if it has any.
    pub fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Terms>, StoreError> {
        self.get(&self.keys().terms(tenant, grant))
    }
}

impl HistoricalReader {
    /// Returns an external subject as of this revision.
    pub fn external(&self, tenant: &TenantId, subject: &Object) -> Result<Option<External>, HistoryError> {
        self.get(tenant, &self.reads.keys.external(tenant, subject))
    }

    /// Lists a tenant's external subjects as of this revision, ordered by subject.
    pub fn externals(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<External>, HistoryError> {
        self.page(tenant, Table::External, after, most, |key, row| decode(key, row).map(Some))
    }

    /// Whether, at this revision, a role applied only when it was granted through an access request.
    pub fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Result<bool, HistoryError> {
        Ok(self.get::<()>(tenant, &self.reads.keys.elevated_only(tenant, role))?.is_some())
    }

    /// Lists a tenant's matching grants that were live and did not come from an access request, ordered by ID.
    pub fn standing_grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Grant>, HistoryError> {
        let terms = |grant: &Grant| self.reads.get::<Terms>(&self.reads.keys.terms(tenant, &grant.id));
        self.page(tenant, Table::Grant, after, most, |key, row| {
            // A grant's origin never changes, so its current constraints can be used.
            standing(decode(key, row)?, filter, terms)
        })
    }

    /// Returns a tenant's separations of duty, ordered by ID.
    pub fn separations(&self, tenant: &TenantId) -> Result<Vec<Separation>, HistoryError> {
        let most = limit::SEPARATIONS_MAX;
        Ok(self.page(tenant, Table::Separation, None, most, |key, row| decode(key, row).map(Some))?.items)
    }

    /// An entitlement.
    pub fn entitlement(&self, tenant: &TenantId, id: &EntitlementId) -> Result<Option<Entitlement>, HistoryError> {
        self.get(tenant, &self.reads.keys.entitlement(tenant, id))
    }

    /// Lists a tenant's entitlements, ordered by ID.
    pub fn entitlements(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<Entitlement>, HistoryError> {
        self.page(tenant, Table::Entitlement, after, most, |key, row| decode(key, row).map(Some))
    }

    /// A request for access.
    pub fn access_request(&self, tenant: &TenantId, id: &RequestId) -> Result<Option<AccessRequest>, HistoryError> {
        self.get(tenant, &self.reads.keys.access_request(tenant, id))
    }

    /// Lists a tenant's requests that match `filter` and satisfy `is_wanted`, ordered by ID.
    pub fn access_requests(
        &self,
        tenant: &TenantId,
        filter: &RequestFilter,
        is_wanted: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Page<AccessRequest>, HistoryError> {
        let wanted = |request: &AccessRequest| filter.matches(request) && is_wanted(request);
        self.page(tenant, Table::AccessRequest, after, most, |key, row| Ok(Some(decode(key, row)?).filter(wanted)))
    }

    /// Returns a grant's constraints other than its time window as of this revision, if it had any.
    pub fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Terms>, HistoryError> {
        self.get(tenant, &self.reads.keys.terms(tenant, grant))
    }
}
