//! A store in a folder. A file is written under a hidden name, synced, and then linked to its own.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Entry, Existing, Pending, StoreError};

const PARTIAL_PREFIX: &str = ".portcullis-partial-";
/// How long a partial file must be unchanged before it counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);
/// The number of bytes between syncs. One large sync at the end would stall a Raft log on the same disk.
const SYNC_BYTES: usize = 8 * 1_024 * 1_024;

/// A file under its hidden name, which is deleted on drop.
pub(super) struct Partial {
    file: File,
    hidden: PathBuf,
    path: PathBuf,
    unsynced: usize,
}

impl Partial {
    pub(super) fn create(path: PathBuf) -> Result<Self, StoreError> {
        let hidden = path.with_file_name(format!("{PARTIAL_PREFIX}{:016x}", rand::random::<u64>()));
        let file = create_folder(parent(&path))
            .and_then(|()| OpenOptions::new().write(true).create_new(true).mode(0o600).open(&hidden))
            .map_err(|cause| failed("write", &path, cause))?;
        Ok(Self { file, hidden, path, unsynced: 0 })
    }

    fn publish(&self, existing: Existing) -> io::Result<()> {
        self.file.sync_all()?;
        if existing == Existing::Replace {
            fs::rename(&self.hidden, &self.path)?;
        } else if fs::hard_link(&self.hidden, &self.path).is_err() {
            if self.path.try_exists()? {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            // Some network file systems have no hard links.
            fs::rename(&self.hidden, &self.path)?;
        }
        File::open(parent(&self.path))?.sync_all()
    }
}

impl Write for Partial {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write_all(bytes).and_then(|()| {
            self.unsynced += bytes.len();
            if self.unsynced >= SYNC_BYTES {
                self.unsynced = 0;
                self.file.sync_data()?;
            }
            Ok(bytes.len())
        });
        written.map_err(|cause| io::Error::other(failed("write", &self.path, cause)))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pending for Partial {
    fn finish(&mut self, existing: Existing) -> Result<(), StoreError> {
        self.publish(existing).map_err(|cause| match cause.kind() {
            io::ErrorKind::AlreadyExists => StoreError::Exists(self.path.display().to_string()),
            _ => failed("write", &self.path, cause),
        })
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // The name is gone after a rename. Otherwise `remove_abandoned` tries again.
        let _ = fs::remove_file(&self.hidden);
    }
}

pub(super) fn open(path: &Path) -> Result<File, StoreError> {
    File::open(path).map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => StoreError::NotFound(path.display().to_string()),
        _ => failed("read", path, cause),
    })
}

pub(super) fn exists(path: &Path) -> Result<bool, StoreError> {
    path.try_exists().map_err(|cause| failed("access", path, cause))
}

pub(super) fn delete(path: &Path) -> Result<(), StoreError> {
    unless_missing(fs::remove_file(path)).map(drop).map_err(|cause| failed("delete", path, cause))
}

pub(super) fn list(root: &Path, prefix: &str) -> Result<Vec<Entry>, StoreError> {
    let mut entries = Vec::new();
    let mut folders = vec![prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)].to_owned()];
    while let Some(folder) = folders.pop() {
        let path = root.join(&folder);
        for (child, metadata) in children(&path, "")? {
            let name = format!("{folder}{child}");
            if child.starts_with(PARTIAL_PREFIX) || !name.starts_with(prefix) {
                continue;
            }
            if metadata.is_dir() {
                folders.push(name + "/");
            } else {
                entries.push(Entry { name, bytes: metadata.len() });
            }
        }
    }
    Ok(entries)
}

pub(super) fn remove_abandoned(root: &Path) -> Result<(), StoreError> {
    for (name, metadata) in children(root, PARTIAL_PREFIX)? {
        let age = metadata.modified().ok().and_then(|modified| modified.elapsed().ok());
        if age.is_some_and(|age| age > ABANDONED_AFTER) {
            delete(&root.join(name))?;
        }
    }
    Ok(())
}

pub(super) fn folders(path: &Path) -> Result<Vec<String>, StoreError> {
    Ok(children(path, "")?.into_iter().filter(|(_, metadata)| metadata.is_dir()).map(|(name, _)| name).collect())
}

pub(super) fn names(folder: &Path, visit: &mut dyn FnMut(&str)) -> Result<(), StoreError> {
    let failed = |cause| failed("list", folder, cause);
    for child in unless_missing(fs::read_dir(folder)).map_err(failed)?.into_iter().flatten() {
        if let Some(name) = child.map_err(failed)?.file_name().to_str() {
            visit(name);
        }
    }
    Ok(())
}

/// Lists the entries whose names start with `prefix`, and skips those that are deleted meanwhile.
fn children(folder: &Path, prefix: &str) -> Result<Vec<(String, fs::Metadata)>, StoreError> {
    let mut selected = Vec::new();
    names(folder, &mut |name| {
        if name.starts_with(prefix) {
            selected.push(name.to_owned());
        }
    })?;
    let mut children = Vec::new();
    for name in selected {
        let metadata =
            unless_missing(fs::metadata(folder.join(&name))).map_err(|cause| failed("list", folder, cause))?;
        children.extend(metadata.map(|metadata| (name, metadata)));
    }
    Ok(children)
}

/// Creates a folder and its ancestors durably.
fn create_folder(folder: &Path) -> io::Result<()> {
    if folder.try_exists()? || parent(folder) == folder {
        return Ok(());
    }
    create_folder(parent(folder))?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    File::open(parent(folder))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn failed(action: &'static str, path: &Path, cause: io::Error) -> StoreError {
    StoreError::Io { action, location: path.display().to_string(), cause }
}
