//! The ways in which an export can fail verification.

use std::io;

use crate::head::HeadError;

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("the export cannot be read")]
    Unreadable(#[from] io::Error),
    #[error("line {0} is not a valid export line: it was modified or truncated")]
    Malformed(u64),
    #[error("leaf {index}, on line {line}, was changed: it does not match its hash")]
    Changed {
        index: u64,
        /// The line number, starting at 1.
        line: u64,
    },
    #[error("the record of leaf {index}, on line {line}, was changed: it does not match the leaf")]
    RecordChanged {
        index: u64,
        /// The line number, starting at 1.
        line: u64,
    },
    /// A record matches its leaf, but cannot be decoded.
    #[error(
        "the record of leaf {index}, on line {line}, matches the leaf but has an unknown format: use a newer version"
    )]
    Unsupported {
        index: u64,
        /// The line number, starting at 1.
        line: u64,
    },
    /// A record is absent, or is omitted as erased although no erasure follows it.
    #[error("the record of leaf {index} was removed")]
    RecordMissing { index: u64 },
    /// A name or reason does not match its commitment.
    #[error(
        "line {line} says that `{stands}` is `{value}`, which was changed: the value does not match the \
     commitment"
    )]
    Forged {
        /// The commitment as it appears in the leaves.
        stands: String,
        /// The claimed value.
        value: String,
        /// The line number, starting at 1.
        line: u64,
    },
    /// Leaves are missing, repeated or out of order.
    #[error("leaf {expected} is missing: line {line} holds leaf {found}")]
    Missing {
        expected: u64,
        found: u64,
        /// The line number, starting at 1.
        line: u64,
    },
    #[error("the export ends after leaf {last} without a signed head: it was truncated")]
    CutOff {
        /// The index of the last leaf, or 0 if there is none.
        last: u64,
    },
    #[error(transparent)]
    Head(#[from] HeadError),
    #[error("the head covers {size} leaves but the export ends after {read}: leaves were removed or added")]
    WrongSize { size: u64, read: u64 },
    /// A leaf was modified together with its hash.
    #[error("leaves {from} to {to} do not match the signed root: one of them was changed together with its hash")]
    WrongRoot {
        /// The first leaf that may have been modified.
        from: u64,
        /// The last leaf that may have been modified.
        to: u64,
    },
    /// The tree is inconsistent with an earlier head.
    #[error(
        "the first {size} leaves do not match the earlier head: the log was rolled back and rewritten, or is \
         a different log"
    )]
    Forked { size: u64 },
    /// The earlier head lies outside the exported range.
    #[error(
        "the earlier head covers {size} leaves but the export holds {from} to {to}: export a range \
         that starts at or before leaf {size} and reaches it"
    )]
    Elsewhere {
        /// The tree size in the earlier head.
        size: u64,
        /// The index of the first exported leaf.
        from: u64,
        /// The end of the exported range, exclusive.
        to: u64,
    },
}

impl VerifyError {
    /// Returns whether the export or the log was changed. Otherwise the verifier cannot tell.
    pub fn shows_change(&self) -> bool {
        // An unknown key of the same log is the result of any rotation.
        !matches!(
            self,
            Self::Unreadable(_)
                | Self::Unsupported { .. }
                | Self::Elsewhere { .. }
                | Self::Head(HeadError::OtherKey(_))
        )
    }
}
