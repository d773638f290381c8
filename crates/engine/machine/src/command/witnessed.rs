//! Refusals to witness the head of another audit log.

use serde::{Deserialize, Serialize};

use crate::RefusalKind;

/// Why the head of another audit log was rejected. The stored head is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The log conflicts with the witnessed head.
    #[error("`{log}` shows a different head of {size} leaves than the witnessed one: the log was rewritten or forked")]
    Forked {
        log: String,
        /// The size at which two heads differ.
        size: u64,
    },
    /// The consistency proof does not start at the stored head.
    #[error("the last head of `{log}` that was witnessed has {size} leaves: prove that the log has only grown since")]
    Moved { log: String, size: u64 },
    /// The key that signed the stored head was not provided.
    #[error(
        "the last head of `{0}` that was witnessed is signed by a key that is not given: if the key was rotated, also give the earlier keys"
    )]
    KeyMissing(String),
    #[error("heads of {max} other logs are witnessed here, which is the maximum: use another cluster as the witness")]
    Full { max: u64 },
}

impl Refusal {
    pub(crate) fn kind(&self) -> RefusalKind {
        match self {
            Self::Forked { .. } | Self::Moved { .. } | Self::KeyMissing(_) => RefusalKind::FailedPrecondition,
            Self::Full { .. } => RefusalKind::ResourceExhausted,
        }
    }

    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Forked { .. } => "LOG_FORKED",
            Self::Moved { .. } => "WITNESSED_HEAD_MOVED",
            Self::KeyMissing(_) => "WITNESSED_KEY_MISSING",
            Self::Full { .. } => "TOO_MANY",
        }
    }
}
