//! Node configuration.

use std::path::PathBuf;
use std::time::Duration;

use portcullis_consensus::Timing;
use portcullis_model::{GroupId, NodeId, Region};
use portcullis_storage::pool::Pool;
use portcullis_storage::{OPENING_THREADS, ROOT_GROUP, log, state};

/// A node's configuration. Values are validated when they are parsed.
#[derive(Clone, Debug)]
pub struct Config {
    /// Its id, never used before by another node.
    pub id: NodeId,
    /// The folder for all its persistent data.
    pub data_dir: PathBuf,
    pub region: Option<Region>,
    /// Where other nodes reach it, `host:port`.
    pub peer: String,
    /// Where clients reach it, `host:port`.
    pub client: String,
    /// The maximum wall clock error, in milliseconds.
    pub max_clock_error_ms: u64,
    /// What to do when the OS reports that the wall clock is unsynchronised.
    pub clock_sync: ClockSync,
    /// How long history stays readable. The leader's value applies.
    pub history_retention: Duration,
    /// Whether an operator chose that value. If not, the cluster's stored retention takes its place.
    pub is_history_retention_set: bool,
    /// The highest cluster version that this node activates as leader.
    pub active_version_max: Option<u32>,
    /// Disk space reserved for revocations and deletions, in bytes.
    pub disk_reserve_bytes: u64,
    /// The size of the in-memory index above which an alarm is raised, in bytes.
    pub memory_budget_bytes: u64,
    /// The maximum number of concurrent watchers.
    pub watchers_max: usize,
    /// How long a watcher may leave an event unread before it is disconnected.
    pub watcher_patience: Duration,
    pub timing: Timing,
    /// The number of entries between snapshots, which is also the number retained before the last snapshot.
    pub snapshot_every: u64,
    /// How long a leader keeps the log for a silent member.
    pub log_retention: Duration,
    pub databases: Databases,
}

/// Resource settings of a node's databases. Writes go to a buffer before they are merged into tables.
#[derive(Clone, Debug)]
pub struct Databases {
    /// The write buffer size of the log, in bytes.
    pub log_buffer_bytes: usize,
    /// The write buffer size of the state, in bytes.
    pub state_buffer_bytes: usize,
    /// The size of the recent log entries that stay in memory, in bytes.
    pub log_tail_bytes: usize,
    /// The number of operations that may wait for the log's writer. Their memory is allocated at the start.
    pub log_queue_max: usize,
    /// The block cache, and the limit of all write buffers. All replicas share it.
    pub pool: Pool,
    /// The memory of the lookups that are kept between their pages, in bytes.
    pub lookup_cache_bytes: usize,
    /// Disk space preallocated for a write-ahead log, in bytes; capped at the write buffer size.
    pub wal_bytes: u64,
    /// The number of threads that open each database's tables.
    pub opening_threads: u16,
    /// The number of rows at which a batch of a tenant's move is full.
    pub move_batch_rows: usize,
    pub loading: state::Loading,
}

impl Databases {
    /// Returns the settings of one replica. A node may host many shards besides the root, so each gets a share.
    pub(crate) fn of(&self, group: GroupId) -> Self {
        const SHARE: usize = 4;
        const QUEUE_SHARE: usize = 16;
        const WAL_BYTES_MAX: u64 = 1_024 * 1_024;
        if group == ROOT_GROUP {
            return self.clone();
        }
        Self {
            log_buffer_bytes: self.log_buffer_bytes / SHARE,
            state_buffer_bytes: self.state_buffer_bytes / SHARE,
            log_tail_bytes: self.log_tail_bytes / SHARE,
            lookup_cache_bytes: self.lookup_cache_bytes / SHARE,
            log_queue_max: self.log_queue_max / QUEUE_SHARE,
            wal_bytes: self.wal_bytes.min(WAL_BYTES_MAX),
            ..self.clone()
        }
    }
}

impl Default for Databases {
    fn default() -> Self {
        let log = log::Options::default();
        let state = state::Options::new(ROOT_GROUP);
        Self {
            log_buffer_bytes: log.write_buffer_bytes,
            state_buffer_bytes: state.write_buffer_bytes,
            log_tail_bytes: log.tail_bytes,
            log_queue_max: log.queue_max,
            pool: state.pool,
            lookup_cache_bytes: 128 * 1_024 * 1_024,
            wal_bytes: u64::MAX,
            opening_threads: OPENING_THREADS,
            move_batch_rows: 1_000,
            // Loading fewer takes about 20 ms.
            loading: state::Loading::InBackground { relationships_min: 20_000 },
        }
    }
}

/// What to do when the OS reports that the wall clock is unsynchronised or may exceed the assumed error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockSync {
    /// Do nothing. For nodes that share one clock.
    Ignore,
    /// Raise an alarm.
    #[default]
    Warn,
    /// Raise an alarm and report the node as not ready.
    Require,
}
