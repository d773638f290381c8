//! Opens the state store and rebuilds the in-memory index.

use std::collections::VecDeque;
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use portcullis_fault::{Faults, Points};
use portcullis_model::{GroupId, Revision};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, DB, DBCompressionType, DataBlockIndexType, Options as RocksOptions,
};

use super::database::Database;
use super::folder::Folder;
use super::keys::Keys;
use super::load;
use super::loading::Loading;
use super::reader::View;
use super::reads::{Reads, StoreError};
use super::reindex;
use super::serve_state::ServeState;
use super::source::Source;
use super::store::{Shared, Store};
use super::sum::Sum;
use super::table::Global;
use super::tables::cluster::{APPLIED, MEMBERSHIP, STATE_HASH};
use crate::OPENING_THREADS;
use crate::log::LogId;
use crate::pool::{FRESH_TABLES, Pool};
use crate::resident::Resident;
use crate::wal::{self, CorruptRecord};

/// Gives a false positive rate of about 1%.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// The size of the memtable Bloom filter, as a fraction of the write buffer.
const MEMTABLE_BLOOM_RATIO: f64 = 0.05;
/// The Zstandard level for the bottommost SST files, which use RocksDB's default window.
const ZSTD_LEVEL: i32 = 1;
const ZSTD_WINDOW_DEFAULT: i32 = -14;
/// A file is compacted at once if this share of its rows are tombstones. A run of tombstones must not suffice: every file has one
/// once idempotency records are evicted, and compacting them all rewrites the whole history again and again.
const MASS_DELETION_SHARE: f64 = 0.5;
/// The load factor of a data block's hash index.
const BLOCK_HASH_RATIO: f64 = 0.75;

#[derive(Clone, Debug)]
pub struct Options {
    pub group: GroupId,
    /// Memory for rows that are not yet on disk, in bytes. The pool may change it.
    pub write_buffer_bytes: usize,
    pub pool: Pool,
    /// The disk space preallocated for the write-ahead log, in bytes. It is never more than for the write buffer.
    pub wal_bytes: u64,
    /// The number of threads that open SST files.
    pub opening_threads: u16,
    /// The limit on the estimated size of the in-memory index, in bytes. Tenants with relationships that do not fit are
    /// spilled and read from disk.
    pub memory_budget_bytes: u64,
    pub loading: Loading,
    /// Mutants to enable, to verify that tests detect them. Empty outside checking builds.
    pub faults: Faults,
    /// The failpoint observer. Unset outside tests.
    pub points: Points,
}

impl Options {
    /// Returns the defaults for a group: no memory limit, and a 32 MiB write buffer so that a flush does not stall
    /// apply for long.
    pub fn new(group: GroupId) -> Self {
        Self {
            group,
            write_buffer_bytes: 32 * 1_024 * 1_024,
            pool: Pool::default(),
            wal_bytes: u64::MAX,
            opening_threads: OPENING_THREADS,
            memory_budget_bytes: u64::MAX,
            loading: Loading::AtOpen,
            faults: Faults::default(),
            points: Points::default(),
        }
    }
}

/// A callback that periodically receives the number of rows loaded at startup.
pub type Progress<'a> = &'a mut dyn FnMut(u64);

/// An error from opening the state store. The node must not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("the folder `{}` of the state cannot be used", path.display())]
    Folder {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "the state in `{}` does not open: if it is damaged, move the node's data folder aside and let it join again under a \
         new node id",
        path.display()
    )]
    RocksDb {
        path: PathBuf,
        #[source]
        source: rocksdb::Error,
    },
    #[error(
        "the state is damaged: the record at byte {at} of `{}` is corrupt; move the node's data folder aside and \
         let it join again under a new node id",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The byte offset of the corrupt record.
        at: u64,
    },
    #[error("the state in `{}` cannot be read", path.display())]
    Store {
        path: PathBuf,
        #[source]
        source: StoreError,
    },
}

impl Store {
    /// Opens the store in a directory, creating it if needed, and loads the in-memory index.
    pub fn open(path: &Path, options: &Options, progress: Progress<'_>) -> Result<Self, OpenError> {
        let (folder, generation) = Folder::open(path, &options.points)
            .map_err(|source| OpenError::Folder { path: path.to_owned(), source })?;
        let path = folder.generation(generation);
        let loaded = Loaded::open(&path, options, progress)?;
        let view = Arc::new(loaded.view());
        let Loaded { reads, resident, applied, membership, sum, .. } = loaded;
        let owned = reads.owned(Some(resident));
        let shared = Shared {
            reads: ArcSwap::from_pointee(reads),
            hashes: Mutex::new(VecDeque::from([(view.revision, sum)])),
            versions: Mutex::new(VecDeque::from([Arc::clone(&view)])),
            erasures: <_>::default(),
            view: ArcSwap::new(view),
            is_upgraded: false.into(),
            broken_invariant: ArcSwap::default(),
            loading: Arc::default(),
        };
        let mut store = Self {
            reads: owned,
            whole: true,
            leafless: None,
            changes: 0,
            recent: <_>::default(),
            applied,
            unflushed: None,
            membership,
            sum,
            shared: Arc::new(shared),
            folder,
            generation,
            options: options.clone(),
            snapshots: 0,
            loads: <_>::default(),
        };
        store.restart_loading().map_err(|source| OpenError::Store { path, source })?;
        Ok(store)
    }
}

pub(super) struct Loaded {
    pub(super) reads: Reads,
    pub(super) resident: Resident,
    pub(super) applied: Option<LogId>,
    pub(super) membership: Option<Vec<u8>>,
    pub(super) sum: Sum,
    pub(super) serve_state: ServeState,
}

impl Loaded {
    /// Opens a database and loads the in-memory index.
    pub(super) fn open(path: &Path, options: &Options, progress: Progress<'_>) -> Result<Self, OpenError> {
        let damaged = cut_damaged_wals(path).map_err(|source| OpenError::Folder { path: path.to_owned(), source })?;
        if let Some(CorruptRecord { path, at }) = damaged {
            return Err(OpenError::Damaged { path, at });
        }
        let db = DB::open(&rocks_options(options), path)
            .map_err(|source| OpenError::RocksDb { path: path.to_owned(), source })?;
        let copy = Database::new(db, path.to_owned(), options);
        let reads = Reads::stored(Arc::new(copy), Keys { group: options.group });
        Self::load(reads, options, progress).map_err(|source| OpenError::Store { path: path.to_owned(), source })
    }

    fn load(reads: Reads, options: &Options, progress: Progress<'_>) -> Result<Self, StoreError> {
        let applied = reads.get(&APPLIED, Global, ())?.map(|(term, index)| LogId { term, index });
        let membership = reads.get(&MEMBERSHIP, Global, ())?;
        let sum = reads.get(&STATE_HASH, Global, ())?.map_or_default(Sum::from_bytes);
        reindex::rebuild_if_stale(&reads, applied)?;
        let resident = load::everything(&reads, options, progress)?;
        let serve_state = ServeState::of(&reads)?;
        Ok(Self { reads, resident, applied, membership, sum, serve_state })
    }

    /// Returns the view as of the last applied entry.
    pub(super) fn view(&self) -> View {
        let view = View::published(self.resident.clone(), Revision(self.applied.map_or(0, |id| id.index)), &self.reads);
        View { serve_state: self.serve_state.clone(), ..view }
    }
}

/// Truncates each write-ahead log inside its first corrupt record, and returns any corruption found in other files. The
/// state is not synced, so corruption after the last flush is expected after a power loss, and the truncated data is
/// replayed from the Raft log.
fn cut_damaged_wals(path: &Path) -> io::Result<Option<CorruptRecord>> {
    for flaw in wal::flaws(path)? {
        if !flaw.is_in_wal() {
            return Ok(Some(flaw));
        }
        tracing::warn!(file = %flaw.path.display(), at = flaw.at, "truncating the corrupt end of a write-ahead log");
        // A partial record shows RocksDB that data is missing. Removing the whole record would hide that.
        OpenOptions::new().write(true).open(&flaw.path)?.set_len(flaw.at + 1)?;
    }
    Ok(None)
}

pub(super) fn rocks_options(options: &Options) -> RocksOptions {
    let mut rocks = crate::rocks::options(options.opening_threads, &options.pool);
    rocks.create_if_missing(true);
    rocks.set_write_buffer_size(options.write_buffer_bytes);
    wal::limit_preallocation(&mut rocks, options.wal_bytes);
    // Freshly flushed files are compacted soon, so they are compressed only then.
    let fresh = DBCompressionType::None;
    rocks.set_compression_per_level(&[fresh, DBCompressionType::Lz4]);
    rocks.set_bottommost_compression_type(DBCompressionType::Zstd);
    // The next higher level costs more CPU and saves less than 1%.
    rocks.set_bottommost_compression_options(ZSTD_WINDOW_DEFAULT, ZSTD_LEVEL, 0, 0, true);
    // Each level 0 compaction rewrites the whole next level, so it pays to accumulate several files. Meanwhile, checks
    // on a spilled tenant must consult each of them. All other checks read from memory.
    rocks.set_level_zero_file_num_compaction_trigger(FRESH_TABLES.into());
    rocks.add_compact_on_deletion_collector_factory(0, 0, MASS_DELETION_SHARE);
    // Most of a command's reads are for rows that do not exist yet, because IDs must be new.
    rocks.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
    rocks.set_memtable_whole_key_filtering(true);
    let mut table = BlockBasedOptions::default();
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_block_cache(options.pool.cache());
    // Indexes and filters grow with the history, so they share the cache's limit. Partitions keep a miss cheap.
    table.set_cache_index_and_filter_blocks(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    table.set_data_block_hash_ratio(BLOCK_HASH_RATIO);
    rocks.set_block_based_table_factory(&table);
    rocks
}
