//! The options that all RocksDB databases share, and the one place that creates iterators.

use rocksdb::{DB, DBRawIteratorWithThreadMode, Options, ReadOptions};

use crate::pool::Pool;

/// The size and number of a database's diagnostic `LOG` files.
const LOG_FILE_BYTES: usize = 1_024 * 1_024;
const LOG_FILES: usize = 4;
/// The size at which the manifest, which gains a record with each flush and compaction, is rewritten.
const MANIFEST_BYTES: usize = 4 * 1_024 * 1_024;
/// The number of range deletions that triggers a flush. The first read after each one sorts all those in the memtable.
const RANGE_DELETIONS_MAX: u32 = 256;
/// All databases share these threads. The flush of a grown buffer takes seconds, and must not hold up a Raft log or another shard.
const FLUSH_THREADS: u32 = 4;

pub(crate) type Iterator<'a> = DBRawIteratorWithThreadMode<'a, DB>;

/// Returns the options with which every database starts.
pub(crate) fn options(opening_threads: u16, pool: &Pool) -> Options {
    // The bindings have no setters for these options, or only deprecated ones.
    let options = format!(
        "memtable_max_range_deletions={RANGE_DELETIONS_MAX};max_background_flushes={FLUSH_THREADS};max_background_compactions={}",
        pool.background_jobs()
    );
    let mut rocks =
        Options::default().get_options_from_string(options).expect("INVARIANT: the pinned RocksDB knows the options");
    rocks.set_paranoid_checks(true);
    rocks.set_max_file_opening_threads(opening_threads.into());
    rocks.set_max_log_file_size(LOG_FILE_BYTES);
    rocks.set_keep_log_file_num(LOG_FILES);
    // The metrics have these figures, which would push errors out of the `LOG` files.
    rocks.set_stats_dump_period_sec(0);
    rocks.set_max_manifest_file_size(MANIFEST_BYTES);
    rocks
}

/// Returns an unpositioned iterator over the keys from `first` up to `end`. Without both bounds, it would step over the
/// deleted rows of its neighbours to find out that it has ended.
pub(crate) fn iterator<'a>(db: &'a DB, first: &[u8], end: &[u8], mut options: ReadOptions) -> Iterator<'a> {
    options.set_iterate_lower_bound(first);
    options.set_iterate_upper_bound(end);
    db.raw_iterator_opt(options)
}

/// Calls `visit` with each row of an iterator, in order, until it returns false. Returns whether it reached the end.
pub(crate) fn visit(
    mut rows: Iterator<'_>,
    mut visit: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<bool, rocksdb::Error> {
    rows.seek_to_first();
    while let Some((key, value)) = rows.item() {
        if !visit(key, value) {
            return Ok(false);
        }
        rows.next();
    }
    rows.status().map(|()| true)
}
