//! Stock Python and Go clients with the example service config, and their failover benchmark. The binary `failover` of `tests` runs both.
//!
//! `python/requirements.txt` and `go/go.mod` in `tests/interop/failover` pin the versions.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{Cargo, TOOLS};
use crate::tools::{install_python, installed, python};
use crate::{build, files, subprocess};

/// Runs the examples against real clusters.
pub(super) fn run(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    let folder = failover(cargo, &cargo.binary("portcullis"), "examples", &[])?;
    let mut tests = Command::new(python(&folder));
    tests.arg("-B").arg(cargo.root().join("tests/interop/stock_client.py"));
    tests.arg(cargo.binary("portcullis")).arg(folder.join("build/examples"));
    subprocess::finish(tests)
}

/// Measures these faults, or all of them, on the release binary.
pub(crate) fn bench(cargo: &Cargo, faults: &[&str]) -> Result<()> {
    failover(cargo, &build::portcullis(cargo.root())?, "bench", faults)?;
    Ok(())
}

/// Returns the folder of the clients.
fn failover(cargo: &Cargo, portcullis: &Path, mode: &str, args: &[&str]) -> Result<PathBuf> {
    let folder = build_clients(cargo.root()).context(
        "cannot build the examples; they need Python 3.15 with `venv`, Go 1.27, and access to PyPI and the Go \
         module proxy",
    )?;
    cargo.build(&["--bin", "failover", "--features", TOOLS])?;
    let mut command = Command::new(cargo.binary("failover"));
    command.arg(mode).arg(&folder).args(args).env("PORTCULLIS_BIN", portcullis);
    subprocess::finish(command)?;
    Ok(folder)
}

fn build_clients(root: &Path) -> Result<PathBuf> {
    let requirements = root.join("tests/interop/failover/python/requirements.txt");
    let folder =
        installed("stock-clients", &files::read(&requirements)?, |folder| install_python(folder, &requirements))?;
    let mut script = Command::new(root.join("tests/interop/failover/build.sh"));
    script.arg(&folder);
    subprocess::finish(script)?;
    Ok(folder)
}
