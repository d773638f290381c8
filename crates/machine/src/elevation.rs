//! Elevation: roles are requested, approved and granted in one state machine, so there is no second system to keep in
//! sync.
//!
//! Each step is one command. The commit of the last approval also creates the grant. Of two conflicting steps, the
//! first to commit wins and the other gets a specific refusal. Nothing depends on a timer: each command checks
//! deadlines against its own timestamp, and the leader's expiry commands only record them.
//!
//! INVARIANT: when a grant is created, it is no wider than its entitlement.

pub mod access_review;
mod approval;
mod close;
mod condition;
mod edit_entitlement;
mod edit_role;
mod elevated_role;
mod eligibility;
mod end;
mod entitle;
mod expire;
mod extend;
mod external;
mod holding;
mod labelled;
mod locked;
mod membership;
mod narrowing;
mod period;
mod preview;
mod refusal;
mod renewal;
mod request;
mod request_terms;
mod retract;
mod review;
mod rules;
mod separation;
mod strict;
mod target;
mod weakening;
mod wording;

use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, Entitlement, EntitlementId, External, GrantId, Label, Object,
    ReviewedGrant, RoleId, Separation, SeparationId, Subject, TenantId, Terms,
};
use serde::{Deserialize, Serialize};

use access_review::{CompleteReview, CreateReview, DecideReview, EndReview};
pub use approval::asked;
pub(crate) use approval::is_undecided;
pub use close::CloseRequest;
pub use condition::precompile_conditions;
pub use edit_entitlement::{EditEntitlement, Setting};
pub use edit_role::{EditRole, SetEdit};
pub use elevated_role::{RoleContents, WriteRole, is_elevated_only};
pub(crate) use elevated_role::{check_direct_grant, check_inheritance, kept};
pub(crate) use eligibility::{end_if_ineligible, end_ineligible};
pub use end::{EndGrant, Ending};
pub(crate) use entitle::check_policy;
pub use entitle::{DeleteEntitlement, PutEntitlement, WriteEntitlement};
pub use expire::{DueRequest, ExpireRequests};
pub use extend::{ExtendGrant, Extension};
pub use external::{ChangeContract, RegisterExternal, RemoveExternal};
pub(crate) use external::{contract_end, within_contract};
pub use labelled::{GrantLabelled, RevokeLabelled};
pub(crate) use membership::lies_within;
pub use membership::{Memberships, memberships};
pub use preview::{Preview, preview};
pub use refusal::Refusal;
pub use renewal::ReviewRenewal;
pub use request::{RequestAccess, RequestWithKeepAlive};
pub use request_terms::{ApprovalRules, RequestTerms};
pub(crate) use request_terms::{keep_approval_rules, remove_reviews};
pub use retract::RetractReview;
pub use review::ReviewRequest;
pub(crate) use review::is_for;
pub(crate) use separation::separates;
pub use separation::{CreateSeparation, DeleteSeparation};
pub(crate) use separation::{check_grant, check_grant_beside, check_role};
pub use strict::{StrictRequest, effective_permissions};
pub use target::{DeleteTarget, Mirror, Progress, ReportTarget, Target};

use crate::command::{Context, Decided, Stop};
use crate::{State, Touch, WriteSet, since};

/// An elevation command. In the audit log, each is named after its API call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::VariantNames)]
pub enum Elevation {
    /// Creates or updates an entitlement.
    PutEntitlement(Box<PutEntitlement>),
    /// Deletes an entitlement.
    DeleteEntitlement(DeleteEntitlement),
    /// Requests a role.
    #[strum(serialize = "CreateAccessRequest")]
    Request(Box<RequestAccess>),
    /// Approves or denies a request.
    #[strum(serialize = "ReviewAccessRequest")]
    Review(ReviewRequest),
    /// Ends a request without a decision.
    #[strum(serialize = "CloseAccessRequest")]
    Close(CloseRequest),
    /// Expires requests that were not decided in time.
    #[strum(serialize = "ExpireAccessRequests")]
    ExpireRequests(ExpireRequests),
    /// Extends a grant.
    #[strum(serialize = "ExtendGrant")]
    Extend(Box<ExtendGrant>),
    /// Relinquishes a grant, or consumes one use of it.
    #[strum(serialize = "EndGrant")]
    End(EndGrant),
    /// Grants a role with a session or tags.
    #[strum(serialize = "CreateGrant")]
    Grant(Box<GrantLabelled>),
    /// Revokes grants by filter, session or tag.
    #[strum(serialize = "RevokeGrants")]
    Revoke(RevokeLabelled),
    /// Creates a separation-of-duty constraint.
    #[strum(serialize = "CreateSeparation")]
    Separate(CreateSeparation),
    /// Deletes a separation-of-duty constraint.
    #[strum(serialize = "DeleteSeparation")]
    Join(DeleteSeparation),
    /// Creates or updates a role, and sets whether it is elevated-only.
    WriteRole(WriteRole),
    /// Registers a subject as external.
    #[strum(serialize = "CreateExternalSubject")]
    RegisterExternal(RegisterExternal),
    /// Changes an external subject's contract end or sponsor.
    #[strum(serialize = "UpdateExternalSubject")]
    ChangeContract(ChangeContract),
    /// Unregisters an external subject.
    #[strum(serialize = "DeleteExternalSubject")]
    RemoveExternal(RemoveExternal),
    /// Creates an access review.
    #[strum(serialize = "CreateAccessReview")]
    CreateReview(Box<CreateReview>),
    /// Certifies or revokes grants in an access review.
    #[strum(serialize = "DecideAccessReview")]
    DecideReview(DecideReview),
    /// Ends an access review before it is due.
    #[strum(serialize = "EndAccessReview")]
    EndReview(EndReview),
    /// Completes an access review that is due.
    #[strum(serialize = "CompleteAccessReview")]
    CompleteReview(CompleteReview),
    /// Creates or updates an entitlement, and sets whether it is strict.
    #[strum(serialize = "PutEntitlement")]
    WriteEntitlement(Box<WriteEntitlement>),
    /// Changes some fields of an entitlement.
    EditEntitlement(EditEntitlement),
    /// Changes some fields of a role.
    EditRole(Box<EditRole>),
    /// Approves or denies the renewal of a grant.
    #[strum(serialize = "ReviewAccessRequest")]
    ReviewRenewal(Box<ReviewRenewal>),
    /// Takes back the caller's review of an open request.
    RetractReview(RetractReview),
    /// Records a broker's report on a target.
    ReportTarget(Box<ReportTarget>),
    /// Deletes a target.
    DeleteTarget(DeleteTarget),
    /// Requests a role whose grant lapses without keep-alives.
    #[strum(serialize = "CreateAccessRequest")]
    RequestWithKeepAlive(Box<RequestWithKeepAlive>),
}

/// A change to elevation state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    /// Creates or replaces an entitlement.
    Entitlement(Box<Entitlement>),
    /// Deletes an entitlement.
    NoEntitlement(EntitlementId),
    /// Creates or updates a request.
    Request(Box<AccessRequest>),
    /// Sets a grant's constraints.
    Terms(Box<Terms>),
    /// Creates a separation-of-duty constraint.
    Separation(Box<Separation>),
    /// Deletes a separation-of-duty constraint.
    NoSeparation(SeparationId),
    /// Marks a role as elevated-only.
    ElevatedOnly(RoleId),
    /// Removes the elevated-only mark from an updated or deleted role.
    NotElevatedOnly(RoleId),
    /// Creates or updates an external subject.
    External(Box<External>),
    /// Unregisters an external subject.
    NoExternal(Object),
    /// Creates or updates an access review.
    AccessReview(Box<AccessReview>),
    /// Adds a grant to an access review, or records the decision on it.
    ReviewedGrant(Box<ReviewedGrant>),
    /// Marks an entitlement for this role as strict.
    Strict(EntitlementId, RoleId),
    /// Removes the strict mark from an updated or deleted entitlement.
    NotStrict(EntitlementId),
    /// Sets the additional state of a request under a strict entitlement.
    StrictRequest(Box<StrictRequest>),
    /// Creates or updates a target.
    Target(Box<Target>),
    /// Deletes a target.
    NoTarget(Label),
    /// Sets the progress of a grant in a target.
    Mirror(Box<Mirror>),
    /// Records that a grant is not in a target.
    NoMirror(Label, GrantId),
    /// Sets the keep-alive interval, in milliseconds, that a pending request asks for.
    RequestKeepAlive(GrantId, u64),
    /// Sets the terms that a request keeps.
    RequestTerms(Box<RequestTerms>),
}

/// The fields of a grant that checks read. Commands that create a grant include them, so that readers know what may be
/// added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight {
    /// The subject.
    pub subject: Subject,
    /// The role.
    pub role: RoleId,
    /// The scope.
    pub scope: Object,
}

/// A secondary index key of grants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// The entitlement that they were made under.
    Entitlement(EntitlementId),
    /// Their session.
    Session(Label),
    /// One of their tags.
    Tag(Label),
}

/// Runs `$body` on whichever step `$self` holds.
macro_rules! each {
    ($self:expr, $step:ident => $body:expr) => {
        match $self {
            Elevation::PutEntitlement($step) => $body,
            Elevation::DeleteEntitlement($step) => $body,
            Elevation::Request($step) => $body,
            Elevation::Review($step) => $body,
            Elevation::Close($step) => $body,
            Elevation::ExpireRequests($step) => $body,
            Elevation::Extend($step) => $body,
            Elevation::End($step) => $body,
            Elevation::Grant($step) => $body,
            Elevation::Revoke($step) => $body,
            Elevation::Separate($step) => $body,
            Elevation::Join($step) => $body,
            Elevation::WriteRole($step) => $body,
            Elevation::RegisterExternal($step) => $body,
            Elevation::ChangeContract($step) => $body,
            Elevation::RemoveExternal($step) => $body,
            Elevation::CreateReview($step) => $body,
            Elevation::DecideReview($step) => $body,
            Elevation::EndReview($step) => $body,
            Elevation::CompleteReview($step) => $body,
            Elevation::WriteEntitlement($step) => $body,
            Elevation::EditEntitlement($step) => $body,
            Elevation::EditRole($step) => $body,
            Elevation::ReviewRenewal($step) => $body,
            Elevation::RetractReview($step) => $body,
            Elevation::ReportTarget($step) => $body,
            Elevation::DeleteTarget($step) => $body,
            Elevation::RequestWithKeepAlive($step) => $body,
        }
    };
}

impl Elevation {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        each!(self, step => step.write_set(tenant))
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        each!(self, step => step.decide(context))
    }

    /// Returns whether the leader issues this command itself, across tenants.
    pub(crate) fn is_system_command(&self) -> bool {
        matches!(self, Self::ExpireRequests(_) | Self::CompleteReview(_))
    }
}

impl Elevation {
    /// Returns the cluster version that introduced this step.
    pub fn since(&self) -> u32 {
        match self {
            Self::WriteEntitlement(_) | Self::ReviewRenewal(_) => since::STRICT_ENTITLEMENTS,
            Self::EditEntitlement(_) | Self::EditRole(_) | Self::RetractReview(_) => since::EDITS,
            Self::ReportTarget(_) | Self::DeleteTarget(_) => since::TARGETS,
            Self::RequestWithKeepAlive(_) => since::REQUESTED_KEEP_ALIVE,
            _ => since::ELEVATION,
        }
    }

    /// Sets the id of the object that this step creates. The leader calls it if the caller gave no id.
    #[must_use]
    pub fn named(mut self, id: GrantId) -> Self {
        match &mut self {
            Self::Request(step) => step.id = id,
            Self::RequestWithKeepAlive(step) => step.request.id = id,
            Self::Grant(step) => step.grant.id = id,
            Self::CreateReview(step) => {
                step.id = AccessReviewId::new(id.as_str()).expect("INVARIANT: an id that was made is short");
            }
            Self::PutEntitlement(_)
            | Self::DeleteEntitlement(_)
            | Self::Review(_)
            | Self::Close(_)
            | Self::ExpireRequests(_)
            | Self::Extend(_)
            | Self::End(_)
            | Self::Revoke(_)
            | Self::Separate(_)
            | Self::Join(_)
            | Self::WriteRole(_)
            | Self::RegisterExternal(_)
            | Self::ChangeContract(_)
            | Self::RemoveExternal(_)
            | Self::DecideReview(_)
            | Self::EndReview(_)
            | Self::WriteEntitlement(_)
            | Self::EditEntitlement(_)
            | Self::EditRole(_)
            | Self::ReviewRenewal(_)
            | Self::RetractReview(_)
            | Self::ReportTarget(_)
            | Self::DeleteTarget(_)
            | Self::CompleteReview(_) => {}
        }
        self
    }
}

impl Group {
    /// Returns the index keys for a grant with these constraints.
    pub fn of(terms: &Terms) -> impl Iterator<Item = Self> + use<'_> {
        let entitlement = terms.entitlement.iter().cloned().map(Self::Entitlement);
        let session = terms.session.iter().cloned().map(Self::Session);
        entitlement.chain(session).chain(terms.tags.iter().cloned().map(Self::Tag))
    }
}

impl Sight {
    /// Returns the write-set entry for the grant with this id and these fields.
    fn touch(&self, tenant: &TenantId, id: &GrantId) -> Touch {
        let Self { subject, role, scope } = self.clone();
        Touch::WholeGrant { tenant: tenant.clone(), id: id.clone(), subject, role, scope }
    }
}
