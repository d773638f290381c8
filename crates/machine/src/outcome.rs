//! The outcome of a successful command.

use portcullis_lease::Configuration;
use portcullis_model::{
    AccessRequest, AccessReview, Deactivation, Entitlement, External, Grant, GrantId, Lock, Role, Tenant,
};
use serde::{Deserialize, Serialize};

use crate::command::Offboarded;

/// The outcome of a successful command, as returned to the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Success, with no further data.
    Done,
    /// The resulting tenant.
    Tenant(Tenant),
    /// The resulting role.
    Role(Role),
    /// The resulting grant.
    Grant(Box<Grant>),
    /// The grants that were revoked, expired or activated. Revoked grants are ordered by id. Expired and activated
    /// grants may span tenants, and are in the order in which the leader found them due.
    Grants(Vec<GrantId>),
    /// Counts of changed relationships.
    Relationships {
        /// The number created.
        created: u64,
        /// The number deleted.
        deleted: u64,
    },
    /// The resulting lease configuration.
    Leases(Box<Configuration>),
    /// Relationships were deleted.
    Deleted {
        /// The number deleted.
        deleted: u64,
        /// Whether more match.
        more: bool,
    },
    /// The resulting request.
    Request(Box<AccessRequest>),
    /// The resulting entitlement.
    Entitlement(Box<Entitlement>),
    /// The created lock.
    Lock(Box<Lock>),
    /// Dead letters were scheduled for redelivery.
    Redelivered {
        /// The number of events.
        events: u64,
    },
    /// The resulting role, which is elevated-only.
    ElevatedRole {
        /// The role.
        role: Role,
        /// The number of grants that became dormant.
        dormant: u64,
    },
    /// The resulting external subject.
    External {
        /// The registration.
        external: Box<External>,
        /// The number of its grants that were shortened or revoked.
        capped: u64,
    },
    /// The resulting access review.
    AccessReview(Box<AccessReview>),
    /// The subject's deactivation.
    Deactivation(Box<Deactivation>),
    /// What was ended in offboarding a subject.
    Offboarded(Box<Offboarded>),
    /// The progress of an import.
    Imported {
        /// The number of records imported so far.
        records: u64,
        /// The number that this command added.
        added: u64,
    },
}
