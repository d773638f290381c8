//! The web console in a real browser. The tests are the scripts in `tests/interop/console`.

use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::tools::{install_npm, installed};
use crate::{files, subprocess};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let scripts = cargo.root().join("tests/interop/console");
    let folder =
        installed("console", &files::read(&scripts.join("package-lock.json"))?, |folder| install_npm(folder, &scripts))
            .context("cannot install Playwright; it needs Node.js 26, and access to npm")?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut node = Command::new("node");
    node.arg(scripts.join("suite.mjs")).arg(cargo.binary("portcullis")).env("CONSOLE_MODULES", folder);
    subprocess::finish(node)
}
