//! The replicated state machine. It maps a command and the current state to an outcome, effects and one change record.
//!
//! Everything here is a pure function, because every node runs it on its own replica and all replicas must be
//! byte-identical. Time, randomness and identity arrive in the [`Envelope`], stamped once by the leader. The crate is
//! independent of storage: it reads through [`State`], and its caller applies the [`Effect`]s.
//!
//! INVARIANT: a command changes only what its [`WriteSet`] declares. [`apply`] refuses any other command, because
//! readers rely on the declared write sets of pending commands.
//!
//! `command/` has the commands by feature, and `invariant/` the rules that hold for all of them. `old_rules/` has
//! what differs for entries of earlier cluster versions.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod apply;
mod change;
pub mod command;
mod demand;
mod diagnostics;
mod due;
mod effect;
mod envelope;
pub mod erasure;
mod expansion;
mod extent;
pub mod fencing;
#[cfg(any(test, feature = "test-support"))]
pub mod generator;
mod impact;
mod invariant;
mod lock_set;
pub mod membership;
#[cfg(any(test, feature = "test-support"))]
pub mod memory;
pub mod metadata;
pub mod old_rules;
pub mod outcome;
mod proposal;
mod refusal;
pub mod removal;
#[cfg(any(test, feature = "test-support"))]
pub mod script;
pub mod since;
mod state;
mod write_set;

pub use apply::{Applied, Fatal, apply, dry_run, rehearse};
pub use change::Change;
pub use command::webhooks::event;
pub use command::{Command, configuration, elevation, idp, import, openfga, shard, witnessed};
pub use demand::Demand;
pub use due::Due;
pub use effect::description::{Description, Direction, Item, Stored};
pub use effect::{Effect, IdempotencyRecord, StoredSchema, WebhookEffect};
pub use envelope::{Envelope, Head, Idempotency, Stamp, VERSION_MIN, VERSION_SUPPORTED, version_to_stamp};
pub use expansion::{AGENT_USER, AuthorGroups, Gain, Holdings, authors, expansion};
pub use extent::{EntryFilter, Extent, Preamble, Selected};
pub use impact::{Classifier, Impact};
pub use invariant::Invariant;
pub use invariant::administrators::{key_object, key_of_secret};
pub use invariant::admission::Party;
pub use invariant::custom_roles::is_custom_role;
pub use invariant::guards::{FailedGuard, GuardResult, GuardVerdict, Guards, ONLY_IF};
pub use invariant::observed::{Fact, Observed};
pub use invariant::precondition::{Precondition, Target};
pub use invariant::restriction::Restriction;
pub use invariant::suspension::NotSuspended;
pub use lock_set::LockSet;
pub use outcome::{Outcome, Output};
pub use proposal::{Action, Operation, PLACEHOLDER_ID, Proposal, placeholder};
pub use refusal::{Refusal, RefusalKind};
pub use state::{IdempotencyRecordKey, Read, RoleUser, State, Unreadable};
pub use write_set::{StrictHolders, Touch, WriteSet};

#[cfg(test)]
mod tests;
