//! Notices when the data folder is emptied, moved or replaced under a running node.
//!
//! The databases keep writing to files that they have open, so no write fails, and a restart would lose all of them.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use tokio::sync::oneshot;

const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Files that stay open for the life of the process, and so keep their inode.
const OPEN_FILES: [&str; 2] = ["log/ACKED", "log/entries/LOCK"];
/// Files that always exist, but may be replaced by a rename.
const REPLACED_FILES: [&str; 3] = ["log/IDENTITY", "log/entries/CURRENT", "state"];

struct Expected {
    path: PathBuf,
    inode: Option<u64>,
}

/// Watches the folder of a node that has opened it. The receiver gets the reason why the node must stop.
pub(super) fn watch(data_dir: &Path) -> anyhow::Result<oneshot::Receiver<String>> {
    let mut files: Vec<Expected> = Vec::new();
    for name in OPEN_FILES.into_iter().chain(REPLACED_FILES) {
        let path = data_dir.join(name);
        let found = std::fs::metadata(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
        files.push(Expected { path, inode: OPEN_FILES.contains(&name).then(|| found.ino()) });
    }
    let entries = data_dir.join("log/entries");
    let (sender, receiver) = oneshot::channel();
    // On its own thread, because `stat` blocks while the disk hangs.
    let check = move || {
        while !sender.is_closed() {
            let lost = files.iter().find(|file| file.is_lost()).map(|file| file.path.clone());
            // One listing may miss both the old and the new file of a rotation.
            if let Some(lost) = lost.or_else(|| (0..3).all(|_| lacks_wal(&entries)).then(|| entries.join("*.log"))) {
                let _ = sender.send(format!(
                    "`{}` was deleted or replaced while the node ran, so a restart would lose its writes: if the data \
                     folder was moved, move it back; otherwise remove this node and join an empty folder under a new id",
                    lost.display()
                ));
                return;
            }
            std::thread::sleep(CHECK_EVERY);
        }
    };
    std::thread::Builder::new().name("data-folder".to_owned()).spawn(check).context("cannot watch the data folder")?;
    Ok(receiver)
}

/// Returns whether a database has no write-ahead log, as after a job that deletes `*.log`. An open RocksDB always has one.
fn lacks_wal(database: &Path) -> bool {
    let is_other = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.is_ok_and(|entry| entry.path().extension().is_none_or(|extension| extension != "log"))
    };
    std::fs::read_dir(database).is_ok_and(|mut entries| entries.all(is_other))
}

impl Expected {
    fn is_lost(&self) -> bool {
        match std::fs::metadata(&self.path) {
            Ok(found) => self.inode.is_some_and(|inode| inode != found.ino()),
            // Other errors prove no loss, and the databases report them when they write.
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        }
    }
}
