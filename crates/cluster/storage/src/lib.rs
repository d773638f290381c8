//! The log store, the state store and the in-memory index for checks. This is the only crate that uses RocksDB.
//!
//! Each node has two databases. The [`log`] holds Raft entries and votes, and syncs every write before acknowledging
//! it. The [`state`] holds the result of applying commands. It is not synced, because it can be rebuilt from the log.
//! The [`resident`] index is the part of the state that checks read. It is kept in memory and published atomically with
//! every applied batch.
//!
//! This crate is internal: its API may change in any release.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

pub mod codec;
#[cfg(any(test, feature = "test-support"))]
pub mod golden;
pub mod log;
pub mod pool;
pub mod resident;
mod rocks;
pub mod sst;
pub mod state;
pub mod stats;
mod wal;

/// The default number of threads that open a database's SST files.
pub const OPENING_THREADS: u16 = 16;

#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod rng;

/// The group that every cluster begins with. Offline tools and backups work on it; a running replica knows its own.
pub const ROOT_GROUP: portcullis_model::GroupId = portcullis_model::GroupId::FIRST;
