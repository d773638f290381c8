//! Grants.

use serde::{Deserialize, Serialize};

pub use crate::name::GrantKey as GrantId;
use crate::{Actor, Object, Reason, Revision, RoleId, Subject, Timestamp, Window};

/// A role assignment: a subject has a role on an object and all its descendants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The ID of the grant within its tenant.
    pub id: GrantId,
    /// The subject that has the role.
    pub subject: Subject,
    /// The role.
    pub role: RoleId,
    /// The object that the grant applies to, together with its descendants.
    pub scope: Object,
    /// The validity period.
    pub window: Window,
    /// The reason for the grant.
    pub reason: Option<Reason>,
    /// The actor that created the grant.
    pub granted_by: Actor,
    /// The creation time, by the leader's clock.
    pub granted_at: Timestamp,
    /// The revision at which the grant was created.
    pub created: Revision,
    /// The revision at which the grant last changed state.
    pub modified: Revision,
    /// The current state.
    pub state: GrantState,
}

/// The state of a grant. [`Scheduled`](GrantState::Scheduled), [`Active`](GrantState::Active) and
/// [`Dormant`](GrantState::Dormant) are live; the other states are final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum GrantState {
    /// The grant has not started yet.
    Scheduled,
    /// The grant is in effect.
    Active,
    /// The grant has expired.
    Ended {
        /// The time of expiry, by the leader's clock.
        at: Timestamp,
    },
    /// The grant was revoked.
    Revoked {
        /// The time of revocation, by the leader's clock.
        at: Timestamp,
        /// The actor that revoked the grant.
        by: Actor,
        /// The reason for revoking it.
        reason: Option<Reason>,
    },
    /// The holder relinquished the grant.
    Relinquished {
        /// The time at which it was relinquished, by the leader's clock.
        at: Timestamp,
    },
    /// The holder did not send a keep-alive in time.
    Lapsed {
        /// The time at which it lapsed, by the leader's clock.
        at: Timestamp,
    },
    /// The grant reached its maximum number of uses.
    Consumed {
        /// The time at which it was used up, by the leader's clock.
        at: Timestamp,
    },
    /// The role is effective only when obtained through an access request, and this grant was not. It gives no access
    /// while that restriction is in place.
    Dormant,
}

impl GrantState {
    /// Returns the time at which the grant ended, by the leader's clock, or `None` while it is live.
    pub fn ended_at(&self) -> Option<Timestamp> {
        match self {
            Self::Scheduled | Self::Active | Self::Dormant => None,
            Self::Ended { at }
            | Self::Revoked { at, .. }
            | Self::Relinquished { at }
            | Self::Lapsed { at }
            | Self::Consumed { at } => Some(*at),
        }
    }

    /// Returns whether the grant has not ended.
    pub fn is_live(&self) -> bool {
        *self == Self::Dormant || self.gives()
    }

    /// Returns whether the grant gives access now or is scheduled to.
    pub fn gives(&self) -> bool {
        match self {
            Self::Scheduled | Self::Active => true,
            Self::Dormant
            | Self::Ended { .. }
            | Self::Revoked { .. }
            | Self::Relinquished { .. }
            | Self::Lapsed { .. }
            | Self::Consumed { .. } => false,
        }
    }
}

/// A filter on grants. Every field that is set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GrantFilter {
    /// The exact subject.
    pub subject: Option<Subject>,
    /// The role.
    pub role: Option<RoleId>,
    /// The exact scope. Its ancestors and descendants do not match.
    pub scope: Option<Object>,
}

impl GrantFilter {
    /// Returns whether `grant` is selected.
    pub fn matches(&self, grant: &Grant) -> bool {
        self.subject.as_ref().is_none_or(|expected| *expected == grant.subject)
            && self.role.as_ref().is_none_or(|expected| *expected == grant.role)
            && self.scope.as_ref().is_none_or(|expected| *expected == grant.scope)
    }

    /// Returns whether no field is set, so that every grant is selected.
    pub fn is_everything(&self) -> bool {
        self.subject.is_none() && self.role.is_none() && self.scope.is_none()
    }
}
