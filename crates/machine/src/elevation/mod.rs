//! Elevation: a role is asked for, agreed to and given in one state machine, so that there is nothing to keep in step.
//!
//! Each step is one command. The commit that brings the last approval makes the grant, too; whichever of two steps that
//! contradict each other commits first has won, and the other is refused by name. Nothing here waits for a timer: what time
//! decides is decided by the clock of the command that meets it, and the leader's own commands only record it.
//!
//! INVARIANT: a grant is never wider than the entitlement that it came by, at the moment at which it was made.

pub mod access_review;
mod close;
mod condition;
mod elevated_role;
mod end;
mod entitle;
mod expire;
mod extend;
mod external;
mod holding;
mod labelled;
mod locked;
mod membership;
mod refusal;
mod request;
mod review;
mod rules;
mod separation;
mod standing;

use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, Entitlement, EntitlementId, External, GrantId, Label, Object,
    ReviewedGrant, RoleId, Separation, SeparationId, Subject, TenantId, Terms,
};
use serde::{Deserialize, Serialize};

use access_review::{CompleteReview, CreateReview, DecideReview, EndReview};
pub use close::CloseRequest;
pub use elevated_role::{RoleContents, WriteRole, is_elevated_only};
pub(crate) use elevated_role::{check_family, check_plain, kept};
pub use end::{EndGrant, Ending};
pub use entitle::{DeleteEntitlement, PutEntitlement};
pub use expire::{DueRequest, ExpireRequests};
pub use extend::{ExtendGrant, Extension};
pub use external::{ChangeContract, RegisterExternal, RemoveExternal};
pub(crate) use external::{contract_end, within_contract};
pub use labelled::{GrantLabelled, RevokeLabelled};
pub use membership::{Memberships, memberships};
pub use refusal::Refusal;
pub use request::RequestAccess;
pub use review::ReviewRequest;
pub use rules::{Preview, preview};
pub(crate) use separation::separates;
pub use separation::{CreateSeparation, DeleteSeparation};
pub(crate) use separation::{check_grant, check_role};
pub use standing::asked;

use crate::command::{Context, Decided, Stop};
use crate::{Footprint, State, Touch};

/// A step of elevation. In evidence each has the name of the call that it comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum Elevation {
    /// Says who may ask for a role.
    PutEntitlement(Box<PutEntitlement>),
    /// Has nobody ask for it any more.
    DeleteEntitlement(DeleteEntitlement),
    /// Asks for a role.
    #[strum(serialize = "CreateAccessRequest")]
    Request(Box<RequestAccess>),
    /// Agrees, or refuses.
    #[strum(serialize = "ReviewAccessRequest")]
    Review(ReviewRequest),
    /// Ends a request without a decision.
    #[strum(serialize = "CloseAccessRequest")]
    Close(CloseRequest),
    /// Notes that nobody decided in time.
    #[strum(serialize = "ExpireAccessRequests")]
    ExpireRequests(ExpireRequests),
    /// Has a grant last longer.
    #[strum(serialize = "ExtendGrant")]
    Extend(Box<ExtendGrant>),
    /// Gives a grant back, or uses it up.
    #[strum(serialize = "EndGrant")]
    End(EndGrant),
    /// Grants a role to a session, or under tags.
    #[strum(serialize = "CreateGrant")]
    Grant(Box<GrantLabelled>),
    /// Revokes grants by session or tag, too.
    #[strum(serialize = "RevokeGrants")]
    Revoke(RevokeLabelled),
    /// Separates roles.
    #[strum(serialize = "CreateSeparation")]
    Separate(CreateSeparation),
    /// Has them no longer separated.
    #[strum(serialize = "DeleteSeparation")]
    Join(DeleteSeparation),
    /// Makes or changes a role, and says whether it counts only where it was asked for.
    WriteRole(WriteRole),
    /// Registers a subject as external.
    #[strum(serialize = "CreateExternalSubject")]
    RegisterExternal(RegisterExternal),
    /// Has a contract end at another time.
    #[strum(serialize = "UpdateExternalSubject")]
    ChangeContract(ChangeContract),
    /// Has a subject be external no more.
    #[strum(serialize = "DeleteExternalSubject")]
    RemoveExternal(RemoveExternal),
    /// Has reviewers say which grants stay.
    #[strum(serialize = "CreateAccessReview")]
    CreateReview(Box<CreateReview>),
    /// Says so of some.
    #[strum(serialize = "DecideAccessReview")]
    DecideReview(DecideReview),
    /// Ends an access review before it is due.
    #[strum(serialize = "EndAccessReview")]
    EndReview(EndReview),
    /// Completes one that is due.
    #[strum(serialize = "CompleteAccessReview")]
    CompleteReview(CompleteReview),
}

/// What elevation stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    /// An entitlement exists, or is another.
    Entitlement(Box<Entitlement>),
    /// An entitlement is gone.
    NoEntitlement(EntitlementId),
    /// A request exists, or stands elsewhere.
    Request(Box<AccessRequest>),
    /// A grant is under terms, or under others.
    Terms(Box<Terms>),
    /// Roles are separated.
    Separation(Box<Separation>),
    /// They no longer are.
    NoSeparation(SeparationId),
    /// A role counts only where it was asked for.
    ElevatedOnly(RoleId),
    /// It no longer does, or is gone.
    NotElevatedOnly(RoleId),
    /// A subject is external, or its contract is another.
    External(Box<External>),
    /// It no longer is.
    NoExternal(Object),
    /// An access review exists, or stands elsewhere.
    AccessReview(Box<AccessReview>),
    /// A grant is part of an access review, or was decided on.
    ReviewedGrant(Box<ReviewedGrant>),
}

/// What a check will see of a grant. Commands that make one carry it, so that readers know what they may add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight {
    /// Who.
    pub subject: Subject,
    /// The role.
    pub role: RoleId,
    /// On what.
    pub scope: Object,
}

/// What grants are found by, beside what a check sees of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// The entitlement that they came by.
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
        }
    };
}

impl Elevation {
    pub(crate) fn footprint(&self, tenant: &TenantId) -> Footprint {
        each!(self, step => step.footprint(tenant))
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        each!(self, step => step.decide(context))
    }

    /// Whether the leader gives it by itself, for all tenants at once.
    pub(crate) fn is_of_system(&self) -> bool {
        matches!(self, Self::ExpireRequests(_) | Self::CompleteReview(_))
    }
}

impl Elevation {
    /// The same step with an id that the leader made for what it makes, where its caller gave none.
    #[must_use]
    pub fn named(mut self, id: GrantId) -> Self {
        match &mut self {
            Self::Request(step) => step.id = id,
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
            | Self::CompleteReview(_) => {}
        }
        self
    }
}

impl Group {
    /// The groups that a grant is in by its terms.
    pub fn of(terms: &Terms) -> impl Iterator<Item = Self> + use<'_> {
        let entitlement = terms.entitlement.iter().cloned().map(Self::Entitlement);
        let session = terms.session.iter().cloned().map(Self::Session);
        entitlement.chain(session).chain(terms.tags.iter().cloned().map(Self::Tag))
    }
}

impl Sight {
    /// The grant of an id that looks so.
    fn touch(&self, tenant: &TenantId, id: &GrantId) -> Touch {
        let Self { subject, role, scope } = self.clone();
        Touch::WholeGrant { tenant: tenant.clone(), id: id.clone(), subject, role, scope }
    }
}
