//! Access requests and their outcomes.

use serde::{Deserialize, Serialize};

use crate::{Actor, Context, EntitlementId, GrantId, Label, Object, Reason, Revision, RoleId, Subject, Timestamp};

/// The ID of a request within its tenant. The resulting grant has the same ID.
pub type RequestId = GrantId;

/// A request to grant a role to a beneficiary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRequest {
    /// The ID of the request, and of its grant.
    pub id: RequestId,
    /// The entitlement that the request is made under.
    pub entitlement: EntitlementId,
    /// The revision at which the entitlement was last changed. A request is reviewed only under the version that it was
    /// made under.
    pub entitlement_version: Revision,
    /// The subject that will receive the role.
    pub beneficiary: Object,
    /// The role.
    pub role: RoleId,
    /// The object that the role is requested on.
    pub scope: Object,
    /// The duration of access, in milliseconds. A review may shorten it.
    pub duration_ms: u64,
    /// The start time, or `None` to start immediately.
    pub start: Option<Timestamp>,
    /// The justification.
    pub reason: Option<Reason>,
    /// A reference to a related ticket.
    pub ticket: Option<Reason>,
    /// The verified attributes of the requester's identity.
    pub identity: Context,
    /// The session that the grant will belong to.
    pub session: Option<Label>,
    /// The actor that made the request.
    pub requested_by: Actor,
    /// The time of the request.
    pub requested_at: Timestamp,
    /// The deadline for reviews.
    pub expires: Timestamp,
    /// The reviews, in order.
    pub reviews: Vec<Review>,
    /// The current state.
    pub state: RequestState,
    /// The revision at which the request was created.
    pub created: Revision,
    /// The revision at which the request last changed.
    pub modified: Revision,
}

/// One reviewer's response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    /// The reviewer.
    pub by: Actor,
    /// The time of the review.
    pub at: Timestamp,
    /// The reviewer's decision.
    pub verdict: Verdict,
    /// The reason for the decision.
    pub reason: Option<Reason>,
    /// The zero-based index of the approval step.
    pub step: u32,
    /// The zero-based indexes of the step's approval rules that the review satisfies, by the reviewer's memberships at
    /// the time.
    pub counts_for: Vec<u32>,
    /// Whether the review shortened the requested duration.
    pub shortened: bool,
}

/// A reviewer's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Approves the request.
    Approve,
    /// Denies the request.
    Deny,
}

/// The state of a request. Every state except `Pending` is final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum RequestState {
    /// The request is waiting for approval.
    Pending,
    /// The request was approved, and its grant was created in the same commit.
    Approved {
        /// The time of approval.
        at: Timestamp,
        /// For emergency access, the retrospective review: `Some(None)` until there is a verdict. `None` if the request
        /// was approved in advance.
        use_found: Option<Option<Verdict>>,
    },
    /// A reviewer or a rule denied the request.
    Denied {
        /// The time of denial.
        at: Timestamp,
    },
    /// The request was not decided before its deadline.
    Expired {
        /// The time at which the expiry was recorded.
        at: Timestamp,
    },
    /// The requester withdrew the request.
    Withdrawn {
        /// The time of withdrawal.
        at: Timestamp,
    },
    /// An administrator cancelled the request.
    Cancelled {
        /// The time of cancellation.
        at: Timestamp,
        /// The administrator.
        by: Actor,
        /// The reason for cancelling.
        reason: Option<Reason>,
    },
}

/// A way to close a request without a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Close {
    /// Withdrawal by the requester.
    Withdraw,
    /// Cancellation by an administrator.
    Cancel,
}

/// A filter on requests. Every field that is set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestFilter {
    /// The entitlement.
    pub entitlement: Option<EntitlementId>,
    /// The requester or the beneficiary.
    pub of: Option<Subject>,
    /// If true, selects only requests that await approval or a retrospective review.
    pub open: bool,
}

impl RequestState {
    /// Returns the human-readable name of the state.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Approved { .. } => "approved",
            Self::Denied { .. } => "denied",
            Self::Expired { .. } => "expired",
            Self::Withdrawn { .. } => "withdrawn",
            Self::Cancelled { .. } => "cancelled",
        }
    }
}

impl AccessRequest {
    /// Returns whether the request awaits approval or a retrospective review.
    pub fn is_open(&self) -> bool {
        self.state == RequestState::Pending || self.awaits_judgement()
    }

    /// Returns whether the request awaits a retrospective review of emergency access.
    pub fn awaits_judgement(&self) -> bool {
        matches!(self.state, RequestState::Approved { use_found: Some(None), .. })
    }

    /// Returns whether access was granted as an emergency, before any approval.
    pub fn is_emergency(&self) -> bool {
        matches!(self.state, RequestState::Approved { use_found: Some(_), .. })
    }

    /// Returns the requester: the caller, or the user that a service acted on behalf of.
    pub fn requester(&self) -> &Subject {
        self.requested_by.person()
    }
}

impl RequestFilter {
    /// Returns whether `request` is selected.
    pub fn matches(&self, request: &AccessRequest) -> bool {
        let is_of = |subject: &Subject| {
            request.requester() == subject
                || matches!(subject, Subject::Object(object) if *object == request.beneficiary)
        };
        self.entitlement.as_ref().is_none_or(|expected| *expected == request.entitlement)
            && self.of.as_ref().is_none_or(is_of)
            && (!self.open || request.is_open())
    }
}
