//! `jepsen check`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use portcullis_jepsen::run::read;
use portcullis_jepsen::verdict::analyse;

use super::tell;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The history, as JSON lines
    history: PathBuf,
}

pub(crate) fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    Ok(tell(&analyse(&read(&flags.history)?)))
}
