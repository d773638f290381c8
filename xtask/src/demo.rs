//! `demo`: builds the release binary and runs `portcullis demo`.

use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};

use crate::cargo::{self, Cargo};
use crate::{build, env};

/// Runs the demo with these arguments and returns its exit status.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<ExitStatus> {
    let portcullis = build::portcullis(cargo)?;
    let folder = portcullis.parent().context("the binary has no folder")?;
    let hint = format!("To put `portcullis` on the path:\n  {}", env::path_export(folder));
    // A demo that keeps running ends with Ctrl-C, which also ends xtask.
    if args.contains(&"--keep") {
        println!("{hint}\n");
    }
    let status = cargo::status(Command::new(&portcullis).arg("demo").args(args))?;
    println!("\n{hint}");
    Ok(status)
}
