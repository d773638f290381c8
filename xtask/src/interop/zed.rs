//! Runs SpiceDB's command line, `zed`, against a development cluster.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{subprocess, tools};

const PACKAGE: &str = "github.com/authzed/zed/cmd/zed@v1.2.1";

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let folder = tools::installed("zed", PACKAGE.as_bytes(), install)
        .context("cannot build zed; it needs Go 1.27, and access to a Go module proxy")?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg(cargo.root().join("tests/interop/zed.py")).arg(cargo.binary("portcullis")).arg(folder.join("zed"));
    subprocess::finish(tests)
}

fn install(folder: &Path) -> Result<()> {
    let mut go = Command::new("go");
    // Optimisation is off, because the program runs briefly.
    go.args(["install", "-gcflags=all=-N -l", PACKAGE]).env("GOBIN", folder).env("CGO_ENABLED", "0");
    subprocess::finish(go)
}
