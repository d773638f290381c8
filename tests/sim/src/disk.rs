//! The disk of a simulated machine: how long a log sync takes, and what survives a crash.
//!
//! The files are real, in an in-memory directory that is removed after the run. The model covers the following:
//!
//! - A crash leaves the files exactly as they are at that moment. They are copied while the databases are open
//!   ([`Disk::freeze`]), so nothing is closed cleanly, and the node's later writes never reach the copy.
//! - A log operation that has not started at the time of the crash is lost. One whose sync is in progress may survive
//!   fully, partly or not at all: the write-ahead log is truncated anywhere within what that sync writes
//!   ([`Disk::tear_sync`]). Synced data survives.
//! - The state is written without syncs, except for snapshots, so its write-ahead log is truncated anywhere after the
//!   last sync ([`Disk::lose_power`]). Data before that point is never missing, as in an append-only file.
//!
//! The model does not cover the following: file names are durable as soon as they are created, tables and manifests as
//! soon as they are written, and a slot of `ACKED` is never torn. `crates/cluster/storage` has tests for those cases. RocksDB's
//! in-memory environment (`Env::mem_env`) would be no better: its binding cannot drop unsynced data, and the node reads
//! and renames some of the files itself.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_storage::log::Writing;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::failpoints::FailpointHook;
use crate::time::pass;

/// The maximum duration of a sync, unless the disk is slowed down.
const SYNC_MS_MAX: u64 = 2;

/// A disk.
pub struct Disk {
    state: Mutex<State>,
}

struct State {
    rng: StdRng,
    sync_ms_max: u64,
    /// The write-ahead log file that is being synced, and its length before the sync.
    syncing: Option<(PathBuf, u64)>,
}

impl Disk {
    /// Creates a disk whose sync times are drawn from a seed.
    pub fn new(seed: u64) -> Arc<Self> {
        let state = State { rng: StdRng::seed_from_u64(seed), sync_ms_max: SYNC_MS_MAX, syncing: None };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Makes syncs take up to `ms_max` milliseconds; `None` restores the default.
    pub fn slow_down(&self, ms_max: Option<u64>) {
        self.state().sync_ms_max = ms_max.unwrap_or(SYNC_MS_MAX);
    }

    /// Returns a log writer that runs each write as a task of the calling host, after a simulated sync delay.
    pub fn writing(self: &Arc<Self>, trap: &Arc<FailpointHook>) -> Writing {
        let (disk, trap) = (Arc::clone(self), Arc::clone(trap));
        Writing::Scheduled(Arc::new(move |turn| {
            let (sync, trap) = (disk.sync(), Arc::clone(&trap));
            tokio::spawn(async move {
                pass(sync).await;
                if !trap.is_dead() {
                    turn.take();
                }
            });
        }))
    }

    /// Records the length of the log store's write-ahead log before a sync.
    pub(crate) fn begins_sync(&self, folder: &Path) {
        self.state().syncing = newest_wal(&folder.join("log").join("entries"));
    }

    /// Saves an image of the current disk contents for [`Disk::thaw`], and returns its folder.
    pub fn freeze(folder: &Path) -> PathBuf {
        let image = image(folder);
        loop {
            let before = listing(folder);
            remove(&image);
            // RocksDB's background threads may delete obsolete files during the copy, in which case it is repeated.
            if copy(folder, &image).is_ok() && listing(folder) == before {
                return image;
            }
        }
    }

    /// Truncates, in the saved image, part of what the log was writing at the time of the crash.
    pub(crate) fn tear_sync(&self, folder: &Path) {
        let mut state = self.state();
        let Some((journal, before)) = state.syncing.take() else { return };
        let Some((now, bytes)) = newest_wal(&folder.join("log").join("entries")) else { return };
        let kept = state.rng.random_range(before..=bytes.max(before));
        if now == journal && state.rng.random_bool(0.5) {
            let within = journal.strip_prefix(folder).expect("INVARIANT: the log lies within the folder");
            cut(&image(folder).join(within), kept);
        }
    }

    /// Replaces the directory with the saved image. The node must no longer be running.
    pub(crate) fn thaw(folder: &Path) {
        remove(folder);
        fs::rename(image(folder), folder).expect("INVARIANT: what is on the disk was kept");
    }

    /// Truncates the state's write-ahead log, as a power loss may. The node must no longer be running. Returns the
    /// number of bytes lost, if any.
    ///
    /// The newest write-ahead log file contains no synced data, because RocksDB starts a new one when a database is
    /// opened, checkpointed or received.
    pub fn lose_power(&self, state: &Path) -> Option<u64> {
        let generation = fs::read_to_string(state.join("GENERATION")).ok()?;
        let (journal, bytes) = newest_wal(&state.join(format!("gen-{}", generation.trim())))?;
        let kept = self.state().rng.random_range(0..=bytes);
        cut(&journal, kept);
        (kept < bytes).then_some(bytes - kept)
    }

    fn sync(&self) -> Duration {
        let mut state = self.state();
        let ms_max = state.sync_ms_max;
        Duration::from_millis(state.rng.random_range(0..=ms_max))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the disk")
    }
}

/// Returns a database's newest write-ahead log file and its length.
fn newest_wal(database: &Path) -> Option<(PathBuf, u64)> {
    let files = fs::read_dir(database).ok()?.filter_map(|file| Some(file.ok()?.path()));
    let newest = files.filter(|path| path.extension() == Some("log".as_ref())).max()?;
    let bytes = newest.metadata().ok()?.len();
    Some((newest, bytes))
}

fn cut(file: &Path, bytes: u64) {
    let file = fs::OpenOptions::new().write(true).open(file);
    file.and_then(|file| file.set_len(bytes)).expect("INVARIANT: it was found a moment ago");
}

fn image(folder: &Path) -> PathBuf {
    folder.with_extension("image")
}

fn remove(folder: &Path) {
    if folder.exists() {
        fs::remove_dir_all(folder).expect("INVARIANT: nobody else removes anything here");
    }
}

/// Lists every file with its length.
pub fn listing(folder: &Path) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for file in fs::read_dir(folder).into_iter().flatten().flatten() {
            match file.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(file.path()),
                Ok(metadata) => found.push((file.path(), metadata.len())),
                Err(_) => {}
            }
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        let (from, to) = (file.path(), to.join(file.file_name()));
        if file.metadata()?.is_dir() {
            copy(&from, &to)?;
        } else if from.extension() == Some("sst".as_ref()) {
            // Table files are immutable.
            fs::hard_link(from, to)?;
        } else {
            fs::copy(from, to)?;
        }
    }
    Ok(())
}
