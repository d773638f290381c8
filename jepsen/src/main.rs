//! The harness's command line. Each command is a file in `command`; this file only dispatches.
//!
//! Exit status: 0 if the run passed, 1 if it failed or could not be executed, 2 if its verdict is unknown or rejected.

mod command;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Tests under faults that once a revocation returns, no node allows.
#[derive(Debug, Parser)]
#[command(name = "jepsen", version)]
struct Flags {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject faults into a cluster of real nodes and check its history
    Run(command::run::Flags),
    /// Check a history
    Check(command::check::Flags),
    /// Check the history in a run's directory and write its report
    Report(command::report::Flags),
    /// Run as many combinations of workloads and nemeses as fit in a time budget
    Matrix(command::matrix::Flags),
    /// Make nodes deliberately break rules, and verify that the harness detects it
    Mutants(command::mutants::Flags),
    /// List workloads, nemeses, checkers and mutants
    List,
    /// Report which faults this machine supports
    Doctor,
}

fn main() -> ExitCode {
    let ended = match Flags::parse().command {
        Command::Run(flags) => command::run::run(&flags),
        Command::Check(flags) => command::check::run(&flags),
        Command::Report(flags) => command::report::run(&flags),
        Command::Matrix(flags) => command::matrix::run(&flags),
        Command::Mutants(flags) => command::mutants::run(&flags),
        Command::List => {
            command::list::run();
            Ok(ExitCode::SUCCESS)
        }
        Command::Doctor => command::doctor::run(),
    };
    ended.unwrap_or_else(|error| {
        eprintln!("jepsen: error: {error:#}");
        ExitCode::FAILURE
    })
}
