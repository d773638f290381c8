//! Cleanup of the processes and namespaces left by a harness that died. Each carries its harness's mark.
//!
//! INVARIANT: only resources that carry the mark of a dead harness are touched.

use std::fmt;
use std::fs::File;
use std::path::PathBuf;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};

use super::mark::{Mark, PROC, VARIABLE};
use super::{cgroups, disks, namespaces, shell};

/// Harnesses that start together find the same leftovers, and only one can remove each. They lock this file in turn.
const LOCK: &str = "/run/jepsen-leftovers.lock";

/// The resources that were removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Processes that were killed.
    pub processes: Vec<u32>,
    /// Namespaces that were deleted.
    pub namespaces: Vec<String>,
    /// Control groups that were removed.
    pub groups: Vec<PathBuf>,
    /// Disk mount directories that were unmounted.
    pub disks: Vec<PathBuf>,
}

impl fmt::Display for Removed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { processes, namespaces, groups, disks } = self;
        let (processes, namespaces, groups, disks) = (processes.len(), namespaces.len(), groups.len(), disks.len());
        write!(f, "{processes} processes, {namespaces} namespaces, {groups} control groups, {disks} disk directories")
    }
}

/// Removes the resources left by dead harness processes.
pub fn remove() -> anyhow::Result<Removed> {
    let mut removed = Removed::default();
    for (pid, _) in marked()?.into_iter().filter(|(_, mark)| !mark.lives()) {
        // It may have exited in the meantime.
        let _ = kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGKILL);
        removed.processes.push(pid);
    }
    // Only root can create or remove the other resources.
    if !geteuid().is_root() {
        return Ok(removed);
    }
    let lock = File::create(LOCK).with_context(|| format!("cannot create `{LOCK}`"))?;
    lock.lock().with_context(|| format!("cannot lock `{LOCK}`"))?;
    removed.disks = disks::remove_left(Mark::lives)?;
    removed.groups = cgroups::remove_left(Mark::lives)?;
    for name in namespaces::all()? {
        if namespaces::mark_of(&name).is_some_and(|mark| !mark.lives()) {
            shell::run(&format!("ip netns delete {name}"))?;
            removed.namespaces.push(name);
        }
    }
    Ok(removed)
}

/// Returns the marked processes among those that this user may inspect.
fn marked() -> anyhow::Result<Vec<(u32, Mark)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(PROC)? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let environment = std::fs::read(entry.path().join("environ")).unwrap_or_default();
        if let Some(mark) = mark_in(&environment) {
            found.push((pid, mark));
        }
    }
    Ok(found)
}

fn mark_in(environment: &[u8]) -> Option<Mark> {
    let variables = environment.split(|byte| *byte == 0).filter_map(|variable| std::str::from_utf8(variable).ok());
    let mut values = variables.filter_map(|variable| variable.strip_prefix(VARIABLE)?.strip_prefix('='));
    values.find_map(|value| value.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    /// The mark of a dead harness. No process has this ID.
    const DEAD: &str = "4294967295-0";

    fn marked_process(mark: &str) -> std::process::Child {
        let mut child =
            Command::new("cat").env(VARIABLE, mark).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // `spawn` can return before the kernel shows the new environment. A process that echoes has one.
        child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    }

    #[test]
    fn only_processes_of_a_dead_harness_are_killed() {
        let own = Mark::own().unwrap();
        let (mut left, mut used) = (marked_process(DEAD), marked_process(&own.to_string()));
        let mut foreign = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let removed = remove().unwrap();
        assert!(removed.processes.contains(&left.id()), "{removed:?}");
        assert!(!removed.processes.contains(&used.id()) && !removed.processes.contains(&foreign.id()));
        assert!(!left.wait().unwrap().success());
        assert!(used.try_wait().unwrap().is_none() && foreign.try_wait().unwrap().is_none());
        for child in [&mut used, &mut foreign] {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    #[test]
    fn a_mark_round_trips() {
        let mark = Mark::own().unwrap();
        assert_eq!(mark.to_string().parse(), Ok(mark));
        assert!(mark.lives());
        assert!(!DEAD.parse::<Mark>().unwrap().lives());
        assert_eq!(mark_in(format!("A=1\0{VARIABLE}={mark}\0B=2\0").as_bytes()), Some(mark));
        assert_eq!(mark_in(b"A=1\0NOT_JEPSEN_MARK=1-0\0JEPSEN_MARK=all\0"), None);
    }
}
