//! Webhooks: HTTP delivery of change events, and its progress.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use crate::name::{WebhookId, WebhookUrl};
use crate::{Revision, Timestamp};

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EventKind {
    /// A grant was created. It may be scheduled to start later.
    GrantCreated,
    /// A scheduled grant started.
    GrantStarted,
    /// A grant ended.
    GrantEnded,
    /// A grant was revoked.
    GrantRevoked,
    /// A role was created or changed.
    RoleChanged,
    /// A role was deleted.
    RoleDeleted,
    /// The tenant's schema was created or replaced.
    SchemaChanged,
    /// A live grant was extended or shortened.
    GrantChanged,
    /// An access request was created and needs approval.
    RequestCreated,
    /// A request received a review and needs more.
    RequestReviewed,
    /// A request received all required approvals, or needed none.
    RequestApproved,
    /// A reviewer or a rule denied a request.
    RequestDenied,
    /// A request was not decided before its deadline.
    RequestExpired,
    /// The requester withdrew a request.
    RequestWithdrawn,
    /// An administrator cancelled a request.
    RequestCancelled,
    /// The retrospective review of emergency access reached a verdict.
    RequestJudged,
    /// A lock was created.
    LockCreated,
    /// A lock expired or was deleted.
    LockDeleted,
    /// A detection rule raised an alert.
    AlertRaised,
}

/// An unknown event kind name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an event kind: give one of {names}", names = EventKind::ALL.map(EventKind::name).join(", "))]
pub struct EventKindError(String);

impl EventKind {
    /// All event kinds.
    pub const ALL: [Self; 19] = [
        Self::GrantCreated,
        Self::GrantStarted,
        Self::GrantEnded,
        Self::GrantRevoked,
        Self::RoleChanged,
        Self::RoleDeleted,
        Self::SchemaChanged,
        Self::GrantChanged,
        Self::RequestCreated,
        Self::RequestReviewed,
        Self::RequestApproved,
        Self::RequestDenied,
        Self::RequestExpired,
        Self::RequestWithdrawn,
        Self::RequestCancelled,
        Self::RequestJudged,
        Self::LockCreated,
        Self::LockDeleted,
        Self::AlertRaised,
    ];

    /// Returns the name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::GrantCreated => "grant.created",
            Self::GrantStarted => "grant.started",
            Self::GrantEnded => "grant.ended",
            Self::GrantRevoked => "grant.revoked",
            Self::RoleChanged => "role.changed",
            Self::RoleDeleted => "role.deleted",
            Self::SchemaChanged => "schema.changed",
            Self::GrantChanged => "grant.changed",
            Self::RequestCreated => "request.created",
            Self::RequestReviewed => "request.reviewed",
            Self::RequestApproved => "request.approved",
            Self::RequestDenied => "request.denied",
            Self::RequestExpired => "request.expired",
            Self::RequestWithdrawn => "request.withdrawn",
            Self::RequestCancelled => "request.cancelled",
            Self::RequestJudged => "request.judged",
            Self::LockCreated => "lock.created",
            Self::LockDeleted => "lock.deleted",
            Self::AlertRaised => "alert.raised",
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for EventKind {
    type Err = EventKindError;

    fn from_str(name: &str) -> Result<Self, EventKindError> {
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| EventKindError(name.to_owned()))
    }
}

/// The position of an event in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventPlace {
    /// The revision of the change.
    pub revision: Revision,
    /// The zero-based index of the effect within the change.
    pub effect: u32,
}

impl EventPlace {
    /// Returns the position after all effects of a change.
    pub const fn end_of(revision: Revision) -> Self {
        Self { revision, effect: u32::MAX }
    }
}

/// An HTTP endpoint that receives the events of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The ID of the webhook.
    pub id: WebhookId,
    /// The URL that events are delivered to.
    pub url: WebhookUrl,
    /// The event kinds to deliver. If empty, all kinds are delivered, including those added later.
    pub events: BTreeSet<EventKind>,
    /// Whether the endpoint provisions grants in its own system, so that a grant is usable there only after the
    /// endpoint has confirmed its event.
    pub confirms: bool,
    /// The signing secret, encrypted with the cluster key that every node stores next to its data.
    pub sealed_secret: Vec<u8>,
    /// The revision at which the webhook was created. All later events are delivered.
    pub created: Revision,
    /// The revision of the last request to redeliver dead letters, or 0 if there was none.
    pub redelivered: Revision,
}

impl Webhook {
    /// Returns whether the webhook subscribes to events of this kind.
    pub fn wants(&self, kind: EventKind) -> bool {
        self.events.is_empty() || self.events.contains(&kind)
    }
}

/// The delivery progress of a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookProgress {
    /// Every event up to and including this position was delivered or became a dead letter.
    pub upto: EventPlace,
    /// The number of dead letters evicted because there were too many.
    pub forgotten: u64,
}

/// A dead letter: an event for which delivery was abandoned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The position of the event in the log.
    pub place: EventPlace,
    /// The kind of the event.
    pub kind: EventKind,
    /// The number of delivery attempts.
    pub attempts: u32,
    /// The error from the last attempt.
    pub error: String,
    /// The time at which delivery was abandoned, by the clock of the leader at that time.
    pub at: Timestamp,
    /// Whether redelivery has been requested.
    pub is_due: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_kind_names_round_trip() {
        for kind in EventKind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
        }
        let refused = "grant".parse::<EventKind>().unwrap_err().to_string();
        assert!(refused.starts_with("`grant` is not an event kind: give one of grant.created, "), "{refused}");
    }

    #[test]
    fn end_of_a_change_sorts_after_its_effects_and_before_the_next_change() {
        let place = |revision, effect| EventPlace { revision: Revision(revision), effect };
        assert!(place(3, 100_000) < EventPlace::end_of(Revision(3)));
        assert!(EventPlace::end_of(Revision(3)) < place(4, 0));
    }
}
