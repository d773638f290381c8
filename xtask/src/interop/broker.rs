//! Runs the broker against `PostgreSQL`, `PgBouncer`, kube-apiserver, moto and mocks.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let suite = cargo.root().join("tests/interop/broker");
    let requirements = suite.join("requirements.txt");
    let folder =
        tools::installed("broker", &files::read(&requirements)?, |folder| tools::install_python(folder, &requirements))
            .context("cannot install moto; it needs Python 3.15 with `venv`, and access to PyPI")?;
    let tools = super::deploy::tools()?;
    let newest = super::sync::newest_postgresql()?;
    cargo.build(&["--bin", "portcullis"])?;
    for (script, programs) in [("clouds.py", tools.clone()), ("suite.py", tools), ("databases.py", newest)] {
        let mut tests = Command::new(tools::python(&folder));
        tests.arg("-B").arg(suite.join(script)).arg(cargo.binary("portcullis")).arg(programs);
        subprocess::finish(tests)?;
    }
    Ok(())
}
