//! Invariants that `apply` checks for every command.
//!
//! A violation is a defect of the command, and is the same on every replica. Stopping would stop them all, again at each restart,
//! so the command is refused instead and changes nothing.

use serde::{Deserialize, Serialize};

/// An invariant that a command would have broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Invariant {
    /// An effect lies outside the command's write set, so readers would not have waited for it.
    #[error("it would change something that it did not declare")]
    UndeclaredEffect,
}
