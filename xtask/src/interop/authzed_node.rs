//! Runs SpiceDB's Node client against a development cluster.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let suite = cargo.root().join("tests/interop/authzed-node");
    let folder = tools::installed("authzed-node", &files::read(&suite.join("package-lock.json"))?, |folder| {
        tools::install_npm(folder, &suite)
    })
    .context("cannot install the Node client; it needs Node.js 26, and access to npm")?;
    cargo.build(&["--bin", "portcullis"])?;
    // Node looks for packages beside the script.
    files::copy(&suite.join("test.mjs"), &folder.join("test.mjs"))?;
    let mut tests = Command::new("node");
    tests.arg(folder.join("test.mjs")).arg(cargo.binary("portcullis"));
    subprocess::finish(tests)
}
