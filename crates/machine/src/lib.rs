//! The replicated state machine. It maps a command and the current state to an outcome, effects and one change record.
//!
//! Everything here is a pure function, because every node runs it on its own replica and all replicas must be
//! byte-identical. Time, randomness and identity arrive in the [`Envelope`], stamped once by the leader. The crate is
//! independent of storage: it reads through [`State`], and its caller applies the [`Effect`]s.
//!
//! INVARIANT: a command changes only what its [`Footprint`] declares. [`apply`] asserts this in every build, because
//! readers rely on the declared write sets of pending commands.

mod administrators;
mod apply;
mod change;
pub mod command;
mod diagnostics;
mod effect;
pub mod elevation;
mod envelope;
pub mod erasure;
mod expansion;
mod footprint;
mod locked;
pub mod memory;
mod outcome;
mod precondition;
mod refusal;
mod restriction;
mod rights;
pub mod script;
mod state;
pub mod witnessed;

pub use apply::{Applied, Fault, apply};
pub use change::Change;
pub use command::Command;
pub use effect::{Effect, Remembered, StoredSchema, WebhookEffect};
pub use envelope::{Envelope, Head, Idempotency, Stamp, VERSION_SUPPORTED, since};
pub use expansion::expansion;
pub use footprint::{Footprint, Touch};
pub use outcome::Outcome;
pub use precondition::{Precondition, Target};
pub use refusal::{Refusal, RefusalKind};
pub use restriction::Restriction;
pub use state::{MemoryKey, Read, RoleUser, State, Unreadable};

#[cfg(test)]
mod tests;
