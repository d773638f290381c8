//! The decision log: what a node has decided, chained so that nobody can edit it unnoticed.
//!
//! Checks are far too many for the log that nodes share, so each node keeps its own, in [`segments`](folder) of lines. Every
//! [`Entry`] is hashed together with the hash before it ([`Verifier`]), a segment names the hash that it goes on from, and ends
//! with a seal. A node that was killed leaves no seal, and says so when it comes back.
//!
//! INVARIANT: a check never waits for the log. Whoever decides builds a small value and tries to hand it over ([`Log::note`]); what
//! finds no room is counted, and the count is an entry itself.
//!
//! Everything but the files and the thread that writes them is values in, values out.

mod chain;
mod entry;
mod export;
pub mod folder;
mod log;
mod noted;
mod policy;
pub mod replay;
mod segment;
mod standing;
mod verify;
mod writer;

pub use entry::{Access, Answer, Entry, Kind, Recorded};
pub use export::{Export, Format};
pub use folder::Keep;
pub use log::{AccessOf, ConfirmedTime, Log, Options};
pub use noted::Decided;
pub use policy::{Policy, PolicyError};
pub use verify::{End, Flaw, Intact, Verifier};
