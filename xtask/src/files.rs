//! File operations whose errors name the path.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Writes a file, creating its folder if necessary.
pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    create_parent(path)?;
    fs::write(path, contents).with_context(|| format!("cannot write `{}`", path.display()))
}

/// Copies a file with its permissions, creating the destination's folder if necessary.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    create_parent(to)?;
    fs::copy(from, to).with_context(|| format!("cannot copy `{}` to `{}`", from.display(), to.display()))?;
    Ok(())
}

/// Like [`copy`], but replaces the destination atomically, which also works while it is a running program.
pub(crate) fn replace(from: &Path, to: &Path) -> Result<()> {
    let temporary = to.with_added_extension("partial");
    copy(from, &temporary)?;
    fs::rename(&temporary, to).with_context(|| format!("cannot replace `{}`", to.display()))
}

/// Removes a folder with its contents, if it exists.
pub(crate) fn remove_dir(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove `{}`", folder.display()))
        }
        _ => Ok(()),
    }
}

/// Creates an empty folder, replacing an existing one.
pub(crate) fn create_empty_dir(folder: &Path) -> Result<()> {
    remove_dir(folder)?;
    create_dir(folder)
}

/// Takes an exclusive lock, which is released when the file is dropped. `activity` describes what its holder does.
pub(crate) fn lock(path: &Path, activity: &str) -> Result<File> {
    create_parent(path)?;
    let file = File::create(path).with_context(|| format!("cannot create the lock file `{}`", path.display()))?;
    let locked = match file.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => {
            eprintln!("xtask: another xtask {activity}; waiting for it ({})", path.display());
            file.lock()
        }
        Err(TryLockError::Error(error)) => Err(error),
    };
    locked.with_context(|| format!("cannot lock `{}`", path.display()))?;
    Ok(file)
}

fn create_parent(path: &Path) -> Result<()> {
    path.parent().map_or(Ok(()), create_dir)
}

fn create_dir(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot create `{}`", folder.display()))
}

/// A folder outside the checkout that is removed when it is dropped.
pub(crate) struct Scratch(pub(crate) std::path::PathBuf);

impl Scratch {
    pub(crate) fn new(name: &str) -> Result<Self> {
        let folder = std::env::temp_dir().join(format!("portcullis-{name}-{}", std::process::id()));
        create_empty_dir(&folder)?;
        Ok(Self(folder))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove_dir(&self.0) {
            eprintln!("xtask: {error:#}");
        }
    }
}
