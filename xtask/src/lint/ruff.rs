//! Lints the Python files with a fixed version of Ruff.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::steps::Outcome;
use crate::{files, subprocess, toolchain, tools};

const REQUIREMENT: &str = "ruff==0.17.8";

pub(super) fn check(checkout: &Path) -> Result<Outcome> {
    if toolchain::output(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
        return Ok(Outcome::Skipped("it needs Python with `venv`, which is in the package python3-venv".to_owned()));
    }
    let install = |folder: &Path| {
        let requirements = folder.join("requirements.txt");
        files::write(&requirements, REQUIREMENT)?;
        tools::install_python(folder, &requirements)
    };
    let folder = tools::installed("ruff", REQUIREMENT.as_bytes(), install).context("cannot install Ruff from PyPI")?;
    let mut ruff = Command::new(tools::python(&folder));
    ruff.args(["-m", "ruff", "check", "--no-cache"]).current_dir(checkout);
    subprocess::finish(ruff)?;
    Ok(Outcome::Passed)
}
