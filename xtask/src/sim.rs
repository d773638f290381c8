//! `sim`: the real node in a deterministic simulation, run by the binaries of `tests/sim`.

use std::process::{Command, ExitStatus};

use anyhow::Result;

use crate::cargo::Cargo;
use crate::subprocess;

/// Builds the simulation, runs it with these arguments, and returns its exit status.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<ExitStatus> {
    cargo.build(&["--bin", program(args).0])?;
    subprocess::status(&mut command(cargo, args))
}

/// Prepares a run of the simulation that is already built.
pub(crate) fn command(cargo: &Cargo, args: &[&str]) -> Command {
    let (binary, args) = program(args);
    let mut command = Command::new(cargo.binary(binary));
    command.args(args);
    command
}

/// Returns the binary that the arguments select, and its own arguments.
fn program<'a>(args: &'a [&'a str]) -> (&'static str, &'a [&'a str]) {
    args.strip_prefix(&["--age"]).map_or(("sim", args), |rest| ("age", rest))
}
