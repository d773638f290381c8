//! Runs a generated Connect client, an `OpenAPI` validator and schemathesis against the HTTP API.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{self, Cargo};
use crate::files;

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let suite = cargo.root().join("tests/interop/http");
    let requirements = suite.join("requirements.txt");
    let versions = [files::read(&suite.join("package-lock.json"))?, files::read(&requirements)?].concat();
    let folder = super::installed("http", &versions, |folder| {
        super::install_npm(folder, &suite)?;
        super::install_python(folder, &requirements)
    })
    .context("cannot install the clients; they need Node 20, Python 3.11 with `venv`, and access to npm and PyPI")?;
    cargo.build(&["--bin", "portcullis"])?;
    // Node looks for packages beside the script.
    files::copy(&suite.join("test.mjs"), &folder.join("test.mjs"))?;
    let mut tests = Command::new("node");
    tests.arg(folder.join("test.mjs")).arg(cargo.binary("portcullis")).arg(cargo.root().join("proto"));
    cargo::finish(tests)
}
