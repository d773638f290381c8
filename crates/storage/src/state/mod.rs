//! The state store: the applied state in RocksDB, and the index for checks in memory.
//!
//! One write batch holds the effects of all commands that are applied together, their change records, the state hash
//! and the log position, so the data on disk is always exactly the state after some command. Batches are not synced.
//! After a crash, the store reopens at an earlier command and the log is replayed from there. There is a single column
//! family, so rows reach the disk in a single order.
//!
//! INVARIANT: the log is never purged beyond the position that this store has flushed (see [`Store::snapshot`]).

mod access_reviews;
mod asked;
mod batch;
mod changes;
mod compaction;
mod due;
mod elevated;
mod erasure;
mod evidence;
mod folder;
mod foresight;
mod hot;
mod incoming;
mod keys;
mod load;
mod measure;
mod moment;
mod oldest;
mod open;
mod past;
mod pending;
mod present;
mod reader;
mod reads;
mod requests;
mod row;
mod schemas;
mod snapshot;
mod spilled;
mod still;
mod store;
mod sum;

pub use changes::{Most, Record, Records};
pub use compaction::Ripe;
pub use erasure::{InUse, NamedIn};
pub use foresight::Foresight;
pub use incoming::{Inbox, Incoming, ReceiveError, Received};
pub use keys::{Family, Key, Keys, place};
pub use moment::{Moment, TimeResets};
pub use open::{OpenError, Options, Progress};
pub use past::{Past, PastError};
pub use present::Present;
pub use reader::{Due, Page, Reader, View};
pub use reads::StoreError;
pub use snapshot::{Header, Piece, Snapshot};
pub use spilled::{Reading, Spilled, Stored};
pub use store::{ApplyError, InstallError, Store};
pub use sum::Sum;

#[cfg(test)]
mod frozen;
#[cfg(test)]
mod tests;
