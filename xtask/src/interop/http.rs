//! Runs generated clients, an `OpenAPI` validator and schemathesis against the HTTP API.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let suite = cargo.root().join("tests/interop/http");
    let requirements = suite.join("requirements.txt");
    let versions = [files::read(&suite.join("package-lock.json"))?, files::read(&requirements)?].concat();
    let folder = tools::installed("http", &versions, |folder| {
        tools::install_npm(folder, &suite)?;
        tools::install_python(folder, &requirements)
    })
    .context("cannot install the clients; they need Node.js 26, Python 3.15 with `venv`, and access to npm and PyPI")?;
    cargo.build(&["--bin", "portcullis"])?;
    // Node and Python look for packages beside the script.
    for script in ["test.mjs", "clients.py"] {
        files::copy(&suite.join(script), &folder.join(script))?;
    }
    let mut tests = Command::new("node");
    tests.arg(folder.join("test.mjs")).arg(cargo.binary("portcullis")).arg(cargo.root().join("proto"));
    subprocess::finish(tests)
}
