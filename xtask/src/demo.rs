//! `demo`: builds the development binary, which `test` shares, and runs `portcullis demo`.

use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::heartbeat::Heartbeat;
use crate::{env, subprocess};

/// Runs the demo with these arguments and returns its exit status. The heartbeat ends with the build.
pub(crate) fn run(cargo: &Cargo, args: &[&str], heartbeat: Heartbeat) -> Result<ExitStatus> {
    cargo.build(&["--bin", "portcullis"])?;
    drop(heartbeat);
    let portcullis = cargo.binary("portcullis");
    let folder = portcullis.parent().context("the binary has no folder")?;
    let hint = format!(
        "This is a lightly optimised test build with fault hooks; `cargo xtask install` makes the fast one, for \
         benchmarks and production.\nTo put this `portcullis` on the path:\n  {}",
        env::path_export(folder)
    );
    // A demo that keeps running ends with Ctrl-C, which also ends xtask.
    if args.contains(&"--keep") {
        println!("{hint}\n");
    }
    let status = subprocess::status(Command::new(&portcullis).arg("demo").args(args))?;
    println!("\n{hint}");
    Ok(status)
}
