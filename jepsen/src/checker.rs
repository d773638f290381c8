//! History checkers. Each takes a history and returns the violations it found and the cases it could not decide.
//!
//! The [workload](crate::workload) selects the checkers to run. [`revocation`] checks the revocation guarantee
//! directly, with a few comparisons. [`linearizable`] checks the stronger property of linearizability by searching for
//! a valid order. [`by_revision`] checks the same property without a search, by trusting the revisions in responses.
//! The two share no code. [`agreement`] compares the nodes' states, independently of the workload.

pub mod agreement;
pub mod append;
pub mod audit;
pub mod by_revision;
pub mod exact;
pub mod expiry;
pub mod guards;
pub mod keys;
pub mod linearizable;
pub mod liveness;
pub mod new_enemy;
mod presence;
pub mod retry;
pub mod revocation;
pub mod watch;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{Event, History, Key, Operation, ParseEventError};

/// A history checker.
#[derive(Clone, Copy, Debug)]
pub struct Checker {
    /// The checker's name.
    pub name: &'static str,
    /// The property that it checks.
    pub what: &'static str,
    /// Runs the check.
    pub analyse: fn(&History) -> Findings,
}

/// The result of a checker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The violations found.
    pub violations: Vec<Violation>,
    /// Descriptions of the cases that could not be decided.
    pub doubts: Vec<String>,
    /// Descriptions of the coverage gaps that make the history inconclusive.
    pub untried: Vec<String>,
    /// Informational notes.
    pub facts: Vec<String>,
    /// The smallest safety margin in microseconds, if there is one.
    pub margin_us: Option<u64>,
}

/// A violation of a rule in a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// The affected grant, if any.
    pub key: Option<Key>,
    /// The conflicting operations. The last one has the wrong response.
    pub operations: Vec<Operation>,
    /// The conflicting operations, as workload-specific events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Event>,
    /// Additional detail.
    pub detail: String,
}

/// A property that a history must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// No allow once a revocation has returned.
    AllowAfterRevoke,
    /// No allow once a check on any node has observed the revocation.
    AllowAfterDeny,
    /// No allow before the grant was invoked.
    AllowBeforeGrant,
    /// The history is linearizable.
    Linearizable,
    /// No deny while a grant is in effect.
    DenyAfterGrant,
    /// New content is never authorized by an older policy.
    NewEnemy,
    /// A guarded write committed after its author had been removed.
    GuardAfterRevoke,
    /// Transactions are strictly serializable.
    Serializable,
    /// Every value read was written.
    NeverWritten,
    /// Acknowledged writes are durable.
    Lost,
    /// Rejected writes have no effect.
    Undead,
    /// A write with an unknown outcome is applied on all nodes or on none.
    Torn,
    /// A request is applied at most once per idempotency key.
    AppliedTwice,
    /// Retries with the same idempotency key get the same response.
    AnswerChanged,
    /// An idempotency key belongs to one request.
    KeyReused,
    /// No allow before the start time.
    BeforeStart,
    /// No allow at or after the end time.
    AfterEnd,
    /// A timed restriction holds until its end time.
    RestrictionEndedEarly,
    /// Once an expiry has been observed, it holds on every node.
    CameBack,
    /// No call is accepted with a revoked API key or permission.
    LetInAfterRevoke,
    /// A caller with a valid API key and permission is accepted.
    KeptOut,
    /// Reads at an exact revision are repeatable.
    ExactDiffers,
    /// A watch delivers events in order and without duplicates.
    WatchOrder,
    /// A watch omits no event.
    WatchGap,
    /// Watch events match the writes and are the same for all watchers.
    WatchDiffers,
    /// The audit log records each change once, in order.
    Leaves,
    /// A response matches the state at its revision.
    AnswerOfRevision,
    /// Revisions are monotonic.
    RevisionOrder,
    /// Nodes at the same revision have the same state.
    Agreement,
    /// No node exits unexpectedly or logs an error.
    Health,
    /// A connected majority acknowledges revocations.
    Liveness,
}

impl Rule {
    /// All rules.
    pub const ALL: [Self; 31] = [
        Self::AllowAfterRevoke,
        Self::AllowAfterDeny,
        Self::AllowBeforeGrant,
        Self::Linearizable,
        Self::DenyAfterGrant,
        Self::NewEnemy,
        Self::GuardAfterRevoke,
        Self::Serializable,
        Self::NeverWritten,
        Self::Lost,
        Self::Undead,
        Self::Torn,
        Self::AppliedTwice,
        Self::AnswerChanged,
        Self::KeyReused,
        Self::BeforeStart,
        Self::AfterEnd,
        Self::RestrictionEndedEarly,
        Self::CameBack,
        Self::LetInAfterRevoke,
        Self::KeptOut,
        Self::ExactDiffers,
        Self::WatchOrder,
        Self::WatchGap,
        Self::WatchDiffers,
        Self::Leaves,
        Self::AnswerOfRevision,
        Self::RevisionOrder,
        Self::Agreement,
        Self::Health,
        Self::Liveness,
    ];
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AllowAfterRevoke => "an allow after the revocation returned",
            Self::AllowAfterDeny => "an allow after another check had observed the revocation",
            Self::AllowBeforeGrant => "an allow before the grant was invoked",
            Self::Linearizable => "a history that is not linearizable",
            Self::DenyAfterGrant => "a deny while the grant was in effect",
            Self::NewEnemy => "new content authorized by an old policy",
            Self::GuardAfterRevoke => "a guarded write after its author's removal",
            Self::Serializable => "transactions that are not strictly serializable",
            Self::NeverWritten => "a read of a value that was never written",
            Self::Lost => "a lost acknowledged write",
            Self::Undead => "a rejected write that took effect",
            Self::Torn => "a write with an unknown outcome that only some nodes applied",
            Self::AppliedTwice => "a request applied twice under one idempotency key",
            Self::AnswerChanged => "different responses under one idempotency key",
            Self::KeyReused => "a different request accepted under a used idempotency key",
            Self::BeforeStart => "an allow before the start time",
            Self::AfterEnd => "an allow at or after the end time",
            Self::RestrictionEndedEarly => "a restriction that ended early",
            Self::CameBack => "a response that contradicts an observed expiry",
            Self::LetInAfterRevoke => "a call accepted after its API key or permission was revoked",
            Self::KeptOut => "a call rejected despite a valid API key and permission",
            Self::ExactDiffers => "different responses at the same revision",
            Self::WatchOrder => "a watch event delivered out of order or twice",
            Self::WatchGap => "a missing watch event",
            Self::WatchDiffers => "a watch event that differs from the write or between watchers",
            Self::Leaves => "an audit log that does not record each change exactly once",
            Self::AnswerOfRevision => "a response that does not match its revision",
            Self::RevisionOrder => "a revision older than one returned before the call began",
            Self::Agreement => "nodes that differ at the same revision",
            Self::Health => "a node that exited unexpectedly or logged an error",
            Self::Liveness => "a connected majority that acknowledged no revocation",
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rule.fmt(f)?;
        if let Some(key) = self.key {
            write!(f, ", of grant {key}")?;
        }
        if !self.detail.is_empty() {
            write!(f, ": {}", self.detail)?;
        }
        for operation in &self.operations {
            write!(f, "\n    {operation}")?;
        }
        for event in &self.events {
            write!(f, "\n    {event}")?;
        }
        Ok(())
    }
}

/// Builds a violation from operations on a grant.
fn wrong(rule: Rule, operations: &[&Operation]) -> Violation {
    let key = operations.first().map(|operation| operation.key);
    let operations = operations.iter().copied().cloned().collect();
    Violation { rule, key, operations, events: Vec::new(), detail: String::new() }
}

/// Builds a violation from workload-specific events.
fn about(rule: Rule, events: &[&Event]) -> Violation {
    let events = events.iter().copied().cloned().collect();
    Violation { rule, key: None, operations: Vec::new(), events, detail: String::new() }
}

/// Returns the findings for a history that the checker cannot parse.
fn unreadable(foreign: &ParseEventError) -> Findings {
    Findings { doubts: vec![foreign.to_string()], ..Findings::default() }
}
