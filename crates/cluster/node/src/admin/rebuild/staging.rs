//! Replaces the contents of a data folder atomically.
//!
//! The folder may be a mount point, so it cannot be renamed. The new contents are built in `rebuild.tmp` inside it. Renaming
//! that to `rebuild.ready` is the commit. Its parts are then moved into place, and a node that starts after a crash moves
//! the rest.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::RebuildError;

const BUILDING: &str = "rebuild.tmp";
const READY: &str = "rebuild.ready";
/// The folders that a rebuild replaces.
const PARTS: [&str; 3] = ["state", "tls", "log"];
/// Exists at the root of an empty ext4 volume.
const LOST_AND_FOUND: &str = "lost+found";
/// How often the removal of a folder is tried while databases may still create files in it.
const REMOVALS_MAX: usize = 10;

/// The uncommitted rebuild of this process, for [`abandon`]. Held during a commit.
static UNCOMMITTED: Mutex<Option<Leftovers>> = Mutex::new(None);

/// A locked data folder with a staging folder, which is removed on drop unless it was committed.
pub(super) struct Staging {
    data_dir: PathBuf,
    _lock: File,
}

struct Leftovers {
    data_dir: PathBuf,
    /// Whether the rebuild created the data folder.
    is_new: bool,
}

impl Staging {
    /// Stages the contents of a data folder that is missing or empty.
    pub(super) fn in_empty(data_dir: &Path) -> Result<Self, RebuildError> {
        let is_new = !data_dir.exists();
        let failed = folder_error(data_dir);
        private().recursive(true).create(data_dir).map_err(&failed)?;
        let lock = lock(data_dir)?;
        for entry in fs::read_dir(data_dir).map_err(&failed)? {
            let name = entry.map_err(&failed)?.file_name();
            if name != BUILDING && name != LOST_AND_FOUND {
                return Err(RebuildError::NotEmpty { path: data_dir.to_owned(), found: name.into() });
            }
        }
        Self::begin(data_dir, lock, is_new)
    }

    /// Stages the replacement of a node's data.
    pub(super) fn in_existing(data_dir: &Path) -> Result<Self, RebuildError> {
        Self::begin(data_dir, lock(data_dir)?, false)
    }

    fn begin(data_dir: &Path, lock: File, is_new: bool) -> Result<Self, RebuildError> {
        *uncommitted() = Some(Leftovers { data_dir: data_dir.to_owned(), is_new });
        let staging = Self { data_dir: data_dir.to_owned(), _lock: lock };
        remove(&staging.path()).and_then(|()| private().create(staging.path())).map_err(folder_error(data_dir))?;
        Ok(staging)
    }

    /// Returns the folder that has the layout of a data folder.
    pub(super) fn path(&self) -> PathBuf {
        self.data_dir.join(BUILDING)
    }

    /// Replaces the data with the staged files, which must be durable and closed.
    pub(super) fn commit(self) -> Result<(), RebuildError> {
        let mut uncommitted = uncommitted();
        let mut commit = || {
            sync(&self.path())?;
            fs::rename(self.path(), self.data_dir.join(READY))?;
            *uncommitted = None;
            sync(&self.data_dir)?;
            install_staged(&self.data_dir)?;
            // The data folder may be new. Its parent need not be readable.
            let _ = sync(&self.data_dir.join(".."));
            Ok(())
        };
        commit().map_err(folder_error(&self.data_dir))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Some(leftovers) = uncommitted().take() {
            leftovers.remove();
        }
    }
}

impl Leftovers {
    /// Ignores failures: the next rebuild removes what remains.
    fn remove(&self) {
        for _ in 0..REMOVALS_MAX {
            if remove(&self.data_dir.join(BUILDING)).is_ok() {
                break;
            }
        }
        if self.is_new {
            let _ = fs::remove_dir(&self.data_dir);
        }
    }
}

/// Removes the uncommitted files of this process and exits it, so that no other thread can commit them.
pub(super) fn abandon(status: i32) -> ! {
    let uncommitted = uncommitted();
    if let Some(leftovers) = uncommitted.as_ref() {
        leftovers.remove();
    }
    std::process::exit(status)
}

/// Completes a rebuild that was interrupted after its commit, and discards one that was interrupted before it.
pub(super) fn recover(data_dir: &Path) -> Result<(), RebuildError> {
    if !data_dir.join(READY).exists() && !data_dir.join(BUILDING).exists() {
        return Ok(());
    }
    let _lock = lock(data_dir)?;
    install_staged(data_dir).map_err(folder_error(data_dir))?;
    // Starting empty would hide the failed restore, and might create a new cluster.
    if !data_dir.join("log").exists() {
        return Err(RebuildError::Interrupted(data_dir.to_owned()));
    }
    remove(&data_dir.join(BUILDING)).map_err(folder_error(data_dir))
}

fn install_staged(data_dir: &Path) -> io::Result<()> {
    let ready = data_dir.join(READY);
    for part in PARTS.into_iter().filter(|part| ready.join(part).exists()) {
        remove(&data_dir.join(part))?;
        fs::rename(ready.join(part), data_dir.join(part))?;
        sync(data_dir)?;
    }
    remove(&ready)?;
    sync(data_dir)
}

fn lock(data_dir: &Path) -> Result<File, RebuildError> {
    let folder = File::open(data_dir).map_err(folder_error(data_dir))?;
    match folder.try_lock() {
        Ok(()) => Ok(folder),
        Err(TryLockError::WouldBlock) => Err(RebuildError::InUse(data_dir.to_owned())),
        Err(TryLockError::Error(source)) => Err(folder_error(data_dir)(source)),
    }
}

fn uncommitted() -> MutexGuard<'static, Option<Leftovers>> {
    UNCOMMITTED.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn folder_error(path: &Path) -> impl Fn(io::Error) -> RebuildError {
    move |source| RebuildError::Folder { path: path.to_owned(), source }
}

fn private() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    builder.mode(0o700);
    builder
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, part: &str, text: &str) {
        fs::create_dir_all(folder.join(part)).unwrap();
        fs::write(folder.join(part).join(text), "").unwrap();
    }

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_crash_at_any_step_leaves_the_old_or_the_new_data() {
        // Each part is first removed and then replaced.
        for steps in (0..=2 * PARTS.len()).map(Some).chain([None]) {
            let folder = tempfile::tempdir().unwrap();
            let (data_dir, staged) = (folder.path(), folder.path().join(steps.map_or(BUILDING, |_| READY)));
            for part in PARTS {
                write(data_dir, part, "old");
                write(&staged, part, "new");
            }
            for step in 0..steps.unwrap_or(0) {
                let part = PARTS[step / 2];
                if step % 2 == 0 {
                    remove(&data_dir.join(part)).unwrap();
                } else {
                    fs::rename(staged.join(part), data_dir.join(part)).unwrap();
                }
            }
            recover(data_dir).unwrap();
            assert_eq!(names(data_dir), ["log", "state", "tls"], "{steps:?}");
            for part in PARTS {
                assert_eq!(names(&data_dir.join(part)), [steps.map_or("old", |_| "new")], "{steps:?}");
            }
        }
    }
}
