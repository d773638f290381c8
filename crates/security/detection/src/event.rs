//! The events that rules process.

use portcullis_model::{GrantId, Object, Subject, TenantId, Timestamp};

/// A denied check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    pub at: Timestamp,
    pub tenant: TenantId,
    pub subject: Subject,
    pub resource: Object,
}

/// An activity event: a change made by a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activity {
    pub at: Timestamp,
    pub tenant: TenantId,
    /// The subject that a service acted for, or else the caller.
    pub by: Subject,
    pub what: ActivityKind,
}

/// The kinds of change that rules distinguish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActivityKind {
    /// The subject revoked this many grants.
    Revoked(u64),
    /// An access request resulted in a grant.
    Elevated {
        grant: GrantId,
        /// The grant's holder.
        whose: Subject,
        /// The start of the access.
        from: Timestamp,
        is_emergency: bool,
    },
    /// The subject expanded its own access through this grant, role or group.
    Expanded(Object),
    Other,
}

/// Returns the object that identifies a grant in alerts.
pub(crate) fn grant(id: &GrantId) -> Object {
    format!("grant:{id}").parse().expect("INVARIANT: the id of a grant is one of an object, too")
}
