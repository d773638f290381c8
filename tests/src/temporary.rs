//! Temporary folders for the data of nodes.
//!
//! They are in memory where there is room. A disk that other programs write to can delay an fsync for longer than an election
//! timeout, and the tests kill only processes, so they cannot tell whether data has reached a disk.

use std::path::PathBuf;
use std::sync::LazyLock;

use nix::sys::statvfs::{FsFlags, statvfs};
use tempfile::TempDir;

const MEMORY: &str = "/dev/shm";
/// Each node preallocates 60 MiB, and raises an alarm below its disk reserve of 512 MiB.
const FREE_BYTES_PER_CORE_MIN: u64 = 2 << 30;

static PARENT: LazyLock<PathBuf> = LazyLock::new(|| {
    if std::env::var_os("TMPDIR").is_none() && is_memory_usable() { MEMORY.into() } else { std::env::temp_dir() }
});

/// Creates a folder that is removed when the result is dropped. It is below `TMPDIR` if that is set.
pub fn folder() -> std::io::Result<TempDir> {
    tempfile::Builder::new().prefix("portcullis-test-").tempdir_in(&*PARENT)
}

fn is_memory_usable() -> bool {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    statvfs(MEMORY).is_ok_and(|found| {
        !found.flags().contains(FsFlags::ST_RDONLY)
            && found.blocks_available() * found.fragment_size() >= cores * FREE_BYTES_PER_CORE_MIN
    })
}
