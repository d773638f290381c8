//! Runs fixed versions of the linters that come from `PyPI`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::steps::Outcome;
use crate::{files, subprocess, toolchain, tools};

pub(super) fn ruff(checkout: &Path) -> Result<Outcome> {
    run(checkout, "ruff", "0.17.9", &["check", "--no-cache"])
}

pub(super) fn sqlfluff(checkout: &Path) -> Result<Outcome> {
    run(checkout, "sqlfluff", "4.6.1", &["lint", "crates/tools/sync/sql"])
}

fn run(checkout: &Path, name: &str, version: &str, args: &[&str]) -> Result<Outcome> {
    if toolchain::output(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
        return Ok(Outcome::Skipped("it needs Python with `venv`, which is in the package python3-venv".to_owned()));
    }
    let requirement = format!("{name}=={version}");
    let install = |folder: &Path| {
        let requirements = folder.join("requirements.txt");
        files::write(&requirements, requirement.as_str())?;
        tools::install_python(folder, &requirements)
    };
    let folder = tools::installed(name, requirement.as_bytes(), install)
        .with_context(|| format!("cannot install {name} from PyPI"))?;
    let mut linter = Command::new(tools::python(&folder));
    linter.args(["-m", name]).args(args).current_dir(checkout);
    subprocess::finish(linter)?;
    Ok(Outcome::Passed)
}
