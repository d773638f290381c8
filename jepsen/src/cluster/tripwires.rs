//! Marker files that make a node freeze itself at a failpoint. Only nodes built with `planted-faults` check for them.
//!
//! INVARIANT: a file is removed exactly once, either by the node as it freezes or by the harness as it disarms the
//! tripwire, so both know which happened.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_fault::Point;

use super::shell;

/// The directory that holds one subdirectory per node.
#[derive(Clone, Debug)]
pub struct Tripwires(PathBuf);

impl Tripwires {
    /// Creates the tripwires in a run's directory, whose path must be absolute.
    pub(super) fn new(folder: &Path) -> Self {
        Self(folder.join("tripwires"))
    }

    /// Arms a tripwire, so that the node freezes when it next reaches the failpoint.
    pub fn lay(&self, node: u64, point: Point) -> anyhow::Result<()> {
        fs::create_dir_all(self.folder(node))?;
        Ok(fs::write(self.file(node, point), "")?)
    }

    /// Makes the next task that reaches the failpoint wait there until the tripwire is disarmed. The node does not freeze.
    pub fn hold(&self, node: u64, point: Point) -> anyhow::Result<()> {
        fs::create_dir_all(self.folder(node))?;
        // A node that saw the file while it was empty would freeze.
        let draft = self.folder(node).join("draft");
        fs::write(&draft, "hold")?;
        Ok(fs::rename(draft, self.file(node, point))?)
    }

    /// Returns whether a task has begun to wait after [`Self::hold`].
    pub fn is_held(&self, node: u64, point: Point) -> bool {
        fs::read_to_string(self.file(node, point)).is_ok_and(|text| text == "held")
    }

    /// Returns whether the tripwire is still armed.
    pub fn lies(&self, node: u64, point: Point) -> bool {
        self.file(node, point).exists()
    }

    /// Disarms a tripwire. Returns false if it has already fired, in which case the node freezes.
    pub fn disarm(&self, node: u64, point: Point) -> anyhow::Result<bool> {
        match fs::remove_file(self.file(node, point)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the directory that a node checks.
    pub(super) fn folder(&self, node: u64) -> PathBuf {
        self.0.join(format!("n{node}"))
    }

    fn file(&self, node: u64, point: Point) -> PathBuf {
        self.folder(node).join(point.name())
    }
}

/// Verifies that this binary supports tripwires.
pub(super) fn try_tripwires(binary: Option<&Path>) -> anyhow::Result<()> {
    let binary = binary.context("there is no binary")?.display().to_string();
    ensure!(
        shell::run_words(&[&binary, "version"])?.contains("test build"),
        "tripwires require a build with the feature `planted-faults`, which `cargo xtask jepsen` makes for \
         runs that need it"
    );
    Ok(())
}
