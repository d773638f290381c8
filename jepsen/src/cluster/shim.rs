//! A preloaded library that makes a node's `fsync` fail, skip the sync or run slowly. It is compiled at run time.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use super::mark::{Mark, VARIABLE};
use super::shell;

/// The library's C source.
const SOURCE: &str = include_str!("../../shim/fsync.c");
/// The environment variable that names the control file.
const CONTROL: &str = "JEPSEN_FSYNC";

/// The behavior of `fsync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// It works normally.
    Honest,
    /// It fails.
    Fails,
    /// It reports success without syncing.
    Lies,
    /// It is delayed by this many milliseconds.
    Slow(u32),
}

/// The library and its current behavior on each node.
#[derive(Debug)]
pub struct Shim {
    library: PathBuf,
    folder: PathBuf,
    told: BTreeMap<u64, Fsync>,
}

impl Shim {
    /// Compiles the library into `folder`.
    pub fn make(folder: &Path) -> anyhow::Result<Self> {
        ensure!(shell::has("cc"), "`cc` not found: install a C compiler");
        let folder = folder.join("shim");
        fs::create_dir_all(&folder)?;
        let (source, library) = (folder.join("fsync.c"), folder.join("fsync.so"));
        fs::write(&source, SOURCE)?;
        let mut compile = Command::new("cc");
        compile.args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(&source);
        let output = compile.stdin(Stdio::null()).output()?;
        ensure!(output.status.success(), "`cc` fails: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(Self { library, folder, told: BTreeMap::new() })
    }

    /// Returns the library's path.
    pub(super) fn library(&self) -> &Path {
        &self.library
    }

    /// Returns the environment variables that configure the library for a node.
    pub(super) fn variables(&self, node: u64) -> Vec<(&'static str, String)> {
        vec![(CONTROL, self.control(node).display().to_string())]
    }

    /// Sets the behavior of a node's `fsync`.
    pub fn tell(&mut self, node: u64, fsync: Fsync) -> anyhow::Result<()> {
        let words = match fsync {
            Fsync::Honest => "ok".to_owned(),
            Fsync::Fails => "error".to_owned(),
            Fsync::Lies => "lie".to_owned(),
            Fsync::Slow(ms) => format!("slow {ms}"),
        };
        let (control, new) = (self.control(node), self.folder.join(format!("n{node}.new")));
        fs::write(&new, words)?;
        // The rename is atomic, so the node never reads a partial file.
        fs::rename(new, control)?;
        self.told.insert(node, fsync);
        Ok(())
    }

    /// Returns whether a node's `fsync` reports success without syncing.
    pub fn lies(&self, node: u64) -> bool {
        self.told.get(&node) == Some(&Fsync::Lies)
    }

    /// Returns the number of faults that the shim has injected on a node.
    pub fn done(&self, node: u64) -> u64 {
        let mut done = self.control(node).into_os_string();
        done.push(".done");
        fs::metadata(done).map_or(0, |done| done.len())
    }

    fn control(&self, node: u64) -> PathBuf {
        self.folder.join(format!("n{node}"))
    }
}

/// Verifies that `fsync` faults can be injected on this machine.
pub(super) fn try_shim(mark: Mark, folder: &Path) -> anyhow::Result<()> {
    let mut shim = Shim::make(folder)?;
    let file = folder.join("synced");
    let syncs = |shim: &Shim| {
        let mut sync = Command::new("dd");
        sync.arg("if=/dev/zero").arg(format!("of={}", file.display())).args(["bs=1", "count=1", "conv=fsync"]);
        sync.env("LD_PRELOAD", shim.library()).envs(shim.variables(0)).env(VARIABLE, mark.to_string());
        let status = sync.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
        Ok::<_, anyhow::Error>(status.context("`dd` cannot be started")?.success())
    };
    shim.tell(0, Fsync::Honest)?;
    ensure!(syncs(&shim)? && shim.done(0) == 0, "`fsync` fails without an injected fault");
    shim.tell(0, Fsync::Fails)?;
    ensure!(!syncs(&shim)? && shim.done(0) == 1, "an injected `fsync` failure had no effect");
    shim.tell(0, Fsync::Lies)?;
    ensure!(syncs(&shim)? && shim.done(0) == 2, "an injected false `fsync` success had no effect");
    Ok(fs::remove_dir_all(folder)?)
}
