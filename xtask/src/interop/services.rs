//! Runs the services in `examples/` against a secured cluster whose nodes fail.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let requirements = cargo.root().join("examples/python/requirements.txt");
    let install = |folder: &Path| tools::install_python(folder, &requirements);
    let folder = tools::installed("services", &files::read(&requirements)?, install).context(
        "cannot install the Python example's packages; they need Python 3.15 with `venv`, and access to PyPI",
    )?;
    cargo.build(&["--bin", "portcullis", "--bin", "example-service"])?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(cargo.root().join("tests/interop/services.py"));
    tests.arg(cargo.binary("portcullis")).arg(cargo.binary("example-service"));
    tests.arg(tools::python(&folder));
    subprocess::finish(tests)
}
