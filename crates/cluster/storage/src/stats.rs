//! RocksDB's statistics, for monitoring.

use std::sync::{Arc, Weak};

use rocksdb::DB;

use crate::pool::Pool;

/// The statistics of one database, read when they are asked for. Each is `None` if RocksDB does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// The size of all SST files.
    pub sst_bytes: Option<u64>,
    pub memtable_bytes: Option<u64>,
    pub block_cache_bytes: Option<u64>,
    /// The memory used by indexes and filters outside the block cache.
    pub table_reader_bytes: Option<u64>,
    /// The estimated amount that compaction has yet to rewrite.
    pub pending_compaction_bytes: Option<u64>,
    pub running_compactions: Option<u64>,
    /// 1 if writes are delayed or stopped until compaction catches up, and otherwise 0.
    pub write_stalled: Option<u64>,
    /// The number of failed flushes and compactions since the database was opened.
    pub background_errors: Option<u64>,
    /// The number of rows that were looked up or scanned since the database was opened. Counted only for the state.
    pub rows_read: u64,
    /// The number of rows that were put or deleted since the database was created.
    pub rows_written: u64,
    /// The number of deleted rows that scans stepped over.
    pub tombstones_skipped: u64,
}

/// Reads the statistics of the log without keeping it open.
pub struct LogStats(Weak<DB>, Pool);

impl Stats {
    pub(crate) fn of(db: &DB, pool: &Pool) -> Self {
        let read = |name: &str| db.property_int_value(name).ok().flatten();
        let stalls = read("rocksdb.is-write-stopped").zip(read("rocksdb.actual-delayed-write-rate"));
        Self {
            sst_bytes: read("rocksdb.total-sst-files-size"),
            memtable_bytes: read("rocksdb.size-all-mem-tables"),
            block_cache_bytes: Some(pool.cached_bytes_each()),
            table_reader_bytes: read("rocksdb.estimate-table-readers-mem"),
            pending_compaction_bytes: read("rocksdb.estimate-pending-compaction-bytes"),
            running_compactions: read("rocksdb.num-running-compactions"),
            write_stalled: stalls.map(|(stopped, delayed_rate)| u64::from(stopped > 0 || delayed_rate > 0)),
            background_errors: read("rocksdb.background-errors"),
            rows_read: 0,
            rows_written: db.latest_sequence_number(),
            tombstones_skipped: 0,
        }
    }
}

impl LogStats {
    pub(crate) fn new(db: &Arc<DB>, pool: &Pool) -> Self {
        Self(Arc::downgrade(db), pool.clone())
    }

    /// Returns the current statistics, which are empty once the log is closed.
    pub fn read(&self) -> Stats {
        self.0.upgrade().map_or_default(|db| Stats::of(&db, &self.1))
    }
}
