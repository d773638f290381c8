//! What the leader has to start or end.

use crate::command::{DueEnd, DueLock, DueRelationship, DueStart};
use crate::elevation::DueRequest;
use crate::elevation::access_review::CompleteReview;

/// The scheduled starts and expirations that are due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// Grants that may start.
    pub starts: Vec<DueStart>,
    /// Grants that must end.
    pub ends: Vec<DueEnd>,
    /// Relationships that must expire.
    pub relationships: Vec<DueRelationship>,
    /// Access requests that have expired.
    pub requests: Vec<DueRequest>,
    pub access_reviews: Vec<CompleteReview>,
    /// Locks that may end.
    pub locks: Vec<DueLock>,
}
