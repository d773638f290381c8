//! `sim`: the real node in a deterministic simulation, run by the binary `sim` of `tests/sim`.

use std::process::{Command, ExitStatus};

use anyhow::Result;

use crate::cargo::Cargo;
use crate::subprocess;

/// Builds the simulation, runs it with these arguments, and returns its exit status.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<ExitStatus> {
    cargo.build(&["--bin", "sim"])?;
    subprocess::status(&mut command(cargo, args))
}

/// Prepares a run of the simulation that is already built.
pub(crate) fn command(cargo: &Cargo, args: &[&str]) -> Command {
    let mut command = Command::new(cargo.binary("sim"));
    command.args(args);
    command
}
