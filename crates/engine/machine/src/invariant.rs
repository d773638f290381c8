//! The rules that hold for every command. The submodules refuse what a caller may not do.
//!
//! A violation of an [`Invariant`] is a defect of the command, and is the same on every replica. Stopping would stop them all, again at each restart,
//! so the command is refused instead and changes nothing.

pub(crate) mod administrators;
pub(crate) mod admission;
pub(crate) mod bans;
pub(crate) mod custom_roles;
pub(crate) mod guards;
pub(crate) mod lock_paths;
pub(crate) mod observed;
pub(crate) mod precondition;
pub(crate) mod restriction;
pub(crate) mod rights;
pub(crate) mod suspension;

use serde::{Deserialize, Serialize};

/// An invariant that a command would have broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Invariant {
    /// An effect lies outside the command's write set, so readers would not have waited for it.
    #[error("it would change something that it did not declare")]
    UndeclaredEffect,
}
