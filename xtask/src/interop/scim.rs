//! Runs the compliance checks of `scim2-tester` against the SCIM routes.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let requirements = cargo.root().join("tests/interop/scim.txt");
    let folder =
        tools::installed("scim", &files::read(&requirements)?, |folder| tools::install_python(folder, &requirements))
            .context("cannot install `scim2-tester`; it needs Python 3.15 with `venv`, and access to PyPI")?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new(tools::python(&folder));
    tests.arg(cargo.root().join("tests/interop/scim.py")).arg(cargo.binary("portcullis"));
    subprocess::finish(tests)
}
