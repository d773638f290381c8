//! The decision log: a tamper-evident, hash-chained record of a node's decisions.
//!
//! Checks are far too frequent for the replicated log, so each node keeps its own log in [`segments`](folder) of lines.
//! Every [`Entry`] is hashed together with the previous hash (see [`Verifier`]). A segment starts with the hash that it
//! continues from and ends with a seal. A node that was killed leaves no seal, and records that when it restarts.
//!
//! INVARIANT: a check never waits for the log. The check builds a small value and tries to enqueue it ([`Log::note`]).
//! If the queue is full, the decision is dropped and counted, and the count is logged as an entry.
//!
//! A [`query`] reads the logs of all members of a shard, and says what they may lack.
//!
//! Apart from the files and the writer thread, this crate is pure.
//!
//! This crate is internal: its API may change in any release.

mod chain;
mod entry;
mod erasures;
mod export;
pub mod folder;
mod log;
mod policy;
pub mod query;
mod queue;
mod queued;
pub mod replay;
mod segment;
mod standing;
mod summary;
mod verify;
mod writer;

pub use entry::{Access, Answer, Entry, Kind, Purpose, Recorded, Setup, Start};
pub use erasures::Erasure;
pub use export::{Export, Format};
pub use folder::Retention;
pub use log::{Log, Options, Replica};
pub use policy::{Policy, PolicyError};
pub use queued::Decided;
pub use verify::{End, Intact, Verifier, VerifyError};
