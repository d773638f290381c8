//! One call on a grant, with its timing and outcome.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a grant: one access that is granted, revoked and checked. Different keys are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Grant,
    Revoke,
    Check,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    Ok {
        answer: Answer,
        /// The revision at which a write was applied or a check was decided.
        revision: u64,
    },
    /// It did not take effect and never will.
    Fail {
        /// The error from the node or the client library.
        error: String,
    },
    /// It may have taken effect, may do so later, or may never.
    Unknown {
        /// The error from the node or the client library.
        error: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The write was acknowledged.
    Done,
    Allow,
    Deny,
}

/// A client's call on a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub client: u32,
    /// The node that was called.
    pub node: u64,
    /// The grant.
    pub key: Key,
    /// The workload's name for the mechanism that grants and revokes the access.
    pub way: String,
    pub action: Action,
    pub invoked_us: u64,
    /// When the client received the outcome or gave up.
    pub completed_us: u64,
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl Action {
    pub fn is_write(self) -> bool {
        match self {
            Self::Grant | Self::Revoke => true,
            Self::Check => false,
        }
    }
}

impl Operation {
    /// Returns the response, if the operation succeeded.
    pub fn answer(&self) -> Option<Answer> {
        match &self.outcome {
            Outcome::Ok { answer, .. } => Some(*answer),
            Outcome::Fail { .. } | Outcome::Unknown { .. } => None,
        }
    }

    /// Returns the revision, if the operation succeeded.
    pub fn revision(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Ok { revision, .. } => Some(*revision),
            Outcome::Fail { .. } | Outcome::Unknown { .. } => None,
        }
    }

    /// Returns the latest time at which the operation can take effect.
    pub fn until_us(&self) -> u64 {
        match &self.outcome {
            Outcome::Ok { .. } | Outcome::Fail { .. } => self.completed_us,
            Outcome::Unknown { .. } => u64::MAX,
        }
    }

    /// Returns whether this is a write that took effect or may have.
    pub fn may_have_written(&self) -> bool {
        self.action.is_write() && !matches!(self.outcome, Outcome::Fail { .. })
    }

    /// Returns whether this is a check with the expected decision.
    pub fn is_check_answered(&self, expected: Answer) -> bool {
        self.action == Action::Check && self.answer() == Some(expected)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, node, key, way, action, invoked_us, completed_us, outcome } = self;
        let action = match action {
            Action::Grant => "grant",
            Action::Revoke => "revoke",
            Action::Check => "check",
        };
        write!(f, "{action} of {key} ({way}) by client {client} at node {node}, invoked at {invoked_us} us: ")?;
        match outcome {
            Outcome::Ok { answer, revision } => {
                let answer = match answer {
                    Answer::Done => "done",
                    Answer::Allow => "ALLOW",
                    Answer::Deny => "DENY",
                };
                write!(f, "{answer} at revision {revision}, returned at {completed_us} us")
            }
            Outcome::Fail { error } => write!(f, "failed at {completed_us} us: {error}"),
            Outcome::Unknown { error } => write!(f, "unknown, given up at {completed_us} us: {error}"),
        }
    }
}
