//! Runs the services in `examples/` against a secured cluster whose nodes fail.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let typescript = cargo.root().join("examples/typescript");
    let requirements = cargo.root().join("examples/python/requirements.txt");
    let versions = [files::read(&typescript.join("package-lock.json"))?, files::read(&requirements)?].concat();
    let folder = tools::installed("services", &versions, |folder| {
        tools::install_npm(folder, &typescript)?;
        tools::install_python(folder, &requirements)
    })
    .context("cannot install the generators; they need Node 20, Python 3.11 with `venv`, and access to npm and PyPI")?;
    cargo.build(&["--bin", "portcullis", "--bin", "example-service"])?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(cargo.root().join("tests/interop/services.py"));
    tests.arg(cargo.binary("portcullis")).arg(cargo.binary("example-service"));
    tests.arg(tools::python(&folder)).arg(folder.join("node_modules"));
    subprocess::finish(tests)
}
