//! The state store: the applied state in RocksDB, and the index for checks in memory.
//!
//! One write batch holds the effects of all commands that are applied together, their change records, the state hash
//! and the log position, so the data on disk is always exactly the state after some command. Batches are not synced.
//! After a crash, the store reopens at an earlier command and the log is replayed from there. There is a single column
//! family, so rows reach the disk in a single order.
//!
//! INVARIANT: the log is never purged beyond the position that this store has flushed (see [`Store::snapshot`]).

mod archive;
mod audit_mark;
mod audit_pruning;
mod audit_record;
mod batch;
mod changes;
mod compaction;
mod cursor;
mod database;
mod db_snapshot;
mod dump;
mod erasure;
mod erasure_notices;
mod erasure_progress;
mod export;
mod folder;
mod gaps;
mod historical;
mod holdings;
mod id_list;
mod incoming;
mod keys;
mod latest;
mod leaf_reasons;
mod lineage;
mod load;
mod loading;
mod machine_state;
mod oldest;
mod open;
mod pending;
mod pruning;
mod reader;
mod reads;
mod recovery;
mod reindex;
mod replay;
mod review_reasons;
mod row;
mod row_cache;
mod scan;
mod schemas;
mod selection;
mod serve_state;
mod snapshot;
mod source;
mod speculative;
mod spilled;
mod stale_dues;
mod store;
mod sum;
mod table;
mod tables;
mod time_position;
mod transfer;

pub use archive::{ArchivedChange, Segment};
pub use audit_mark::{AuditMark, Continuity};
pub use audit_pruning::AuditFloor;
pub use audit_record::{AuditRecord, Evidence, describe_command, described_command};
pub use changes::{ReadLimits, Record, Records};
pub use compaction::CompactionRange;
pub use dump::{BorrowedRow, Dump, OpenDump, Tally};
pub use erasure::SubjectRows;
pub use erasure_notices::{CompletedErasure, Erased, ErasureCount, ErasureSubscription, erased_digest};
pub use erasure_progress::UnfinishedErasure;
pub use export::ExportCursor;
pub use historical::{HistoricalIndex, HistoricalReader, HistoryError};
pub use incoming::{Inbox, Incoming, ReceiveError, Received};
pub use keys::{Key, Keys};
pub use latest::LatestReader;
pub use lineage::Lineage;
pub use loading::{LoadProgress, Loading};
pub use open::{OpenError, Options, Progress};
pub use portcullis_machine::Due;
pub use reader::{Reader, View};
pub use reads::StoreError;
pub use replay::ReapplyError;
pub use serve_state::ServeState;
pub use snapshot::{Chunk, Header, Snapshot};
pub use source::{Page, TableReader};
pub use speculative::SpeculativeState;
pub use spilled::{Reading, Spilled, Stored};
pub use store::{ApplyError, InstallError, Store};
pub use sum::Sum;
pub use table::Retention;
pub use tables::InUse;
pub use tables::grant_lists::GrantSelection;
pub use tables::openfga::TupleChange;
pub use tables::relationships::place;
pub use tables::requests::RequestsByAge;
pub use tables::shards::{Listing, Supply};
pub use time_position::{TimePosition, TimeResets};

#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod tests;
