//! The mark that ties a resource to the harness that created it.
//!
//! A mark is the harness's process ID and start time, so a reused ID is not mistaken for the same process. Processes
//! carry the mark in their environment, and namespaces in their names.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use anyhow::Context;

/// The environment variable that holds a process's mark.
pub(super) const VARIABLE: &str = "JEPSEN_MARK";

/// The procfs mount point.
pub(super) const PROC: &str = "/proc";

/// The index of the start time in `/proc/N/stat`, among the fields after the program name.
const STARTED_WORD: usize = 19;

/// Identifies the harness process that created a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pid: u32,
    /// The start time, in clock ticks since boot.
    started: u64,
}

impl Mark {
    /// Returns the mark of this process.
    pub fn own() -> anyhow::Result<Self> {
        let pid = std::process::id();
        let started = started(pid).context("this process is not visible in /proc")?;
        Ok(Self { pid, started })
    }

    pub(super) fn lives(self) -> bool {
        started(self.pid) == Some(self.started)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.pid, self.started)
    }
}

impl FromStr for Mark {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (pid, started) = text.split_once('-').ok_or(())?;
        Ok(Self { pid: pid.parse().map_err(drop)?, started: started.parse().map_err(drop)? })
    }
}

/// Returns a process's start time, or `None` if it has exited or is a zombie.
fn started(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(Path::new(PROC).join(pid.to_string()).join("stat")).ok()?;
    // The program name may contain any character, and ends at the last parenthesis.
    let words: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let is_dead = matches!(*words.first()?, "Z" | "X");
    if is_dead {
        return None;
    }
    words.get(STARTED_WORD)?.parse().ok()
}
