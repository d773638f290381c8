//! Files that have a node freeze itself at a point. Only nodes that were built with planted faults look for them.
//!
//! INVARIANT: a file is removed once, by the node that freezes or by who takes it back, so both know which it was.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_fault::Point;

use super::shell;

/// A folder for each node.
#[derive(Debug)]
pub struct Tripwires(PathBuf);

impl Tripwires {
    /// In the folder of a run, whose path is absolute.
    pub(super) fn new(folder: &Path) -> Self {
        Self(folder.join("tripwires"))
    }

    /// Has a node freeze when it next comes to a point.
    pub fn lay(&self, node: u64, point: Point) -> anyhow::Result<()> {
        fs::create_dir_all(self.folder(node))?;
        Ok(fs::write(self.file(node, point), "")?)
    }

    /// Whether the node has yet to come there.
    pub fn lies(&self, node: u64, point: Point) -> bool {
        self.file(node, point).exists()
    }

    /// Returns whether that was in time; else the node freezes.
    pub fn take_back(&self, node: u64, point: Point) -> anyhow::Result<bool> {
        match fs::remove_file(self.file(node, point)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Where a node has to look.
    pub(super) fn folder(&self, node: u64) -> PathBuf {
        self.0.join(format!("n{node}"))
    }

    fn file(&self, node: u64, point: Point) -> PathBuf {
        self.folder(node).join(point.name())
    }
}

/// Says why nodes of this binary would not freeze, if so.
pub(super) fn try_tripwires(binary: Option<&Path>) -> anyhow::Result<()> {
    let binary = binary.context("there is no binary")?.display().to_string();
    ensure!(
        shell::run_words(&[&binary, "version"])?.contains("planted faults"),
        "they take a build with the feature `planted-faults`, which `cargo xtask jepsen` makes for runs that need it"
    );
    Ok(())
}
