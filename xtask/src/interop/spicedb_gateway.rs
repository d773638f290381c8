//! Sends the same requests to SpiceDB's HTTP gateway and to ours.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{subprocess, tools};

const PACKAGE: &str = "github.com/authzed/spicedb/cmd/spicedb@v1.56.2";

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let spicedb = server()?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(cargo.root().join("tests/interop/spicedb_gateway.py"));
    tests.arg(cargo.binary("portcullis")).arg(spicedb);
    subprocess::finish(tests)
}

/// Builds SpiceDB's server if necessary, and returns its binary.
pub(crate) fn server() -> Result<PathBuf> {
    let folder = tools::installed("spicedb-server", PACKAGE.as_bytes(), |folder| {
        let mut go = Command::new("go");
        go.args(["install", PACKAGE]).env("GOBIN", folder).env("CGO_ENABLED", "0");
        subprocess::finish(go)
    });
    Ok(folder.context("cannot build SpiceDB; it needs Go 1.27, and access to a Go module proxy")?.join("spicedb"))
}
