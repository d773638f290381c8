//! One query over the decision logs of a shard.
//!
//! The node that received the query asks every member for an [`Outline`]: the segments that may have matches, and the periods that its
//! log does not cover. It then reads those segments, a [`Part`] at a time, and a [`Merge`] orders the matches by time.
//!
//! INVARIANT: every matching decision in a member's files is returned, or lies in a [`Gap`] of that member.
//!
//! Nodes of different releases exchange these types as JSON, so add only optional fields.

mod merge;
mod outline;
mod scan;

use portcullis_model::{NodeId, Revision, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::entry::Recorded;
use crate::erasures::Erasure;
use crate::queue::{Open, lock};
pub use merge::Merge;

/// The most erasures in a reply.
pub const ERASURES_MAX: usize = 5_000;

/// A period that includes both of its ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Period {
    pub since: Timestamp,
    pub until: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub tenant: TenantId,
    /// Decisions before this revision are about an earlier tenant of the same name.
    pub floor: Revision,
    pub period: Period,
    pub subject: Option<String>,
    pub resource: Option<String>,
    pub grant: Option<GrantFilter>,
    /// Whether to include explanations and checks about the past.
    pub has_explanations: bool,
    /// The latest erasure whose name no member knows. Decisions before it are withheld.
    pub unknown_erasure: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantFilter {
    pub id: String,
    pub is_elevated: bool,
    /// When it could be used, by the leader's clock.
    pub window: Period,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Outline(Filter),
    /// Reads a segment from the entry with the number `from`.
    Read {
        filter: Filter,
        segment: u64,
        from: u64,
    },
    /// Lists the erasures up to a revision, the latest first.
    Erasures {
        upto: Revision,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// The node keeps no log.
    Off,
    Outline(Outline),
    Part(Part),
    Erasures(Vec<Erasure>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The segments to read, in order, each with the period of its entries.
    pub segments: Vec<(u64, Period)>,
    pub gaps: Vec<Gap>,
    /// The recording rules of each period.
    pub policies: Vec<(Period, String)>,
    /// The periods in which nodes were members of the shard. One has no start if the node was there before this log, and no end if
    /// this log has not seen it leave.
    pub members: Vec<(NodeId, Period)>,
    /// The time of the first entry, if the replica was new then.
    pub created: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Part {
    pub found: Vec<Found>,
    /// The number of the entry to continue from, or `None` at the end of the segment.
    pub next: Option<u64>,
    /// The period of the entries that an unknown erasure hides.
    pub withheld: Option<Period>,
    /// Why the segment could not be read to its end.
    pub failure: Option<Cause>,
}

/// A matching decision, without its context and its contextual relationships.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Found {
    pub time: Timestamp,
    pub node: NodeId,
    pub number: u64,
    pub recorded: Recorded,
}

/// A period in which a node's decisions may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub node: NodeId,
    pub period: Period,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    Unreachable,
    Removed,
    Pruned,
    OlderFormat,
    NotRecording,
    /// The node was killed, or could not write.
    Interrupted,
    /// This many decisions of any tenant found no room in the queue.
    Dropped(u64),
    Unreadable,
    UnknownErasure,
    /// The tenant was in another shard.
    Moved,
}

pub(crate) fn answer(open: &Open, request: &Request) -> Reply {
    match request {
        Request::Outline(filter) => Reply::Outline(outline::of(open, filter)),
        Request::Read { filter, segment, from } => Reply::Part(scan::read(open, filter, *segment, *from)),
        Request::Erasures { upto } => {
            outline::await_writer(open);
            let known = lock(&open.erasures);
            Reply::Erasures(
                known.by_revision.range(..=upto).rev().take(ERASURES_MAX).map(|(_, it)| it.clone()).collect(),
            )
        }
    }
}

impl Period {
    pub const ALWAYS: Self = Self { since: Timestamp::MIN, until: Timestamp::MAX };

    pub fn at(time: Timestamp) -> Self {
        Self { since: time, until: time }
    }

    /// Returns the shortest period that also includes `time`.
    #[must_use]
    pub fn with(self, time: Timestamp) -> Self {
        Self { since: self.since.min(time), until: self.until.max(time) }
    }

    /// Returns the time that both include, if any.
    pub fn within(self, other: Self) -> Option<Self> {
        let shared = Self { since: self.since.max(other.since), until: self.until.min(other.until) };
        (shared.since <= shared.until).then_some(shared)
    }
}

impl Filter {
    /// Returns the period in which a gap matters, if any.
    pub fn relevant(&self) -> Option<Period> {
        self.period.within(self.grant.as_ref().map_or(Period::ALWAYS, |grant| grant.window))
    }
}

#[cfg(test)]
mod tests;
