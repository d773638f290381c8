//! Runs `OpenFGA`'s test packages and clients against a development cluster, and compares answers with its server.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

const SUITE: &str = "tests/interop/openfga";
/// The files that determine what is installed. The Go programs are compiled during the installation.
const INPUTS: &[&str] =
    &["install.sh", "requirements.txt", "package-lock.json", "go/go.mod", "go/sdk/main.go", "go/suites/suites_test.go"];

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let folder = installed(cargo)?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg(cargo.root().join(SUITE).join("run.py")).arg(cargo.binary("portcullis")).arg(folder);
    subprocess::finish(tests)
}

/// Installs `OpenFGA`'s server and clients if necessary, and returns their folder.
pub(crate) fn installed(cargo: &Cargo) -> Result<PathBuf> {
    let suite = cargo.root().join(SUITE);
    let mut versions = Vec::new();
    for input in INPUTS {
        versions.extend(files::read(&suite.join(input))?);
    }
    tools::installed("openfga", &versions, |folder| {
        let mut install = Command::new(suite.join("install.sh"));
        install.arg(folder);
        subprocess::finish(install)
    })
    .context("cannot install OpenFGA; it needs Go 1.27, Python 3.15 with `venv`, Node.js 26, and their registries")
}
