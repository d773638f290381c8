//! Deactivations.

use serde::{Deserialize, Serialize};

use crate::{Actor, Object, Reason, Revision, Timestamp};

/// A deactivation, which denies all access by one subject, regardless of the schema, grants and wildcards.
///
/// Unlike a [`Lock`](crate::Lock), it never expires, does not deny access to the subject as a resource, and a tenant may
/// have any number of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deactivation {
    /// The deactivated subject.
    pub subject: Object,
    /// The reason for the deactivation.
    pub reason: Option<Reason>,
    /// The actor that deactivated the subject.
    pub deactivated_by: Actor,
    /// The time of the deactivation, by the leader's clock.
    pub deactivated_at: Timestamp,
    /// The revision at which the subject was deactivated.
    pub created: Revision,
}
