//! Runs `portcullis sync` against `PostgreSQL` and `PgBouncer`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::steps::Outcome;
use crate::{files, subprocess, toolchain, tools};

const POSTGRESQL: &str = "postgresql=18";

/// The tests that `cargo xtask test` runs.
const QUICK: [&str; 4] = ["-k", "histories.History.test_short_history", "-k", "lifetime.Upgrade"];

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let suite = suite(cargo, &newest_postgresql()?)?;
    cargo.build(&["--bin", "portcullis"])?;
    subprocess::finish(suite)
}

/// Runs a short history and the upgrade of the tables with the binary that is already built, on the system's server if it has one.
pub(crate) fn run_quick(cargo: &Cargo) -> Result<Outcome> {
    let has_server = tools::is_on_path("initdb")
        || std::fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten()
            .any(|it| it.path().join("bin/initdb").exists());
    let has_venv = toolchain::output(Command::new("python3").args(["-c", "import ensurepip, tomllib"])).is_ok();
    // Before version 3.2, it has no `--version`.
    let has_openssl = toolchain::output(Command::new("openssl").arg("version")).is_ok();
    if !(has_venv && has_openssl && (has_server || tools::is_on_path("micromamba"))) {
        return Ok(Outcome::Skipped(
            "it needs Python 3.15 with `venv`, openssl, and PostgreSQL or micromamba".to_owned(),
        ));
    }
    let mut suite = suite(cargo, &if has_server { PathBuf::from("/usr") } else { newest_postgresql()? })?;
    suite.args(QUICK).envs((!has_server).then_some(("SYNC_ONLY_NEWEST", "1")));
    subprocess::finish(suite).map(|()| Outcome::Passed)
}

fn suite(cargo: &Cargo, newest: &Path) -> Result<Command> {
    let suites = cargo.root().join("tests/interop");
    let requirements = suites.join("sync/requirements.txt");
    let folder =
        tools::installed("sync", &files::read(&requirements)?, |folder| tools::install_python(folder, &requirements))
            .context("cannot install psycopg; it needs Python 3.15 with `venv`, and access to PyPI")?;
    let mut tests = Command::new(tools::python(&folder));
    tests.args(["-B", "-m", "sync"]).arg(cargo.binary("portcullis")).arg(newest).current_dir(suites);
    Ok(tests)
}

/// Returns the prefix of the installation.
pub(super) fn newest_postgresql() -> Result<PathBuf> {
    let folder = tools::installed("postgresql", POSTGRESQL.as_bytes(), |folder| {
        tools::install_conda(&folder.join("server"), &[POSTGRESQL])
    })
    .context("cannot install PostgreSQL 18; it needs `micromamba`, and access to conda-forge")?;
    Ok(folder.join("server"))
}
