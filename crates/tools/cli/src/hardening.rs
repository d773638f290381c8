//! Process hardening: keeps other users of the machine from reading a node's files and memory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Group, User, getegid, geteuid, getgroups};

/// The umask, which removes all group and other permissions.
const OTHERS: Mode = Mode::S_IRWXG.union(Mode::S_IRWXO);
/// All permission bits of the group.
const GROUP: u32 = 0o070;
/// The write bits for group and others.
const WRITTEN_BY_OTHERS: u32 = 0o022;
/// The read and execute bits for group and others.
const READ_BY_OTHERS: u32 = 0o055;

/// Makes all files created by this process and its children, including databases, private to their user.
pub fn confine_files() {
    umask(OTHERS);
}

/// Keeps the memory of this process out of core dumps.
pub fn leave_no_dumps() -> anyhow::Result<()> {
    setrlimit(Resource::RLIMIT_CORE, 0, 0).context("cannot disable core dumps")
}

/// Protects the keys in this process's memory from other processes of the same user, and from core dumps that are piped
/// to a program, which ignore the size limit.
pub fn confine_memory() -> anyhow::Result<()> {
    prctl::set_dumpable(false).context("cannot protect the node's memory from other processes")
}

/// Raises the open-file limit to the hard limit. Each connection and each database table uses a descriptor.
pub fn open_many_files() -> anyhow::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).context("cannot read the open-file limit")?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).context("cannot raise the open-file limit")?;
    }
    Ok(())
}

/// Refuses a data folder that other users can write to, and warns if they can read it. The folder need not exist yet.
///
/// Kubernetes gives a volume to a pod through `fsGroup`: root stays the owner, and a group of the process may write. The
/// image's volume is writable by root's group, in which a container may run under any user id.
pub fn check_folder(folder: &Path) -> anyhow::Result<()> {
    let Ok(found) = std::fs::metadata(folder) else { return check_writable(folder) };
    let path = folder.display();
    let me = geteuid().as_raw();
    match exposure(found.uid(), found.mode(), me, is_trusted_group(Gid::from_raw(found.gid()))) {
        Exposure::ForeignOwner => bail!(
            "the data folder `{path}` belongs to user {}, and the node runs as user {me}: `chown {me} {path}`, or \
             set `fsGroup` in Kubernetes",
            found.uid()
        ),
        Exposure::Writable => bail!(
            "others can write to the data folder `{path}`, and could replace the node's keys and grants: \
             inspect its contents, then run `chmod 700 {path}`"
        ),
        Exposure::Readable => {
            tracing::warn!(folder = %path, "others can read the data folder, including all grants: run `chmod 700` on it");
        }
        Exposure::Private => {}
    }
    check_writable(folder)
}

/// Refuses a folder that this process may not write to or, if it does not exist yet, may not create.
pub fn check_writable(folder: &Path) -> anyhow::Result<()> {
    let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let nearest = folder.ancestors().find_map(|path| Some((path, std::fs::metadata(path).ok()?)));
    // Other failures are reported by the write that meets them.
    let Some((path, found)) = nearest.filter(|(_, found)| found.is_dir()) else { return Ok(()) };
    // Unlike `access`, creating a nameless file takes the capabilities of the process into account.
    if open(path, OFlag::O_TMPFILE | OFlag::O_WRONLY, Mode::empty()).err() != Some(Errno::EACCES) {
        return Ok(());
    }
    let me = geteuid();
    let requested = folder.display();
    let path = path.display();
    bail!(
        "permission denied: user {me} (group {}) cannot write to the data folder `{requested}`, because `{path}` belongs to \
         user {} (group {}) and has mode {:o}: as root, run `install -d -m 700 -o {me} {requested}`; for a bind mount, \
         `chown {me}` the folder on the host; in Kubernetes, set `fsGroup`",
        getegid(),
        found.uid(),
        found.gid(),
        found.mode() & 0o7777
    )
}

/// What other users can do with a folder.
#[derive(Debug, PartialEq, Eq)]
enum Exposure {
    Private,
    Readable,
    Writable,
    ForeignOwner,
}

fn exposure(owner: u32, mode: u32, me: u32, is_trusted_group: bool) -> Exposure {
    let is_volume = owner == 0 && is_trusted_group && mode & GROUP == GROUP;
    let granted = if is_trusted_group { mode & !GROUP } else { mode };
    if owner != me && !is_volume {
        Exposure::ForeignOwner
    } else if granted & WRITTEN_BY_OTHERS != 0 {
        Exposure::Writable
    } else if granted & READ_BY_OTHERS != 0 && owner == me {
        // The node cannot change the mode of a volume's root, and everything that it creates there is private.
        Exposure::Readable
    } else {
        Exposure::Private
    }
}

/// Returns whether a group is root's or one of this process, and the system lists no other member of it.
fn is_trusted_group(group: Gid) -> bool {
    if group.as_raw() != 0 && group != getegid() && !getgroups().is_ok_and(|groups| groups.contains(&group)) {
        return false;
    }
    // A container's user and groups often have no entries.
    let me = User::from_uid(geteuid()).ok().flatten().map(|user| user.name);
    let members = Group::from_gid(group).ok().flatten().map_or_default(|group| group.mem);
    members.iter().all(|member| Some(member) == me.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_user_and_its_own_group_may_write_to_the_folder() {
        const ME: u32 = 1_000;
        for (owner, mode, is_trusted_group, expected) in [
            (ME, 0o700, false, Exposure::Private),
            (ME, 0o750, false, Exposure::Readable),
            (ME, 0o755, true, Exposure::Readable),
            (ME, 0o770, false, Exposure::Writable),
            (ME, 0o2770, true, Exposure::Private),
            (ME, 0o702, true, Exposure::Writable),
            (0, 0o2775, true, Exposure::Private),
            (0, 0o2777, true, Exposure::Writable),
            (0, 0o2770, false, Exposure::ForeignOwner),
            (0, 0o755, true, Exposure::ForeignOwner),
            (ME + 1, 0o2770, true, Exposure::ForeignOwner),
        ] {
            assert_eq!(exposure(owner, mode, ME, is_trusted_group), expected, "{owner} {mode:o} {is_trusted_group}");
        }
        assert!(!is_trusted_group(Gid::from_raw(u32::MAX - 1)));
        assert!(check_folder(&tempfile::tempdir().unwrap().path().join("none")).is_ok());
    }
}
