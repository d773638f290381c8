//! The history of a run: each call to a node and its outcome, in true time.

use std::fmt;
use std::time::Duration;

/// Identifies one grant. Each grant has its own subject and scope, so that an allow has exactly one cause. It is
/// granted once and revoked once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u64);

/// A grant's validity period in true time, in milliseconds since the start of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The start.
    pub start_ms: u64,
    /// The end.
    pub end_ms: u64,
}

/// An operation on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates the grant.
    Grant,
    /// Creates the grant with a quorum acknowledgement. Nodes may briefly still deny what it allows.
    GrantEarly,
    /// Creates a time-limited grant, which is never revoked.
    GrantTimed(Window),
    /// Revokes the grant.
    Revoke,
    /// A linearizable check of the access that the grant gives.
    Check,
    /// The same check in fail-closed mode, which denies if a pending write affects the result.
    CheckClosed,
}

impl Operation {
    /// Whether the operation is a write.
    pub fn is_write(self) -> bool {
        match self {
            Self::Grant | Self::GrantEarly | Self::GrantTimed(_) | Self::Revoke => true,
            Self::Check | Self::CheckClosed => false,
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No result arrived, so the operation may or may not have taken effect.
    Unknown,
    /// The write was applied.
    Done,
    /// The write was not applied.
    Nothing,
    /// The check was allowed.
    Allow(By),
    /// The check was denied.
    Deny(By),
}

/// The source of a decision's freshness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    /// The node's lease.
    Lease,
    /// The node's lease, after waiting for pending writes.
    Waiting,
    /// A read index from the leader.
    Leader,
}

/// A call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The node that was called.
    pub node: u64,
    /// The grant concerned.
    pub key: Key,
    /// The operation.
    pub asked: Operation,
    /// The invocation time.
    pub invoked: Duration,
    /// The return time; `None` if the call never returned.
    pub returned: Option<Duration>,
    /// The outcome.
    pub outcome: Outcome,
}

/// All calls and events, in the order in which they began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The calls.
    pub calls: Vec<Call>,
    /// The simulation's own actions, with their times.
    pub events: Vec<(Duration, String)>,
}

impl History {
    /// Records the start of a call, and returns the index for recording its outcome.
    pub fn begin(&mut self, node: u64, key: Key, asked: Operation, now: Duration) -> usize {
        self.calls.push(Call { node, key, asked, invoked: now, returned: None, outcome: Outcome::Unknown });
        self.calls.len() - 1
    }

    /// Records a call's outcome.
    pub fn end(&mut self, place: usize, outcome: Outcome, now: Duration) {
        let call = &mut self.calls[place];
        call.returned = Some(now);
        call.outcome = outcome;
    }

    /// Returns a hash of the history.
    pub fn digest(&self) -> u64 {
        let text = self.calls.iter().map(Call::to_string).chain(self.events.iter().map(|event| format!("{event:?}")));
        // FNV-1a gives the same hash in every process.
        text.flat_map(String::into_bytes)
            .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    }

    /// Records an event.
    pub fn event(&mut self, now: Duration, text: impl Into<String>) {
        self.events.push((now, text.into()));
    }
}

impl Call {
    /// Returns the call's duration, if it returned.
    pub fn took(&self) -> Option<Duration> {
        self.returned?.checked_sub(self.invoked)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, key, asked, invoked, returned, outcome } = self;
        write!(f, "node {node} grant {} {asked:?} at {invoked:?}: {outcome:?}", key.0)?;
        match returned {
            Some(returned) => write!(f, " at {returned:?}"),
            None => write!(f, ", never answered"),
        }
    }
}
