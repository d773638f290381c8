//! The memory that all RocksDB databases of a node share: one block cache, and one limit for their write buffers.
//!
//! Each compaction of level 0 rewrites the whole next level, so an import is much cheaper with a large buffer. But a trickle of writes
//! would fill it too, and a start replays it. So a buffer grows only under load, and is flushed when the load ends.
//!
//! RocksDB's `WriteBufferManager` does not fit: it flushes the database that writes, even if idle ones hold all the memory.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use rocksdb::{Cache, DB, FlushOptions};

const MIB: usize = 1_024 * 1_024;
const ADJUST_EVERY: Duration = Duration::from_secs(1);
/// The rows between two adjustments that count as load. A single write has about 16, and an imported relationship two.
const BUSY_ROWS: u64 = 10_000;
/// The number of adjustments without load after which a buffer shrinks.
const QUIET_ROUNDS: u32 = 10;
const BUFFER_BYTES_MAX: usize = 256 * MIB;
const BUFFER_BYTES_MIN: usize = MIB / 4;
/// A database fills one buffer while it flushes another.
const BUFFERS_EACH: usize = 2;
/// Level 0, its compaction and the write-ahead logs take up to this many times a buffer's size on disk.
const DISK_PER_BUFFER: u64 = 32;
/// RocksDB's default size of the level below level 0.
const BASE_LEVEL_BYTES: usize = 256 * MIB;
/// The number of the state's level 0 files that triggers a compaction.
pub(crate) const FRESH_TABLES: u8 = 8;

/// The resources of a node's databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolLimits {
    pub cache_bytes: usize,
    /// The memory of all write buffers.
    pub buffer_bytes: usize,
    /// The number of compactions that may run at once.
    pub background_jobs: u16,
}

/// A handle of the shared memory.
#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    limits: PoolLimits,
    cache: Cache,
    /// The total size up to which the disk allows buffers to grow.
    grown_bytes_max: AtomicUsize,
    members: Mutex<Vec<Weak<Mutex<Option<Member>>>>>,
}

/// A database's place in the pool. Once it is dropped, the pool no longer keeps the database open.
pub(crate) struct Membership {
    pub(crate) pool: Pool,
    member: Arc<Mutex<Option<Member>>>,
}

struct Member {
    db: Arc<DB>,
    demand: Demand,
    bytes: usize,
    sequence: u64,
    quiet_rounds: u32,
}

#[derive(Clone, Copy)]
struct Demand {
    usual_bytes: usize,
    may_grow: bool,
    is_busy: bool,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self { cache_bytes: 32 * MIB, buffer_bytes: 96 * MIB, background_jobs: 1 }
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self::fixed(PoolLimits::default().cache_bytes)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.limits.fmt(f)
    }
}

impl Pool {
    /// Starts the thread that sizes the buffers. It ends with the pool.
    pub fn start(limits: PoolLimits) -> std::io::Result<Self> {
        let pool = Self::new(limits);
        let weak = Arc::downgrade(&pool.0);
        std::thread::Builder::new().name("buffers".to_owned()).spawn(move || {
            while weak.upgrade().map(|shared| Self(shared).adjust()).is_some() {
                std::thread::sleep(ADJUST_EVERY);
            }
        })?;
        Ok(pool)
    }

    /// Returns a pool whose buffers keep the sizes that they are opened with.
    pub(crate) fn fixed(cache_bytes: usize) -> Self {
        Self::new(PoolLimits { cache_bytes, ..PoolLimits::default() })
    }

    fn new(limits: PoolLimits) -> Self {
        let cache = Cache::new_lru_cache(limits.cache_bytes);
        Self(Arc::new(Shared { limits, cache, grown_bytes_max: AtomicUsize::new(0), members: Mutex::default() }))
    }

    /// Lets buffers grow only as far as the disk has room for their files. None grows before the first call.
    pub fn limit_growth(&self, spare_disk_bytes: u64) {
        let bytes = usize::try_from(spare_disk_bytes / DISK_PER_BUFFER).unwrap_or(usize::MAX);
        self.0.grown_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.0.cache
    }

    pub(crate) fn background_jobs(&self) -> u16 {
        self.0.limits.background_jobs
    }

    /// Returns an equal share of the cache for each database, so that their metrics add up.
    pub(crate) fn cached_bytes_each(&self) -> u64 {
        (self.0.cache.get_usage() / self.members().len().max(1)) as u64
    }

    /// Adds a database that was opened with a buffer of `usual_bytes`.
    pub(crate) fn join(&self, db: &Arc<DB>, usual_bytes: usize, may_grow: bool) -> Membership {
        let member = Arc::new(Mutex::new(Some(Member {
            db: Arc::clone(db),
            demand: Demand { usual_bytes, may_grow, is_busy: false },
            bytes: usual_bytes,
            sequence: db.latest_sequence_number(),
            quiet_rounds: QUIET_ROUNDS,
        })));
        self.members().push(Arc::downgrade(&member));
        Membership { pool: self.clone(), member }
    }

    fn members(&self) -> MutexGuard<'_, Vec<Weak<Mutex<Option<Member>>>>> {
        let mut members = lock(&self.0.members);
        members.retain(|member| member.strong_count() > 0);
        members
    }

    fn adjust(&self) {
        let members: Vec<_> = self.members().iter().filter_map(Weak::upgrade).collect();
        let (members, demands): (Vec<_>, Vec<_>) =
            members.iter().filter_map(|member| Some((member, lock(member).as_mut()?.observe()))).unzip();
        let grown_max = self.0.grown_bytes_max.load(Ordering::Relaxed);
        for (member, bytes) in members.into_iter().zip(sizes(&demands, self.0.limits.buffer_bytes, grown_max)) {
            if let Some(Err(error)) = lock(member).as_mut().map(|member| member.resize(bytes)) {
                tracing::warn!(%error, bytes, "cannot resize a write buffer");
            }
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        lock(&self.member).take();
    }
}

impl Member {
    fn observe(&mut self) -> Demand {
        let earlier = std::mem::replace(&mut self.sequence, self.db.latest_sequence_number());
        self.quiet_rounds = if self.sequence - earlier >= BUSY_ROWS { 0 } else { self.quiet_rounds.saturating_add(1) };
        Demand { is_busy: self.quiet_rounds < QUIET_ROUNDS, ..self.demand }
    }

    fn resize(&mut self, bytes: usize) -> Result<(), rocksdb::Error> {
        let earlier = std::mem::replace(&mut self.bytes, bytes);
        if earlier == bytes {
            return Ok(());
        }
        self.db.set_options(&[
            ("write_buffer_size", &bytes.to_string()),
            // A buffer that is much smaller than one block counts as full after each write.
            ("arena_block_size", &(bytes / 8).min(MIB).to_string()),
            // Level 0 is compacted once it exceeds this size, so the large files do not outlast the load either.
            ("max_bytes_for_level_base", &(bytes * usize::from(FRESH_TABLES)).max(BASE_LEVEL_BYTES).to_string()),
        ])?;
        // The write-ahead log of a grown buffer has reserved as much disk, even if it is nearly empty.
        let was_grown = earlier > bytes.max(self.demand.usual_bytes);
        if was_grown || self.db.property_int_value("rocksdb.cur-size-active-mem-table")? > Some(bytes as u64) {
            let mut options = FlushOptions::default();
            options.set_wait(false);
            self.db.flush_opt(&options)?;
        }
        Ok(())
    }
}

/// Divides the limit. Quiet databases leave at least half of it to the busy ones, whose states share what nobody needs.
fn sizes(demands: &[Demand], limit: usize, grown_max: usize) -> Vec<usize> {
    let room = limit / BUFFERS_EACH;
    let usual = |is_busy| demands.iter().filter(|it| it.is_busy == is_busy).map(|it| it.usual_bytes).sum::<usize>();
    let quiet = usual(false).min(room - usual(true).min(room / 2));
    let busy = usual(true).min(room - quiet);
    let growing = demands.iter().filter(|it| it.is_busy && it.may_grow).count();
    let grown_max = (grown_max / growing.max(1)).min(BUFFER_BYTES_MAX);
    let size = |&Demand { usual_bytes, may_grow, is_busy }: &Demand| {
        let share = usual_bytes as u128 * (if is_busy { busy } else { quiet }) as u128 / usual(is_busy).max(1) as u128;
        let extra = if is_busy && may_grow { (room - quiet - busy) / growing } else { 0 };
        let bytes = (usize::try_from(share).unwrap_or(usual_bytes) + extra).min(grown_max.max(usual_bytes));
        // Each change writes a file of options, so the sizes are coarse.
        let step = bytes.next_power_of_two().div_ceil(8);
        if bytes == usual_bytes { bytes } else { (bytes - bytes % step).max(BUFFER_BYTES_MIN) }
    };
    demands.iter().map(size).collect()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding the pool")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The root's state and log come first, and then those of each shard.
    fn sizes_mib(limit_mib: usize, shards: usize, busy: &[usize]) -> Vec<usize> {
        let usual = [32, 16].into_iter().chain([8, 4].repeat(shards));
        let demand = |(at, mib)| Demand { usual_bytes: mib * MIB, may_grow: at % 2 == 0, is_busy: busy.contains(&at) };
        let sizes = sizes(&usual.enumerate().map(demand).collect::<Vec<_>>(), limit_mib * MIB, usize::MAX);
        assert!(sizes.iter().sum::<usize>() * BUFFERS_EACH <= limit_mib * MIB, "{sizes:?}");
        sizes.into_iter().map(|bytes| bytes / MIB).take(4).collect()
    }

    #[test]
    fn only_a_busy_state_grows_and_all_fit_the_limit() {
        assert_eq!(sizes_mib(1_024, 0, &[]), [32, 16]);
        assert_eq!(sizes_mib(1_024, 0, &[0, 1]), [256, 16]);
        assert_eq!(sizes_mib(96, 0, &[0]), [32, 16]);
        assert_eq!(sizes_mib(512, 1, &[0, 2]), [128, 16, 96, 4]);
        assert_eq!(sizes_mib(96, 32, &[2, 3]), [2, 1, 8, 4]);
    }

    #[test]
    fn the_smallest_buffer_holds_many_writes() {
        let folder = tempfile::tempdir().unwrap();
        let pool = Pool::new(PoolLimits { buffer_bytes: 0, ..PoolLimits::default() });
        let db = Arc::new(DB::open_default(folder.path()).unwrap());
        let _membership = pool.join(&db, 8 * MIB, true);
        pool.adjust();
        db.put([], []).unwrap();
        db.flush().unwrap();
        (0..20_u8).for_each(|key| db.put([key], [0; 2_000]).unwrap());
        assert_eq!(db.property_int_value("rocksdb.num-entries-active-mem-table").unwrap(), Some(20));
    }

    #[test]
    fn a_buffer_is_flushed_when_its_load_ends() {
        let folder = tempfile::tempdir().unwrap();
        let pool = Pool::default();
        let db = Arc::new(DB::open_default(folder.path()).unwrap());
        let membership = pool.join(&db, MIB, true);
        let adjusted = |rows: u64| {
            (0..rows).for_each(|key| db.put(key.to_be_bytes(), [0; 200]).unwrap());
            pool.adjust();
            lock(&membership.member).as_ref().unwrap().bytes / MIB
        };
        let buffered = || db.property_int_value("rocksdb.num-entries-active-mem-table").unwrap().unwrap();
        assert_eq!(adjusted(BUSY_ROWS), 1);
        pool.limit_growth(16 * MIB as u64 * DISK_PER_BUFFER);
        assert!((1..QUIET_ROUNDS).all(|_| adjusted(1) == 16) && buffered() > BUSY_ROWS);
        assert_eq!((adjusted(1), buffered()), (1, 0));
        drop(membership);
        assert_eq!(Arc::strong_count(&db), 1);
    }
}
