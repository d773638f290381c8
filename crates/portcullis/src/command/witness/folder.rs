//! A witness's store of heads: append-only files with one line of JSON per head.
//!
//! Each file is named after the size of its first tree, or follows the previous name if a restore has shrunk the tree. The
//! last line of the last file is the newest head.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use portcullis_model::ClusterId;
use serde::{Deserialize, Serialize};

/// Size in bytes at which a new file is started: about a day of heads, at one every ten seconds.
const FILE_BYTES: u64 = 4 * 1_024 * 1_024;
/// Number of files retained. The newest head covers all earlier ones, which only record when each size was seen.
const FILES_MAX: usize = 256;
/// Suffix of the files with heads.
const HEADS: &str = ".heads.jsonl";
/// The lock file, which excludes other writers.
const LOCK: &str = "lock";
/// The file with the evidence of an alarm.
const ALARM: &str = "alarm.json";

/// A stored head.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::command) struct Kept {
    /// When the head was received.
    pub(super) time: String,
    /// The node that returned it.
    pub(super) node: String,
    /// The number of leaves.
    pub(super) tree_size: u64,
    /// The signed checkpoint or, for a head stored by another cluster, its log name, size and root.
    pub(in crate::command) checkpoint: String,
}

/// The cause of an alarm, and the two heads that prove it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AuditReader {
    pub(super) time: String,
    pub(super) problem: String,
    /// The node that returned the offending head.
    pub(super) node: String,
    /// The offending head.
    pub(super) shown: String,
    /// Whether one of the configured keys signed it.
    pub(super) signed: bool,
    /// The head that it contradicts, if any: the last one stored here or by another cluster.
    pub(super) kept: Option<Kept>,
}

/// A witness's folder, locked for exclusive writing.
pub(super) struct Folder {
    path: PathBuf,
    file: Option<File>,
    _lock: File,
}

impl Folder {
    /// Opens the folder, creating it if necessary.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(path).with_context(|| format!("cannot create `{}`", path.display()))?;
        let lock = appending().open(path.join(LOCK)).with_context(|| format!("cannot write `{}`", path.display()))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                bail!("another witness writes to `{}`: give each its own folder", path.display())
            }
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
        let file = files(path)?.pop().map(|last| whole(&last)).transpose()?;
        Ok(Self { path: path.to_owned(), file, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn alarm_path(&self) -> PathBuf {
        self.path.join(ALARM)
    }

    /// Returns the unresolved alarm, if any.
    pub(super) fn alarm(&self) -> anyhow::Result<Option<AuditReader>> {
        let path = self.alarm_path();
        match fs::read(&path) {
            Ok(bytes) => {
                let read = serde_json::from_slice(&bytes);
                read.map(Some).with_context(|| format!("`{}` is not valid evidence: it was modified", path.display()))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read `{}`", path.display())),
        }
    }

    /// Stores the evidence of an alarm.
    pub(super) fn cry(&self, evidence: &AuditReader) -> anyhow::Result<()> {
        // The file gets its final name only once it is complete.
        let mut file = tempfile::NamedTempFile::new_in(&self.path)?;
        serde_json::to_writer(&mut file, evidence)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;
        file.persist(self.alarm_path())?;
        self.sync()
    }

    /// Clears a false alarm.
    pub(super) fn clear_alarm(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.alarm_path())?)
    }

    /// Returns whether the restore that created a cluster has been accepted.
    pub(super) fn has_accepted(&self, cluster: ClusterId) -> bool {
        self.restore_path(cluster).exists()
    }

    /// Records that a restore is accepted. If it explains an alarm, this clears it and keeps its evidence as the record.
    pub(super) fn accept(&self, cluster: ClusterId, explains_alarm: bool) -> anyhow::Result<()> {
        if explains_alarm && self.alarm_path().exists() {
            fs::rename(self.alarm_path(), self.restore_path(cluster))?;
        } else {
            fs::write(self.restore_path(cluster), "{}\n")?;
        }
        self.sync()
    }

    fn restore_path(&self, cluster: ClusterId) -> PathBuf {
        self.path.join(format!("restore-{cluster}.json"))
    }

    /// Stores a head, and syncs it before returning.
    pub(super) fn keep(&mut self, kept: &Kept) -> anyhow::Result<()> {
        let has_room = |file: &File| file.metadata().is_ok_and(|file| file.len() < FILE_BYTES);
        if !self.file.as_ref().is_some_and(has_room) {
            self.file = Some(self.begin(kept.tree_size)?);
        }
        let mut file = self.file.as_ref().expect("INVARIANT: there is a file with room");
        let mut line = serde_json::to_vec(kept)?;
        line.push(b'\n');
        file.write_all(&line)?;
        Ok(file.sync_data()?)
    }

    /// Starts the next file.
    fn begin(&self, size: u64) -> anyhow::Result<File> {
        let number = |path: &PathBuf| path.file_name()?.to_str()?.strip_suffix(HEADS)?.parse::<u64>().ok();
        let number = files(&self.path)?.last().and_then(number).map_or(size, |last| size.max(last.saturating_add(1)));
        let path = self.path.join(format!("{number:020}{HEADS}"));
        let file = appending().open(&path).with_context(|| format!("cannot create `{}`", path.display()))?;
        self.sync()?;
        self.prune()?;
        Ok(file)
    }

    fn prune(&self) -> anyhow::Result<()> {
        let files = files(&self.path)?;
        let old = files.len().saturating_sub(FILES_MAX);
        files.iter().take(old).try_for_each(fs::remove_file)?;
        Ok(())
    }

    /// Syncs the folder, so that new file names are durable.
    fn sync(&self) -> anyhow::Result<()> {
        Ok(File::open(&self.path)?.sync_all()?)
    }
}

/// Returns the newest head in a folder.
pub(in crate::command) fn newest(folder: &Path) -> anyhow::Result<Option<Kept>> {
    newest_within(folder, u64::MAX)
}

/// Returns the newest head that has at most `size` leaves.
pub(super) fn newest_within(folder: &Path, size: u64) -> anyhow::Result<Option<Kept>> {
    for path in files(folder)?.iter().rev() {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))?;
        // An unterminated line is still being written, or its witness was killed before reporting the head as stored.
        let Some((whole, _)) = text.rsplit_once('\n') else { continue };
        for line in whole.rsplit('\n') {
            let kept: Kept = serde_json::from_str(line)
                .with_context(|| format!("the last head in `{}` was modified", path.display()))?;
            if kept.tree_size <= size {
                return Ok(Some(kept));
            }
        }
    }
    Ok(None)
}

/// Lists the files with heads, oldest first.
fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let unreadable = || format!("cannot read `{}`", folder.display());
    let mut files = Vec::new();
    for file in fs::read_dir(folder).with_context(unreadable)? {
        let path = file.with_context(unreadable)?.path();
        if path.to_str().ok_or_else(|| anyhow!("`{}` is not valid UTF-8", path.display()))?.ends_with(HEADS) {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}

/// Opens the last file, and truncates any partial line left by a killed witness.
fn whole(path: &Path) -> anyhow::Result<File> {
    let file = appending().read(true).open(path).with_context(|| format!("cannot write `{}`", path.display()))?;
    let mut text = Vec::new();
    (&file).read_to_end(&mut text)?;
    let end = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    file.set_len(end as u64)?;
    file.sync_all()?;
    Ok(file)
}

fn appending() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(tree_size: u64) -> Kept {
        let text = |text: &str| text.to_owned();
        Kept { time: text("2026-12-01T09:00:00Z"), node: text("a:1"), tree_size, checkpoint: text("x") }
    }

    fn size(folder: &Path) -> Option<u64> {
        newest(folder).unwrap().map(|kept| kept.tree_size)
    }

    #[test]
    fn the_newest_head_is_found_wherever_a_witness_was_killed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        Folder::open(path).unwrap().keep(&kept(7)).unwrap();
        Folder::open(path).unwrap().keep(&kept(9)).unwrap();
        let file = files(path).unwrap().pop().unwrap();
        let (text, first) = (fs::read(&file).unwrap(), fs::read(&file).unwrap().len() / 2);
        for bytes in [0, 1, first - 1, first, first + 1, text.len() - 1, text.len()] {
            fs::write(&file, &text[..bytes]).unwrap();
            let mut opened = Folder::open(path).unwrap();
            let ends = [(first, 7), (text.len(), 9)];
            let expected = ends.into_iter().rfind(|(end, _)| *end <= bytes).map(|(_, size)| size);
            assert_eq!(size(path), expected, "{bytes} bytes are left");
            opened.keep(&kept(12)).unwrap();
            assert_eq!(size(path), Some(12), "{bytes} bytes are left");
        }
    }

    #[test]
    fn the_folder_is_locked_and_alarms_persist() {
        let folder = tempfile::tempdir().unwrap();
        let opened = Folder::open(folder.path()).unwrap();
        assert!(Folder::open(folder.path()).is_err());
        assert!(opened.alarm().unwrap().is_none());
        let text = |text: &str| text.to_owned();
        let (time, problem, node, shown) = (text("t"), text("rolled back"), text("a:1"), text("head"));
        opened.cry(&AuditReader { time, problem, node, shown, signed: true, kept: Some(kept(7)) }).unwrap();
        drop(opened);
        assert_eq!(Folder::open(folder.path()).unwrap().alarm().unwrap().unwrap().problem, "rolled back");
    }
}
