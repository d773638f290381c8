//! A copy of the checkout at a fixed path in the cache, for `test --mirror`.
//!
//! Cargo identifies workspace artefacts by path and modification time, so a fresh clone recompiles every crate of the
//! workspace. The mirror keeps its path, and only files whose contents differ are rewritten, so cargo recompiles what changed
//! since the last run, whichever clone that came from.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::{cache, files, tree};

/// An up-to-date mirror. No other xtask changes it until this is dropped.
pub(crate) struct Mirror {
    pub(crate) root: PathBuf,
    _lock: File,
}

impl Mirror {
    pub(crate) fn of(checkout: &Path) -> Result<Self> {
        let root = cache::root()?.join("mirror");
        let lock = files::lock(&root.with_extension("lock"), "uses the mirror")?;
        let changed = synchronize(checkout, &tree::paths(checkout)?, &root)?;
        eprintln!("xtask: building in `{}`; {changed} files changed since its last use", root.display());
        Ok(Self { root, _lock: lock })
    }
}

/// Makes `mirror` contain exactly these files of `source`, apart from `target`. Returns how many files were written.
fn synchronize(source: &Path, paths: &[String], mirror: &Path) -> Result<usize> {
    // Git also lists files that were deleted since the last commit.
    let paths: Vec<&String> = paths.iter().filter(|path| source.join(path).is_file()).collect();
    if mirror.is_dir() {
        remove_others(mirror, &paths.iter().map(|path| mirror.join(path)).collect(), &mirror.join("target"))?;
    }
    let mut written = 0;
    for path in paths {
        let (from, to) = (source.join(path), mirror.join(path));
        let contents = files::read(&from)?;
        if !fs::read(&to).is_ok_and(|existing| existing == contents) {
            files::write(&to, contents)?;
            written += 1;
        }
        // The copy stays writable even if the checkout is not.
        let permissions = fs::Permissions::from_mode(fs::metadata(&from)?.permissions().mode() | 0o200);
        fs::set_permissions(&to, permissions).with_context(|| format!("cannot change `{}`", to.display()))?;
    }
    Ok(written)
}

/// Removes the files below `folder` that are not wanted, and the folders that become empty.
fn remove_others(folder: &Path, wanted: &BTreeSet<PathBuf>, kept: &Path) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))? {
        let entry = entry?;
        let path = entry.path();
        if !entry.file_type()?.is_dir() {
            if !wanted.contains(&path) {
                fs::remove_file(&path).with_context(|| format!("cannot remove `{}`", path.display()))?;
            }
        } else if path != kept {
            remove_others(&path, wanted, kept)?;
            if fs::read_dir(&path)?.next().is_none() {
                files::remove_dir(&path)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Scratch;

    #[test]
    fn only_changed_files_are_written_and_removed_files_disappear() {
        let scratch = Scratch::new("mirror-test").unwrap();
        let mirror = scratch.0.join("mirror");
        let check = |clone: &str, contents: &[(&str, &str)]| {
            let source = scratch.0.join(clone);
            for (path, text) in contents {
                files::write(&source.join(path), text).unwrap();
            }
            let mut paths: Vec<String> = contents.iter().map(|(path, _)| (*path).to_owned()).collect();
            paths.push("deleted.rs".to_owned());
            synchronize(&source, &paths, &mirror).unwrap()
        };
        assert_eq!(check("first", &[("same.rs", "a"), ("edited.rs", "b"), ("old/mod.rs", "c")]), 3);
        files::write(&mirror.join("target/artefact"), "").unwrap();
        let modified = || fs::metadata(mirror.join("same.rs")).unwrap().modified().unwrap();
        let before = modified();

        assert_eq!(check("second", &[("same.rs", "a"), ("edited.rs", "B"), ("old", "now a file")]), 2);
        assert_eq!(modified(), before);
        assert_eq!(files::read(&mirror.join("edited.rs")).unwrap(), b"B");
        assert!(mirror.join("old").is_file() && mirror.join("target/artefact").is_file());
    }
}
