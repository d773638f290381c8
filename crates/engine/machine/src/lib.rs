//! The replicated state machine. It maps a command and the current state to an outcome, effects and one change record.
//!
//! Everything here is a pure function, because every node runs it on its own replica and all replicas must be
//! byte-identical. Time, randomness and identity arrive in the [`Envelope`], stamped once by the leader. The crate is
//! independent of storage: it reads through [`State`], and its caller applies the [`Effect`]s.
//!
//! INVARIANT: a command changes only what its [`WriteSet`] declares. [`apply`] refuses any other command, because
//! readers rely on the declared write sets of pending commands.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod administrators;
mod apply;
mod audit;
mod change;
mod cluster;
pub mod command;
mod credentials;
mod demand;
mod diagnostics;
mod effect;
pub mod elevation;
mod envelope;
pub mod erasure;
mod escaped_ids;
mod expansion;
pub mod idp;
pub mod import;
mod invariant;
mod locks;
pub mod membership;
#[cfg(any(test, feature = "test-support"))]
pub mod memory;
pub mod metadata;
mod observed;
mod offboarding;
pub mod openfga;
pub mod outcome;
mod precondition;
mod proposal;
mod rbac;
mod refusal;
mod relationships;
pub mod removal;
mod restriction;
mod rights;
mod routes;
#[cfg(any(test, feature = "test-support"))]
pub mod script;
pub mod shard;
mod state;
mod suspension;
mod tenants;
mod webhooks;
pub mod witnessed;
mod write_set;

pub use apply::{Applied, Fault, apply, dry_run};
pub use change::Change;
pub use command::Command;
pub use demand::Demand;
pub use effect::description::{Description, Direction, Item, Stored};
pub use effect::{Effect, IdempotencyRecord, StoredSchema, WebhookEffect};
pub use envelope::{Envelope, Head, Idempotency, Stamp, VERSION_SUPPORTED, since};
pub use escaped_ids::escaped_id;
pub use expansion::{Holdings, expansion};
pub use invariant::Invariant;
pub use observed::{Fact, Observed};
pub use outcome::{Outcome, Output};
pub use precondition::{Precondition, Target};
pub use proposal::{Action, Operation, PLACEHOLDER_ID, Proposal, placeholder};
pub use refusal::{Refusal, RefusalKind};
pub use restriction::Restriction;
pub use state::{IdempotencyRecordKey, Read, RoleUser, State, Unreadable};
pub use suspension::NotSuspended;
pub use webhooks::event;
pub use write_set::{StrictHolders, Touch, WriteSet};

#[cfg(test)]
mod tests;
