//! Probes that verify each disk fault before a run, because a fault that has no effect here would have none in the run.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Disks, path};
use crate::cluster::cgroups::{Cgroups, Controller};
use crate::cluster::mark::{Mark, VARIABLE};
use crate::cluster::{RETRY_PAUSE, shell};

/// The capacity of the probe disk.
const SIZE_BYTES: u64 = 32 << 20;
/// How long a write must block to be considered hung.
const HANGS: Duration = Duration::from_millis(300);
/// The timeout for an unhindered write.
const ENDS: Duration = Duration::from_secs(10);
/// The write limit per second of the slow disk, and the number of writes in the probe.
const SLOW_WRITES: (u32, u32) = (8, 16);
/// The minimum time that those writes must take.
const SLOW_TAKES: Duration = Duration::from_secs(1);
/// The minimum slowdown compared with an unlimited disk.
const SLOW_TIMES: u32 = 2;

/// The ID of the probe disk, which belongs to no node.
const TRIAL: u64 = 0;

/// Verifies that disks can be mounted and filled on this machine.
pub(in crate::cluster) fn try_disks(mark: Mark, folder: &Path) -> anyhow::Result<()> {
    with_disk(mark, folder, |disks| {
        let taken = disks.fill(TRIAL, 0)?;
        ensure!(taken > 0, "a new disk was already full");
        let file = disks.folder(TRIAL)?.join("file");
        ensure!(fs::write(&file, [1; 4_096]).is_err(), "a full disk accepted a write");
        disks.empty(TRIAL)?;
        Ok(fs::write(&file, [1; 4_096])?)
    })
}

/// Verifies that power loss can be simulated: synced data must survive and unsynced data must not.
pub(in crate::cluster) fn try_power(mark: Mark, folder: &Path) -> anyhow::Result<()> {
    ensure!(shell::has("xfs_io"), "`xfs_io` not found: install xfsprogs");
    with_disk(mark, folder, |disks| {
        let (synced, unsynced) = (disks.folder(TRIAL)?.join("synced"), disks.folder(TRIAL)?.join("unsynced"));
        let mut file = File::create(&synced)?;
        file.write_all(b"kept")?;
        file.sync_all()?;
        drop(file);
        fs::write(&unsynced, b"lost")?;
        disks.power_off(TRIAL)?;
        disks.unmount(TRIAL)?;
        disks.power_on(TRIAL)?;
        ensure!(fs::read(&synced)? == b"kept", "synced data was lost in a power loss");
        ensure!(fs::read(&unsynced).unwrap_or_default().is_empty(), "unsynced data survived a power loss");
        Ok(())
    })
}

/// Verifies that disks can be frozen on this machine.
pub(in crate::cluster) fn try_hangs(mark: Mark, folder: &Path) -> anyhow::Result<()> {
    ensure!(shell::has("fsfreeze"), "`fsfreeze` not found: install util-linux");
    with_disk(mark, folder, |disks| {
        disks.hang(TRIAL)?;
        let mut writer = write(mark, disks, 1)?;
        let hung = !ends(&mut writer, HANGS)?;
        disks.go_on(TRIAL)?;
        ensure!(ends(&mut writer, ENDS)?, "a frozen disk did not resume");
        ensure!(hung, "a frozen disk accepted a write");
        Ok(())
    })
}

/// Verifies that disks can be throttled on this machine.
pub(in crate::cluster) fn try_slow(mark: Mark, folder: &Path) -> anyhow::Result<()> {
    let mut groups = Cgroups::find(Controller::Io, mark)?;
    with_disk(mark, folder, |disks| {
        let mut took = Vec::new();
        for limit in [None, Some(SLOW_WRITES.0)] {
            let mut writer = write(mark, disks, SLOW_WRITES.1)?;
            groups.put(TRIAL, writer.id())?;
            groups.limit_writes(TRIAL, &disks.device(TRIAL)?, limit)?;
            // The writer waits for a line of input, so that it writes nothing before it is in the group.
            let began = Instant::now();
            writer.stdin.take().context("a pipe")?.write_all(b"go\n")?;
            ensure!(ends(&mut writer, ENDS)?, "writes to the disk timed out");
            took.push(began.elapsed());
        }
        let (usual, slow, writes) = (took[0], took[1], SLOW_WRITES.1);
        let is_slow = slow >= SLOW_TAKES && slow >= usual * SLOW_TIMES;
        ensure!(is_slow, "a throttled disk took {slow:?} for {writes} writes, compared with {usual:?} unthrottled");
        Ok(())
    })
}

fn with_disk(mark: Mark, folder: &Path, act: impl FnOnce(&mut Disks) -> anyhow::Result<()>) -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "mounting requires root");
    for program in ["mkfs.ext4", "mount", "umount", "fallocate"] {
        ensure!(shell::has(program), "`{program}` not found: install e2fsprogs and util-linux");
    }
    let folder = folder.join("trial");
    fs::create_dir_all(&folder)?;
    let mut disks = Disks::make(mark, &folder)?;
    let tried = disks.add_sized(TRIAL, SIZE_BYTES).and_then(|_| act(&mut disks));
    drop(disks);
    fs::remove_dir_all(&folder)?;
    tried
}

/// Starts a process that makes `times` synced writes. With more than one write, it first waits for a line on stdin.
fn write(mark: Mark, disks: &Disks, times: u32) -> anyhow::Result<Child> {
    let file = disks.folder(TRIAL)?.join("written");
    let script = format!("read _; exec dd if=/dev/zero of={} bs=4096 count={times} oflag=dsync", path(&file)?);
    let mut command = Command::new("sh");
    command.args(["-c", &script]).env(VARIABLE, mark.to_string());
    let waits = if times > 1 { Stdio::piped() } else { Stdio::null() };
    Ok(command.stdin(waits).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)
}

fn ends(child: &mut Child, patience: Duration) -> anyhow::Result<bool> {
    let began = Instant::now();
    while began.elapsed() < patience {
        if child.try_wait()?.is_some() {
            return Ok(true);
        }
        std::thread::sleep(RETRY_PAUSE);
    }
    Ok(false)
}
