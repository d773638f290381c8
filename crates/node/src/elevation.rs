//! Lists of entitlements and requests, and what a request would come to.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::Refusal;
use portcullis_machine::elevation::{Memberships, Preview, RequestAccess, asked};
use portcullis_model::{
    AccessRequest, Actor, Entitlement, EntitlementId, External, Grant, GrantFilter, GrantId, Object, Reason,
    RequestFilter, RequestId, RoleId, Separation, Subject, TenantId, Terms,
};
use portcullis_storage::state::{Page, Past, PastError, Present, StoreError};

use crate::list::{Listed, Source};
use crate::node::Node;
use crate::view::ViewError;

/// How somebody came to a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It was given without a request.
    Given,
    /// It was asked for.
    AskedFor,
    /// It was taken in an emergency, to be reviewed after its use.
    Emergency,
}

/// Something that one can have a part in without any right over its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern<'a> {
    /// An entitlement concerns those who may ask by it.
    Entitlement(&'a EntitlementId),
    /// A request, and the grant of the same id, concern who has it, who asked for it, and who has reviewed it.
    Access(&'a GrantId),
}

/// Why it is not known what somebody is in.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// It is too much.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This node cannot read its state.
    #[error(transparent)]
    View(#[from] ViewError),
}

/// Somebody who may be asked about requests.
pub struct Reviewer {
    tenant: TenantId,
    who: Subject,
    /// Itself, and every group that it is in.
    groups: BTreeSet<Subject>,
    present: Present,
    /// Many requests are made under the same few.
    known: RefCell<BTreeMap<EntitlementId, Option<Entitlement>>>,
}

impl Node {
    /// How somebody came to a grant, which never changes. Blocks on the disk.
    pub fn origin(&self, tenant: &TenantId, grant: &GrantId) -> Result<Origin, ViewError> {
        let read = || {
            let present = self.reader.present()?;
            if present.terms(tenant, grant)?.is_none_or(|terms| terms.entitlement.is_none()) {
                return Ok(Origin::Given);
            }
            let request = present.access_request(tenant, grant)?;
            let is_emergency = request.is_some_and(|request| request.is_emergency());
            Ok(if is_emergency { Origin::Emergency } else { Origin::AskedFor })
        };
        read().map_err(|error: StoreError| ViewError::failed(&error))
    }

    /// Whether somebody has a part in something. Nobody has in what does not exist.
    pub fn concerns(
        &self,
        source: &Source,
        tenant: &TenantId,
        concern: Concern<'_>,
        who: &Subject,
    ) -> Result<bool, MembershipError> {
        match concern {
            Concern::Entitlement(id) => {
                let found = self.entitlement(source, tenant, id)?.found;
                let (Some(entitlement), Subject::Object(who)) = (found, who) else { return Ok(false) };
                Ok(self.memberships(tenant, who)?.is_among(&entitlement.policy.who))
            }
            Concern::Access(id) => {
                let holds = self.grant(source, tenant, id)?.found.is_some_and(|grant| grant.subject == *who);
                let request = self.access_request(source, tenant, id)?.found;
                Ok(holds || request.is_some_and(|request| has_part_in(&request, who)))
            }
        }
    }

    /// Whether a role counts only where it was asked for.
    pub fn is_elevated_only(
        &self,
        source: &Source,
        tenant: &TenantId,
        role: &RoleId,
    ) -> Result<Listed<bool>, ViewError> {
        source.read(|past| past.is_elevated_only(tenant, role), |present| present.is_elevated_only(tenant, role))
    }

    /// Live grants that match and that nobody asked for.
    pub fn standing_grants(
        &self,
        source: &Source,
        tenant: &TenantId,
        filter: &GrantFilter,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<Grant>>, ViewError> {
        source.read(
            |past| past.standing_grants(tenant, filter, after, most),
            |present| present.standing_grants(tenant, filter, after, most),
        )
    }

    /// An external subject.
    pub fn external(
        &self,
        source: &Source,
        tenant: &TenantId,
        subject: &Object,
    ) -> Result<Listed<Option<External>>, ViewError> {
        source.read(|past| past.external(tenant, subject), |present| present.external(tenant, subject))
    }

    /// External subjects.
    pub fn externals(
        &self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<External>>, ViewError> {
        source.read(|past| past.externals(tenant, after, most), |present| present.externals(tenant, after, most))
    }

    /// The separations of duty of a tenant.
    pub fn separations(&self, source: &Source, tenant: &TenantId) -> Result<Listed<Vec<Separation>>, ViewError> {
        source.read(|past| past.separations(tenant), |present| present.separations(tenant))
    }

    /// An entitlement.
    pub fn entitlement(
        &self,
        source: &Source,
        tenant: &TenantId,
        id: &EntitlementId,
    ) -> Result<Listed<Option<Entitlement>>, ViewError> {
        source.read(|past| past.entitlement(tenant, id), |present| present.entitlement(tenant, id))
    }

    /// Entitlements.
    pub fn entitlements(
        &self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<Entitlement>>, ViewError> {
        source.read(|past| past.entitlements(tenant, after, most), |present| present.entitlements(tenant, after, most))
    }

    /// The entitlements that somebody may ask for. As of now, whatever was asked for.
    pub fn entitlements_of(
        &self,
        source: &Source,
        tenant: &TenantId,
        who: &Object,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<Entitlement>>, MembershipError> {
        let groups = self.memberships(tenant, who)?;
        let found = |present: &Present| present.entitlements_of(tenant, groups.iter(), after, most);
        let now = |_: &Past| self.reader.present().and_then(|present| found(&present)).map_err(PastError::from);
        Ok(source.read(now, found)?)
    }

    /// A request for access.
    pub fn access_request(
        &self,
        source: &Source,
        tenant: &TenantId,
        id: &RequestId,
    ) -> Result<Listed<Option<AccessRequest>>, ViewError> {
        source.read(|past| past.access_request(tenant, id), |present| present.access_request(tenant, id))
    }

    /// Requests that match, of which `is_wanted` is true, and that wait for a reviewer if one is given.
    pub fn access_requests(
        &self,
        source: &Source,
        tenant: &TenantId,
        (filter, reviewer): (&RequestFilter, Option<&Reviewer>),
        is_wanted: &dyn Fn(&AccessRequest) -> bool,
        after: Option<&[u8]>,
        most: usize,
    ) -> Result<Listed<Page<AccessRequest>>, ViewError> {
        let groups = reviewer.map(|reviewer| &reviewer.groups);
        let is_wanted =
            |request: &AccessRequest| is_wanted(request) && reviewer.is_none_or(|reviewer| reviewer.is_asked(request));
        source.read(
            |past| past.access_requests(tenant, filter, &is_wanted, after, most),
            |present| present.access_requests(tenant, (filter, groups), &is_wanted, after, most),
        )
    }

    /// Somebody who may be asked about requests, as of now.
    pub fn reviewer(&self, tenant: &TenantId, who: &Subject) -> Result<Reviewer, MembershipError> {
        let groups = match who {
            Subject::Object(object) => self.memberships(tenant, object)?.iter().cloned().collect(),
            Subject::Userset { .. } | Subject::Wildcard(_) => BTreeSet::new(),
        };
        let present = self.reader.present().map_err(|error| ViewError::failed(&error))?;
        Ok(Reviewer { tenant: tenant.clone(), who: who.clone(), groups, present, known: RefCell::default() })
    }

    /// What a grant is under beside its window, if anything.
    pub fn terms(
        &self,
        source: &Source,
        tenant: &TenantId,
        grant: &GrantId,
    ) -> Result<Listed<Option<Terms>>, ViewError> {
        source.read(|past| past.terms(tenant, grant), |present| present.terms(tenant, grant))
    }

    /// Returns the terms that a grant had after the change that last modified it. Once that history is compacted, returns the
    /// current terms.
    pub fn terms_of(&self, tenant: &TenantId, grant: &Grant) -> Result<Option<Terms>, ViewError> {
        let terms = match self.reader.past(grant.modified).terms(tenant, &grant.id) {
            Err(PastError::Compacted { .. }) => {
                self.reader.present().and_then(|present| present.terms(tenant, &grant.id)).map_err(PastError::from)
            }
            terms => terms,
        };
        Ok(terms?)
    }

    /// What a request for access would come to now. Nothing is changed.
    pub fn preview(
        &self,
        tenant: &TenantId,
        by: (&Actor, Option<&Reason>),
        asked: &RequestAccess,
    ) -> Result<Preview, ViewError> {
        self.reader.preview(tenant, by, self.wall(), asked).map_err(|error| ViewError::failed(&error))
    }

    pub(crate) fn memberships(&self, tenant: &TenantId, who: &Object) -> Result<Memberships, MembershipError> {
        Ok(self.reader.memberships(tenant, who, self.wall()).map_err(|error| ViewError::failed(&error))??)
    }
}

impl Reviewer {
    /// Whether a request waits for it.
    fn is_asked(&self, request: &AccessRequest) -> bool {
        if has_part_in(request, &self.who) {
            return false;
        }
        let mut known = self.known.borrow_mut();
        let entitlement = known.entry(request.entitlement.clone()).or_insert_with(|| {
            // What cannot be read is asked of nobody.
            self.present.entitlement(&self.tenant, &request.entitlement).ok().flatten()
        });
        entitlement.as_ref().is_some_and(|one| asked(request, one).any(|reviewer| self.groups.contains(reviewer)))
    }
}

/// Whether a request is somebody's own, or it has spoken about it.
fn has_part_in(request: &AccessRequest, who: &Subject) -> bool {
    let is_own = request.requester() == who || Subject::Object(request.beneficiary.clone()) == *who;
    is_own || request.reviews.iter().any(|review| review.by.person() == who)
}
