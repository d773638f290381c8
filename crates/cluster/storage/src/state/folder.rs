//! The state directory, in which one generation of the database is current at a time.
//!
//! A snapshot from another node is a complete database, so installing it replaces the whole replica. Each database is a
//! generation, stored in a numbered directory, and the `GENERATION` file names the current one. That file is replaced
//! atomically, so a crash leaves either the old or the new database, never a mixture. Stale directories are removed
//! when the store opens.
//!
//! ```text
//! GENERATION        the number of the current generation, as text
//! gen-3/            its database
//! snapshot-120-1/   a checkpoint that is being sent, deleted with its last user
//! incoming/         a snapshot that is being received, kept so that the transfer can resume
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_fault::{Point, Points};

const CURRENT: &str = "GENERATION";
const INCOMING: &str = "incoming";
const GENERATION_PREFIX: &str = "gen-";
const SNAPSHOT_PREFIX: &str = "snapshot-";

#[derive(Clone, Debug)]
pub(super) struct Folder {
    root: PathBuf,
    points: Points,
}

#[derive(Debug, thiserror::Error)]
#[error("`{text}` is not the number of a generation")]
struct NotANumber {
    text: String,
}

impl Folder {
    /// Opens the directory, removes stale subdirectories, and returns it with the current generation number.
    pub(super) fn open(root: &Path, points: &Points) -> io::Result<(Self, u64)> {
        let folder = Self { root: root.to_owned(), points: points.clone() };
        fs::create_dir_all(root)?;
        let number = match fs::read_to_string(root.join(CURRENT)) {
            Ok(text) => {
                let text = text.trim().to_owned();
                text.parse().map_err(|_| io::Error::new(io::ErrorKind::InvalidData, NotANumber { text }))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                folder.choose(1)?;
                1
            }
            Err(error) => return Err(error),
        };
        folder.remove_leftovers(number)?;
        Ok((folder, number))
    }

    /// Makes a generation current. The change is durable on return.
    pub(super) fn choose(&self, number: u64) -> io::Result<()> {
        let new = self.root.join("GENERATION.new");
        let mut file = File::create(&new)?;
        writeln!(file, "{number}")?;
        file.sync_all()?;
        self.points.pass(Point::SnapshotGenerationWritten);
        fs::rename(&new, self.root.join(CURRENT))?;
        self.sync()
    }

    pub(super) fn generation(&self, number: u64) -> PathBuf {
        self.root.join(format!("{GENERATION_PREFIX}{number}"))
    }

    /// Returns the path for a checkpoint at `index`. `sequence` distinguishes the checkpoints that this process creates.
    pub(super) fn snapshot(&self, index: u64, sequence: u64) -> PathBuf {
        self.root.join(format!("{SNAPSHOT_PREFIX}{index}-{sequence}"))
    }

    pub(super) fn incoming(&self) -> PathBuf {
        self.root.join(INCOMING)
    }

    /// Makes renames within the folder survive a power loss.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.root)?.sync_all()
    }

    fn remove_leftovers(&self, number: u64) -> io::Result<()> {
        let current = self.generation(number);
        for entry in fs::read_dir(&self.root)? {
            let path = entry?.path();
            let name = path.file_name().map_or_default(|name| name.to_string_lossy().into_owned());
            let counts = path == current || !(name.starts_with(GENERATION_PREFIX) || name.starts_with(SNAPSHOT_PREFIX));
            if !counts {
                fs::remove_dir_all(&path)?;
            }
        }
        Ok(())
    }
}

/// Removes a folder when it is dropped, if it is armed.
#[derive(Debug)]
pub(super) struct Removal {
    path: PathBuf,
    armed: AtomicBool,
}

impl Removal {
    pub(super) fn new(path: PathBuf, armed: bool) -> Self {
        Self { path, armed: AtomicBool::new(armed) }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn arm(&self) {
        self.armed.store(true, Ordering::Release);
    }

    /// Keeps the directory from being deleted.
    pub(super) fn disarm(&self) {
        self.armed.store(false, Ordering::Release);
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        if self.armed.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            // The directory wastes space until the next start, which removes it.
            tracing::warn!(%error, folder = %self.path.display(), "failed to remove an obsolete folder");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_removes_all_but_the_current_generation() {
        let root = tempfile::tempdir().unwrap();
        let (folder, number) = Folder::open(root.path(), &Points::default()).unwrap();
        assert_eq!(number, 1);
        for path in [folder.generation(1), folder.generation(2), folder.snapshot(7, 1), folder.incoming()] {
            fs::create_dir(path).unwrap();
        }
        folder.choose(2).unwrap();
        let (folder, number) = Folder::open(root.path(), &Points::default()).unwrap();
        assert_eq!(number, 2);
        assert!(!folder.generation(1).exists() && folder.generation(2).exists());
        assert!(!folder.snapshot(7, 1).exists() && folder.incoming().exists());
    }

    #[test]
    fn corrupt_generation_file_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(CURRENT), "two\n").unwrap();
        assert_eq!(
            Folder::open(root.path(), &Points::default()).unwrap_err().to_string(),
            "`two` is not the number of a generation"
        );
    }

    #[test]
    fn removal_deletes_the_folder_unless_disarmed() {
        let root = tempfile::tempdir().unwrap();
        let paths = ["kept", "gone"].map(|name| root.path().join(name));
        for path in &paths {
            fs::create_dir(path).unwrap();
            let removal = Removal::new(path.clone(), true);
            if path.ends_with("kept") {
                removal.disarm();
            }
        }
        assert_eq!(paths.map(|path| path.exists()), [true, false]);
    }
}
