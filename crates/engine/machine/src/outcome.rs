//! The outcome of a successful command.

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, Deactivation, Entitlement, External, Grant, GrantId, Lock, Relationship, Role, Tenant,
};
use serde::{Deserialize, Serialize};

use crate::command::Offboarded;

/// The outcome of a successful command, as returned to the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    Tenant(Tenant),
    Role(Role),
    Grant(Box<Grant>),
    /// The grants that were revoked, expired or activated. Revoked grants are ordered by id. Expired and activated
    /// grants may span tenants, and are in the order in which the leader found them due.
    Grants(Vec<GrantId>),
    /// Counts of changed relationships.
    Relationships {
        created: u64,
        deleted: u64,
    },
    Leases(Box<Configuration>),
    Deleted {
        deleted: u64,
        more: bool,
    },
    Request(Box<AccessRequest>),
    Entitlement(Box<Entitlement>),
    Lock(Box<Lock>),
    /// Dead letters were scheduled for redelivery.
    Redelivered {
        events: u64,
    },
    ElevatedRole {
        role: Role,
        /// The number of grants that became dormant.
        dormant: u64,
    },
    External {
        external: Box<External>,
        /// The number of its grants that were shortened or revoked.
        capped: u64,
    },
    AccessReview(Box<AccessReview>),
    Deactivation(Box<Deactivation>),
    Offboarded(Box<Offboarded>),
    Imported {
        records: u64,
        added: u64,
    },
    DeletedObject {
        deleted: u64,
        revoked: u64,
    },
    /// Like `Offboarded`, with the relationships that were marked instead of deleted.
    OffboardedKeeping {
        ended: Box<Offboarded>,
        kept: Vec<Relationship>,
    },
}

impl Outcome {
    /// Returns what an offboarding ended.
    pub fn offboarded(&self) -> Option<&Offboarded> {
        if let Self::Offboarded(ended) | Self::OffboardedKeeping { ended, .. } = self { Some(ended) } else { None }
    }
}

/// The result of one kind of command. [`Outcome`] is its form on disk and between nodes.
pub trait Output: Sized + Send + 'static {
    fn into_outcome(self) -> Outcome;

    /// Returns `None` for the outcome of another kind of command.
    fn from_outcome(outcome: Outcome) -> Option<Self>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenRole {
    pub role: Role,
    /// If the role is elevated-only, the number of grants that became dormant.
    pub dormant: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenExternal {
    pub external: Box<External>,
    /// The number of its grants that were shortened or revoked.
    pub capped: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offboarding {
    pub ended: Box<Offboarded>,
    /// The relationships that were marked, if any.
    pub kept: Option<Vec<Relationship>>,
}

/// The changed grant, or the request for the approval that the change needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantOrRequest {
    Grant(Box<Grant>),
    Request(Box<AccessRequest>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    pub created: u64,
    pub deleted: u64,
}

/// The number of deleted relationships, and whether more match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub deleted: u64,
    pub more: bool,
}

/// The number of an object's relationships that were deleted, and of its grants that were revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletedObject {
    pub deleted: u64,
    pub revoked: u64,
}

/// The number of dead letters that were scheduled for redelivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redelivered {
    pub events: u64,
}

/// The number of records imported so far, and how many of them the command added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Imported {
    pub records: u64,
    pub added: u64,
}

/// Implements [`Output`]. Each side of an equation serves both as a pattern and as an expression.
macro_rules! outputs {
    ($($type:ty: $([$($typed:tt)*] = [$($stored:tt)*]),+;)*) => {$(
        impl Output for $type {
            fn into_outcome(self) -> Outcome {
                match self { $($($typed)* => Outcome::$($stored)*,)+ }
            }

            fn from_outcome(outcome: Outcome) -> Option<Self> {
                $(if let Outcome::$($stored)* = outcome { return Some($($typed)*); })+
                None
            }
        }
    )*};
}

outputs! {
    (): [()] = [Done];
    Tenant: [tenant] = [Tenant(tenant)];
    Vec<GrantId>: [ids] = [Grants(ids)];
    Box<Grant>: [grant] = [Grant(grant)];
    Box<Configuration>: [leases] = [Leases(leases)];
    Box<AccessRequest>: [request] = [Request(request)];
    Box<Entitlement>: [entitlement] = [Entitlement(entitlement)];
    Box<Lock>: [lock] = [Lock(lock)];
    Box<AccessReview>: [review] = [AccessReview(review)];
    Box<Deactivation>: [deactivation] = [Deactivation(deactivation)];
    Offboarding:
        [Self { ended, kept: None }] = [Offboarded(ended)],
        [Self { ended, kept: Some(kept) }] = [OffboardedKeeping { ended, kept }];
    Counts: [Self { created, deleted }] = [Relationships { created, deleted }];
    Deleted: [Self { deleted, more }] = [Deleted { deleted, more }];
    DeletedObject: [Self { deleted, revoked }] = [DeletedObject { deleted, revoked }];
    Redelivered: [Self { events }] = [Redelivered { events }];
    Imported: [Self { records, added }] = [Imported { records, added }];
    WrittenExternal: [Self { external, capped }] = [External { external, capped }];
    GrantOrRequest: [Self::Grant(grant)] = [Grant(grant)], [Self::Request(request)] = [Request(request)];
    WrittenRole:
        [Self { role, dormant: None }] = [Role(role)],
        [Self { role, dormant: Some(dormant) }] = [ElevatedRole { role, dormant }];
}

impl Output for Outcome {
    fn into_outcome(self) -> Outcome {
        self
    }

    fn from_outcome(outcome: Outcome) -> Option<Self> {
        Some(outcome)
    }
}
