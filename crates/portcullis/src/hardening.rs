//! Process hardening: keeps other users of the machine from reading a node's files and memory.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, bail};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;

/// The umask, which removes all group and other permissions.
const OTHERS: Mode = Mode::S_IRWXG.union(Mode::S_IRWXO);
/// The write bits for group and others.
const WRITTEN_BY_OTHERS: u32 = 0o022;
/// The read and execute bits for group and others.
const READ_BY_OTHERS: u32 = 0o055;

/// Makes all files created by this process and its children, including databases, private to their user.
pub(crate) fn confine_files() {
    umask(OTHERS);
}

/// Keeps the memory of this process out of core dumps.
pub(crate) fn leave_no_dumps() -> anyhow::Result<()> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0).context("cannot disable core dumps")
}

/// Protects the keys in this process's memory from other processes of the same user, and from core dumps that are piped
/// to a program, which ignore the size limit.
pub(crate) fn confine_memory() -> anyhow::Result<()> {
    prctl::set_dumpable(false).context("cannot protect the node's memory from other processes")
}

/// Raises the open-file limit to the hard limit. Each connection and each database table uses a descriptor.
pub(crate) fn open_many_files() -> anyhow::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).context("cannot read the open-file limit")?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).context("cannot raise the open-file limit")?;
    }
    Ok(())
}

/// Refuses a data folder that other users can write to, and warns if they can read it. The folder need not exist yet.
pub(crate) fn check_folder(folder: &Path) -> anyhow::Result<()> {
    let Ok(found) = std::fs::metadata(folder) else { return Ok(()) };
    let (path, mode, me) = (folder.display(), found.permissions().mode(), geteuid().as_raw());
    if found.uid() != me {
        bail!(
            "the data folder `{path}` belongs to user {}, and the node runs as user {me}: `chown {me} {path}`",
            found.uid()
        );
    }
    if mode & WRITTEN_BY_OTHERS != 0 {
        bail!(
            "others can write to the data folder `{path}`, and could replace the node's keys and grants: \
             inspect its contents, then run `chmod 700 {path}`"
        );
    }
    if mode & READ_BY_OTHERS != 0 {
        tracing::warn!(folder = %path, "others can read the data folder, including all grants: run `chmod 700` on it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};

    use super::*;

    #[test]
    fn a_folder_that_others_can_write_to_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        for (mode, is_refused) in
            [(0o700, false), (0o750, false), (0o755, false), (0o770, true), (0o702, true), (0o777, true)]
        {
            set_permissions(folder.path(), Permissions::from_mode(mode)).unwrap();
            let checked = check_folder(folder.path());
            assert_eq!(checked.is_err(), is_refused, "{mode:o}: {checked:?}");
            if let Err(error) = checked {
                assert!(error.to_string().contains("chmod 700"), "{error}");
            }
        }
        assert!(check_folder(&folder.path().join("none")).is_ok());
    }
}
