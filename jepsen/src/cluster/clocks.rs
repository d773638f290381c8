//! Node clocks, shifted with libfaketime, which intercepts a process's clock calls and is configured by a control file.
//!
//! The file holds the clock's offset and its rate since process start. The offset is recomputed whenever the rate
//! changes, so that the clock does not also jump.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};

use super::mark::{Mark, VARIABLE};
use super::shell;

/// The library's path, relative to the system library directory.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
/// Candidate system library directories.
const FOLDERS: [&str; 4] = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];
/// The offset, in seconds, used to probe whether clocks can be shifted.
const PROBE_S: f64 = 1_000.0;
/// The probe's tolerance, in seconds.
const PROBE_ERROR_S: f64 = 5.0;

/// Which clocks are shifted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    /// The wall clock only.
    Wall,
    /// All clocks, including monotonic ones.
    All,
}

/// The clocks of the nodes.
#[derive(Debug)]
pub struct Clocks {
    library: PathBuf,
    folder: PathBuf,
    which: Which,
    hands: BTreeMap<u64, ClockSetting>,
}

/// A clock's offset and rate.
#[derive(Clone, Copy, Debug)]
struct ClockSetting {
    /// The offset at process start, in seconds.
    off_s: f64,
    /// The rate; 1 is real time.
    rate: f64,
    /// The process start time.
    began: Instant,
}

impl ClockSetting {
    /// Returns the offset at an instant, in seconds.
    fn off_at(&self, now: Instant) -> f64 {
        self.off_s + (self.rate - 1.0) * now.duration_since(self.began).as_secs_f64()
    }

    /// Returns the same clock with a different rate from `now` on.
    fn at_rate(self, rate: f64, now: Instant) -> Self {
        let off_s = self.off_at(now) - (rate - 1.0) * now.duration_since(self.began).as_secs_f64();
        Self { off_s, rate, ..self }
    }

    fn words(&self) -> String {
        format!("{:+.6} x{:.6}\n", self.off_s, self.rate)
    }
}

impl Clocks {
    /// Creates unshifted clocks whose control files are in `folder`.
    pub fn make(which: Which, folder: &Path) -> anyhow::Result<Self> {
        let found = FOLDERS.iter().map(|folder| Path::new(folder).join(LIBRARY)).find(|path| path.is_file());
        let library = found.context("libfaketime not found: install faketime")?;
        let folder = folder.join("clocks");
        fs::create_dir_all(&folder)?;
        Ok(Self { library, folder, which, hands: BTreeMap::new() })
    }

    /// Returns the library's path.
    pub(super) fn library(&self) -> &Path {
        &self.library
    }

    /// Returns the environment variables that configure the library for a node.
    pub(super) fn variables(&self, node: u64) -> Vec<(&'static str, String)> {
        let mut variables = vec![
            ("FAKETIME_TIMESTAMP_FILE", self.control(node).display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
        ];
        match self.which {
            Which::Wall => variables.push(("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned())),
            Which::All => {}
        }
        variables
    }

    /// Records that a node's process is starting. Its clock keeps its current offset and rate.
    pub(super) fn begins(&mut self, node: u64) -> anyhow::Result<()> {
        let now = Instant::now();
        let off_s = self.hands.get(&node).map_or(0.0, |hand| hand.off_at(now));
        let rate = self.hands.get(&node).map_or(1.0, |hand| hand.rate);
        self.set(node, ClockSetting { off_s, rate, began: now })
    }

    /// Steps a node's clock.
    pub fn jump(&mut self, node: u64, by_s: f64) -> anyhow::Result<()> {
        let hand = self.hand(node)?;
        self.set(node, ClockSetting { off_s: hand.off_s + by_s, ..hand })
    }

    /// Changes the rate of a node's clock without stepping it.
    pub fn run_at(&mut self, node: u64, rate: f64) -> anyhow::Result<()> {
        let hand = self.hand(node)?.at_rate(rate, Instant::now());
        self.set(node, hand)
    }

    /// Resets a node's clock after a probe and returns whether it did. Monotonic clocks must not go back, so if they
    /// are shifted too, all nodes keep the same forward offset.
    pub(super) fn jumps_back(&mut self, node: u64) -> anyhow::Result<bool> {
        match self.which {
            Which::Wall => self.reset(node).map(|()| true),
            Which::All => Ok(false),
        }
    }

    /// Resets a node's clock, which may step it.
    pub fn reset(&mut self, node: u64) -> anyhow::Result<()> {
        let hand = self.hand(node)?;
        self.set(node, ClockSetting { off_s: 0.0, rate: 1.0, ..hand })
    }

    fn hand(&self, node: u64) -> anyhow::Result<ClockSetting> {
        self.hands.get(&node).copied().with_context(|| format!("the clock of node {node} cannot be shifted"))
    }

    fn set(&mut self, node: u64, hand: ClockSetting) -> anyhow::Result<()> {
        let new = self.folder.join(format!("n{node}.new"));
        fs::write(&new, hand.words())?;
        // The rename is atomic, so the node never reads a partial file.
        fs::rename(new, self.control(node))?;
        self.hands.insert(node, hand);
        Ok(())
    }

    fn control(&self, node: u64) -> PathBuf {
        self.folder.join(format!("n{node}"))
    }
}

/// Verifies that clocks can be shifted on this machine.
pub(super) fn try_clocks(which: Which, mark: Mark, folder: &Path) -> anyhow::Result<()> {
    ensure!(shell::has("date"), "`date` not found");
    let mut clocks = Clocks::make(which, folder)?;
    clocks.begins(0)?;
    for by_s in [0.0, PROBE_S, -PROBE_S] {
        clocks.reset(0)?;
        clocks.jump(0, by_s)?;
        let mut date = Command::new("date");
        date.arg("+%s").env("LD_PRELOAD", clocks.library()).envs(clocks.variables(0)).env(VARIABLE, mark.to_string());
        let output = date.stdin(Stdio::null()).output()?;
        let output: f64 =
            String::from_utf8_lossy(&output.stdout).trim().parse().context("`date` did not print a number")?;
        let off_s = output - wall().as_secs_f64();
        ensure!((off_s - by_s).abs() < PROBE_ERROR_S, "a clock shifted by {by_s} s is off by {off_s} s");
    }
    Ok(fs::remove_dir_all(&clocks.folder)?)
}

/// Returns the harness's wall clock, which is never shifted.
pub(super) fn wall() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_does_not_jump_when_its_rate_changes() {
        let began = Instant::now();
        let later = |s: u64| began + Duration::from_secs(s);
        let fast = ClockSetting { off_s: 0.0, rate: 1.0, began }.at_rate(1.5, later(10));
        assert!((fast.off_at(later(10))).abs() < 1e-9 && (fast.off_at(later(14)) - 2.0).abs() < 1e-9);
        let steady = fast.at_rate(1.0, later(14));
        assert!((steady.off_at(later(14)) - 2.0).abs() < 1e-9 && (steady.off_at(later(99)) - 2.0).abs() < 1e-9);
        assert_eq!(fast.words(), "-5.000000 x1.500000\n");
    }
}
