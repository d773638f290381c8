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
pub(crate) mod condition;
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
pub(crate) mod membership;
mod narrowing;
pub(crate) mod period;
mod preview;
mod refusal;
pub(crate) mod relay;
mod renewal;
mod request;
mod request_terms;
mod retract;
mod review;
pub(crate) mod rules;
mod separation;
mod strict;
mod target;
mod weakening;

use portcullis_model::{
    AccessRequest, AccessReview, Entitlement, EntitlementId, External, Grant, GrantConstraints, GrantId, Label, Object,
    ReviewedGrant, RoleId, Separation, SeparationId, Subject, TenantId, Verdict,
};
use serde::{Deserialize, Serialize};

use access_review::{CompleteReview, CreateReview, DecideReview, EndReview};
pub use approval::current_reviewers;
pub(crate) use approval::is_undecided;
pub use close::CloseRequest;
pub(crate) use close::{cancel, is_pending_of};
pub(crate) use condition::condition_texts;
pub use condition::precompile_conditions;
pub use edit_entitlement::{EditEntitlement, Setting};
pub use edit_role::{EditRole, SetEdit};
pub use elevated_role::{RoleContents, WriteRole, is_elevated_only};
pub(crate) use elevated_role::{check_direct_grant, check_inheritance, kept, state_changes};
pub(crate) use eligibility::{end_if_ineligible, end_ineligible};
pub use end::{EndGrant, Ending};
pub(crate) use entitle::check_policy;
pub use entitle::{DeleteEntitlement, PutEntitlement, WriteEntitlement};
pub use expire::{DueRequest, ExpireRequests};
pub use extend::{ExtendGrant, Extension};
pub use external::{ChangeContract, RegisterExternal, RemoveExternal};
pub(crate) use external::{contract_end, within_contract};
pub use labelled::{GrantLabelled, RevokeLabelled};
pub use locked::is_access_locked;
pub(crate) use membership::lies_within;
pub use membership::{Memberships, memberships};
pub(crate) use narrowing::narrow;
pub use preview::{Preview, ReviewOf, preview, preview_last_approval, preview_review};
pub use refusal::Refusal;
pub use renewal::{ReviewRenewal, approved_renewals};
pub use request::{RequestAccess, RequestWithKeepAlive};
pub use request_terms::{ApprovalRules, RequestTerms};
pub(crate) use request_terms::{keep_approval_rules, remove_reviews};
pub use retract::RetractReview;
pub use review::ReviewRequest;
pub(crate) use review::is_for;
pub(crate) use separation::separates;
pub use separation::{CreateSeparation, DeleteSeparation};
pub(crate) use separation::{check_grant, check_grant_beside, check_holders, check_role};
pub use strict::{StrictRequest, effective_permissions};
pub use target::{DeleteTarget, Mirror, Progress, ReportTarget, Target};
pub(crate) use weakening::completes;

pub use crate::invariant::admission::{CallerGroups, RequestGroups};

use crate::Touch;
use crate::command::Context;
use crate::command::declaration::commands;
use crate::outcome::{GrantOrRequest, WrittenExternal, WrittenRole};

commands! {
    /// An elevation command. In the audit log, each is named after its API call.
    pub enum Elevation as it in crate::Command::Elevate {
        PutEntitlement(Box<PutEntitlement>) -> Box<Entitlement> =
            tenant(AddsAlso, Quota::Entitlement(it, None), Stamps, Writes);
        DeleteEntitlement(DeleteEntitlement) -> () = tenant(AddsNot, Free, Stamps, Removes);
        #[strum(serialize = "CreateAccessRequest")]
        Request(Box<RequestAccess>) -> Box<AccessRequest> =
            tenant(AddsAlso, Quota::Approval, Grants, Writes).involving(Everyone);
        #[strum(serialize = "ReviewAccessRequest")]
        Review(ReviewRequest) -> Box<AccessRequest> = match it.verdict {
            Verdict::Approve => tenant(AddsAlso, Quota::Review(it), Grants, Writes).involving(Everyone),
            Verdict::Deny => tenant(AddsNot, Quota::Review(it), Stamps, Removes).involving(Caller),
        };
        #[strum(serialize = "CloseAccessRequest")]
        Close(CloseRequest) -> Box<AccessRequest> = {
            let parties = if it.how == portcullis_model::Close::Withdraw { CallerUnlessHolder } else { Parties::None };
            tenant(AddsNot, Free, Stamps, Removes).involving(parties)
        };
        #[strum(serialize = "ExpireAccessRequests")]
        ExpireRequests(ExpireRequests) = shard(AddsNot, Stamps, Ignored);
        #[strum(serialize = "ExtendGrant")]
        Extend(Box<ExtendGrant>) -> GrantOrRequest = {
            // A renewal may become a request, so its caller is a party even if it acts by a right.
            let parties = if it.by_right && it.how == Extension::KeepAlive { Holder } else { Everyone };
            tenant(AddsAlso, Free, Grants, Writes).involving(parties)
        };
        #[strum(serialize = "EndGrant")]
        End(EndGrant) -> GrantOrRequest = {
            let (intent, parties) = match it.how {
                Ending::Relinquish => (Ends, if it.by_right { Parties::None } else { CallerUnlessHolder }),
                Ending::Consume => (Writes, if it.by_right { Holder } else { Caller }),
            };
            tenant(AddsNot, Free, Stamps, intent).involving(parties)
        };
        #[strum(serialize = "CreateGrant")]
        Grant(Box<GrantLabelled>) -> Box<Grant> = tenant(AddsOnly, Quota::Grant, Grants, Writes);
        #[strum(serialize = "RevokeGrants")]
        Revoke(RevokeLabelled) -> Vec<GrantId> = {
            let has_label = it.session.is_some() || it.tag.is_some();
            tenant(AddsNot, Free, Stamps, if has_label { EndsLabelled(it) } else { RemovesAll })
        };
        #[strum(serialize = "CreateSeparation")]
        Separate(CreateSeparation) -> () = tenant(AddsNot, Free, Stamps, Writes);
        #[strum(serialize = "DeleteSeparation")]
        Join(DeleteSeparation) -> () = tenant(AddsNot, Free, Stamps, Writes);
        WriteRole(WriteRole) -> WrittenRole = match &it.role {
            RoleContents::New(_) => tenant(AddsOnly, Bytes, Stamps, Removes),
            RoleContents::Changed(role) => {
                tenant(AddsNot, Quota::Role(role, Some(it.elevated_only)), Stamps, Removes)
            }
        };
        #[strum(serialize = "CreateExternalSubject")]
        RegisterExternal(RegisterExternal) -> WrittenExternal = tenant(AddsNot, Free, Stamps, MayEnd);
        #[strum(serialize = "UpdateExternalSubject")]
        ChangeContract(ChangeContract) -> WrittenExternal =
            tenant(AddsNot, Free, Stamps, if it.until.is_some() { MayEnd } else { Writes });
        #[strum(serialize = "DeleteExternalSubject")]
        RemoveExternal(RemoveExternal) -> () = tenant(AddsNot, Free, Stamps, Writes);
        #[strum(serialize = "CreateAccessReview")]
        CreateReview(Box<CreateReview>) -> Box<AccessReview> = tenant(AddsOnly, Narrows, Grants, Writes);
        #[strum(serialize = "DecideAccessReview")]
        DecideReview(DecideReview) -> Box<AccessReview> = {
            let intent = if it.fate == portcullis_model::ReviewOutcome::Revoke { Ends } else { Writes };
            tenant(AddsNot, Free, Stamps, intent).involving(Caller)
        };
        #[strum(serialize = "EndAccessReview")]
        EndReview(EndReview) -> Box<AccessReview> = tenant(AddsNot, Free, Stamps, MayEnd);
        #[strum(serialize = "CompleteAccessReview")]
        CompleteReview(CompleteReview) = shard(AddsNot, Stamps, Removes);
        #[strum(serialize = "PutEntitlement")]
        WriteEntitlement(Box<WriteEntitlement>) -> Box<Entitlement> =
            tenant(AddsAlso, Quota::Entitlement(&it.put, Some(it.strict)), Stamps, Writes);
        EditEntitlement(EditEntitlement) -> Box<Entitlement> =
            tenant(AddsAlso, Quota::EntitlementEdit(it), Stamps, Writes);
        EditRole(Box<EditRole>) -> WrittenRole = tenant(AddsNot, Quota::RoleEdit(it), Stamps, Removes);
        #[strum(serialize = "ReviewAccessRequest")]
        ReviewRenewal(Box<ReviewRenewal>) -> Box<AccessRequest> = match it.review.verdict {
            Verdict::Approve => tenant(AddsAlso, Free, Grants, Writes).involving(Everyone),
            Verdict::Deny => tenant(AddsNot, Free, Stamps, Removes).involving(Caller),
        };
        RetractReview(RetractReview) -> Box<AccessRequest> =
            tenant(AddsNot, Free, Stamps, Removes).involving(Caller);
        ReportTarget(Box<ReportTarget>) -> Vec<GrantId> = tenant(AddsNot, Free, Stamps, Writes);
        DeleteTarget(DeleteTarget) -> Vec<GrantId> = tenant(AddsNot, Free, Stamps, Writes);
        #[strum(serialize = "CreateAccessRequest")]
        RequestWithKeepAlive(Box<RequestWithKeepAlive>) -> Box<AccessRequest> =
            tenant(AddsAlso, Quota::Approval, Grants, Writes).involving(Everyone);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    Entitlement(Box<Entitlement>),
    NoEntitlement(EntitlementId),
    Request(Box<AccessRequest>),
    /// Sets a grant's constraints.
    Terms(Box<GrantConstraints>),
    Separation(Box<Separation>),
    NoSeparation(SeparationId),
    ElevatedOnly(RoleId),
    /// Removes the elevated-only mark from an updated or deleted role.
    NotElevatedOnly(RoleId),
    External(Box<External>),
    NoExternal(Object),
    AccessReview(Box<AccessReview>),
    /// Adds a grant to an access review, or records the decision on it.
    ReviewedGrant(Box<ReviewedGrant>),
    /// Marks an entitlement for this role as strict.
    Strict(EntitlementId, RoleId),
    /// Removes the strict mark from an updated or deleted entitlement.
    NotStrict(EntitlementId),
    /// Sets the additional state of a request under a strict entitlement.
    StrictRequest(Box<StrictRequest>),
    Target(Box<Target>),
    NoTarget(Label),
    /// Sets the progress of a grant in a target.
    Mirror(Box<Mirror>),
    /// Records that a grant is not in a target.
    NoMirror(Label, GrantId),
    /// Sets the keep-alive interval, in milliseconds, that a pending request asks for.
    RequestKeepAlive(GrantId, u64),
    /// Sets the terms that a request keeps.
    RequestTerms(Box<RequestTerms>),
    /// Sets the token groups of those who acted on an open request.
    RequestGroups(Box<RequestGroups>),
}

/// The fields of a grant that checks read. Commands that create a grant include them, so that readers know what may be
/// added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight {
    pub subject: Subject,
    pub role: RoleId,
    pub scope: Object,
}

/// A secondary index key of grants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// The entitlement that they were made under.
    Entitlement(EntitlementId),
    Session(Label),
    Tag(Label),
}

impl Group {
    /// Returns the index keys for a grant with these constraints.
    pub fn of(terms: &GrantConstraints) -> impl Iterator<Item = Self> + use<'_> {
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
