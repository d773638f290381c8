//! Node disks. Each node's data is on its own loop-mounted file system, which can be slowed, frozen, filled or powered
//! off.
//!
//! All disks are mounted under one directory whose name contains the harness's mark. That directory is a shared mount,
//! because a node's mount namespace starts as a copy of the harness's and unmounts would otherwise not propagate to it.

mod probe;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nix::sys::stat::{major, minor};
use nix::sys::statvfs::statvfs;

use super::mark::Mark;
use super::shell;
use crate::cluster::RETRY_PAUSE;

pub(super) use probe::{try_disks, try_hangs, try_power, try_slow};

/// The kernel's mount table.
const MOUNTS: &str = "/proc/mounts";
/// The capacity of a node's disk. The image is sparse. Nodes reserve half a GiB for revocations.
const SIZE_BYTES: u64 = 2 << 30;
/// The name prefix of the mount directory.
const PREFIX: &str = "jepsen-";
/// The name suffix of the mount directory.
const SUFFIX: &str = "-disks";
/// The file that fills a disk.
const FILLER: &str = "filler";
/// The final part of a disk, which is filled in small chunks.
const MARGIN_BYTES: u64 = 8 << 20;
/// The size of one such chunk.
const BIT_BYTES: usize = 64 << 10;
/// The timeout for the kernel to release a disk after its last user was killed.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(5);

/// The disks of a run. They are unmounted on drop; the images remain.
#[derive(Debug)]
pub struct Disks {
    root: PathBuf,
    images: PathBuf,
    of_nodes: BTreeMap<u64, Disk>,
}

#[derive(Debug)]
struct Disk {
    image: PathBuf,
    mount: PathBuf,
    is_mounted: bool,
    is_hung: bool,
    is_to_be_emptied: bool,
}

impl Disks {
    /// Creates the mount directory for disks whose images are stored in `folder`.
    pub fn make(mark: Mark, folder: &Path) -> anyhow::Result<Self> {
        let root = folder.join(format!("{PREFIX}{mark}{SUFFIX}"));
        fs::create_dir(&root).with_context(|| format!("cannot create `{}`", root.display()))?;
        // From here on, dropping the value cleans up after a failure.
        let made = Self { root, images: folder.to_path_buf(), of_nodes: BTreeMap::new() };
        mount(&["-t", "tmpfs", "-o", "size=1m,mode=755", "jepsen"], &made.root)?;
        shell::run_words(&["mount", "--make-shared", path(&made.root)?])?;
        Ok(made)
    }

    /// Creates a disk for a node and returns its data directory.
    pub fn add(&mut self, node: u64) -> anyhow::Result<PathBuf> {
        self.add_sized(node, SIZE_BYTES)
    }

    fn add_sized(&mut self, node: u64, size_bytes: u64) -> anyhow::Result<PathBuf> {
        let (image, mount) = (self.images.join(format!("node-{node}.img")), self.root.join(format!("n{node}")));
        File::create_new(&image)?.set_len(size_bytes)?;
        shell::run_words(&["mkfs.ext4", "-q", "-F", "-m", "0", path(&image)?])?;
        fs::create_dir(&mount)?;
        self.of_nodes.insert(node, Disk { image, mount, is_mounted: false, is_hung: false, is_to_be_emptied: false });
        self.power_on(node)?;
        Ok(self.folder(node)?.join("data"))
    }

    /// Returns the mount point of a node's disk.
    pub fn folder(&self, node: u64) -> anyhow::Result<&Path> {
        Ok(&self.disk(node)?.mount)
    }

    /// Returns the paths of the disk images.
    pub fn images(&self) -> Vec<PathBuf> {
        self.of_nodes.values().map(|disk| disk.image.clone()).collect()
    }

    /// Returns a disk's device as `major:minor`.
    pub fn device(&self, node: u64) -> anyhow::Result<String> {
        let device = fs::metadata(&self.disk(node)?.mount)?.dev();
        Ok(format!("{}:{}", major(device), minor(device)))
    }

    /// Simulates a power loss: writes stop and unsynced data is lost. Processes using the disk get errors. Kill them,
    /// then call [`Self::unmount`].
    pub fn power_off(&mut self, node: u64) -> anyhow::Result<()> {
        self.go_on(node)?;
        let mount = path(&self.disk(node)?.mount)?;
        shell::run_words(&["xfs_io", "-x", "-c", "shutdown", mount]).map(drop)
    }

    /// Unmounts a disk that is not in use.
    pub fn unmount(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk_mut(node)?;
        if disk.is_mounted {
            unmount(&disk.mount, false)?;
            disk.is_mounted = false;
        }
        Ok(())
    }

    /// Mounts a disk, which recovers its file system.
    pub fn power_on(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk_mut(node)?;
        if !disk.is_mounted {
            mount(&["-o", "loop", path(&disk.image)?], &disk.mount)?;
            disk.is_mounted = true;
        }
        if disk.is_to_be_emptied { self.empty(node) } else { Ok(()) }
    }

    /// Freezes a disk, so that writes block.
    pub fn hang(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk_mut(node)?;
        if !disk.is_hung {
            shell::run_words(&["fsfreeze", "-f", path(&disk.mount)?])?;
            disk.is_hung = true;
        }
        Ok(())
    }

    /// Unfreezes a disk.
    pub fn go_on(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk_mut(node)?;
        if disk.is_hung {
            shell::run_words(&["fsfreeze", "-u", path(&disk.mount)?])?;
            disk.is_hung = false;
        }
        Ok(())
    }

    /// Returns whether a disk is frozen.
    pub fn is_hung(&self, node: u64) -> bool {
        self.of_nodes.get(&node).is_some_and(|disk| disk.is_hung)
    }

    /// Fills a disk until `left_bytes` remain and returns the bytes added. A frozen disk is unfrozen meanwhile, or this
    /// call would block.
    pub fn fill(&mut self, node: u64, left_bytes: u64) -> anyhow::Result<u64> {
        let was_hung = self.is_hung(node);
        self.go_on(node)?;
        let filled = self.fill_now(node, left_bytes);
        if was_hung { self.hang(node).and(filled) } else { filled }
    }

    fn fill_now(&self, node: u64, left_bytes: u64) -> anyhow::Result<u64> {
        let disk = self.disk(node)?;
        let filler = disk.mount.join(FILLER);
        // The node keeps writing and a large allocation has overhead, so the final part is filled in small chunks.
        let at_once = free_bytes(&disk.mount)?.saturating_sub(left_bytes + MARGIN_BYTES);
        if at_once > 0 {
            shell::run_words(&["fallocate", "-l", &at_once.to_string(), path(&filler)?])?;
        }
        let mut file = File::options().create(true).append(true).open(&filler)?;
        let bit = vec![0; BIT_BYTES];
        while left_bytes == 0 && file.write_all(&bit).is_ok() {}
        Ok(file.metadata()?.len())
    }

    /// Frees the space taken by the filler file.
    pub fn empty(&mut self, node: u64) -> anyhow::Result<()> {
        let was_hung = self.is_hung(node);
        self.go_on(node)?;
        let disk = self.disk_mut(node)?;
        // An unmounted disk is emptied when it is next mounted.
        disk.is_to_be_emptied = !disk.is_mounted;
        match fs::remove_file(disk.mount.join(FILLER)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        if was_hung { self.hang(node) } else { Ok(()) }
    }

    fn disk(&self, node: u64) -> anyhow::Result<&Disk> {
        self.of_nodes.get(&node).with_context(|| format!("node {node} has no dedicated disk"))
    }

    fn disk_mut(&mut self, node: u64) -> anyhow::Result<&mut Disk> {
        self.of_nodes.get_mut(&node).with_context(|| format!("node {node} has no dedicated disk"))
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        if let Err(error) = clear(&self.root) {
            eprintln!("cannot unmount `{}`: {error:#}", self.root.display());
        }
    }
}

/// Unmounts the disks left by dead harness processes and returns their mount directories.
pub(super) fn remove_left(lives: impl Fn(Mark) -> bool) -> anyhow::Result<Vec<PathBuf>> {
    let mut removed = Vec::new();
    for mounted in mounted()? {
        if mark_of(&mounted).is_some_and(|mark| !lives(mark)) {
            clear(&mounted)?;
            removed.push(mounted);
        }
    }
    Ok(removed)
}

/// Recursively unmounts a mount directory and removes it.
fn clear(root: &Path) -> anyhow::Result<()> {
    for mount in mounted()?.iter().filter(|mount| mount.starts_with(root) && *mount != root) {
        // A frozen disk cannot be unmounted. Most are not frozen, so errors are ignored.
        let _ = shell::run_words(&["fsfreeze", "-u", path(mount)?]);
    }
    if mounted()?.iter().any(|mount| mount == root) {
        unmount(root, true)?;
    }
    Ok(fs::remove_dir(root)?)
}

/// Returns the mark in a mount directory's name, or `None` if no harness created it.
fn mark_of(root: &Path) -> Option<Mark> {
    root.file_name()?.to_str()?.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()
}

/// Returns all mount points.
fn mounted() -> anyhow::Result<Vec<PathBuf>> {
    let mounts = fs::read_to_string(MOUNTS)?;
    // The harness's paths contain no characters that the kernel escapes.
    Ok(mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from).collect())
}

fn mount(what: &[&str], at: &Path) -> anyhow::Result<()> {
    shell::run_words(&[&["mount"], what, &[path(at)?]].concat()).map(drop)
}

/// Unmounts, retrying until the last user is gone.
fn unmount(mount: &Path, with_all_in_it: bool) -> anyhow::Result<()> {
    let began = Instant::now();
    let words = if with_all_in_it { vec!["umount", "-R", path(mount)?] } else { vec!["umount", path(mount)?] };
    loop {
        match shell::run_words(&words) {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() >= UNMOUNT_PATIENCE => return Err(error),
            Err(_) => std::thread::sleep(RETRY_PAUSE),
        }
    }
}

fn free_bytes(mount: &Path) -> anyhow::Result<u64> {
    let free = statvfs(mount)?;
    Ok(free.blocks_available() * free.fragment_size())
}

fn path(path: &Path) -> anyhow::Result<&str> {
    let text = path.to_str().with_context(|| format!("`{}` is not valid UTF-8", path.display()))?;
    if text.contains(char::is_whitespace) {
        bail!("`{text}` contains a space, which is not supported in mount paths: choose another directory");
    }
    ensure!(text.starts_with('/'), "`{text}` is not an absolute path");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_harness_directories_have_a_mark() {
        assert_eq!(mark_of(Path::new("/tmp/run/jepsen-12-34-disks")), "12-34".parse().ok());
        for foreign in ["/tmp/jepsen-12-34-disks/n1", "/tmp/jepsen-disks", "/home", "/tmp/my-jepsen-1-2-disks"] {
            assert_eq!(mark_of(Path::new(foreign)), None, "{foreign}");
        }
    }

    #[test]
    fn a_name_with_a_space_is_refused() {
        assert!(path(Path::new("/tmp/a b")).unwrap_err().to_string().contains("space"));
        assert!(path(Path::new("tmp")).is_err() && path(Path::new("/tmp")).is_ok());
    }
}
