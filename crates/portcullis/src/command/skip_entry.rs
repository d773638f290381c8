//! `portcullis cluster skip-entry`.
//!
//! The entry is found by applying the log in a child process, so only one that really stops this replica can be skipped.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail, ensure};
use clap::Args;
use portcullis_audit::tree;
use portcullis_cli::{Output, output};
use portcullis_model::Revision;
use portcullis_node::{UnappliedEntry, probe_log};
use portcullis_storage::state::describe_command;
use serde_json::json;

use super::new_cluster;
use crate::mutants;

/// `portcullis cluster skip-entry`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Data folder of a node, which must be stopped.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Skip the entry, which must have this revision. Without this flag, the entry is only shown.
    #[arg(long)]
    revision: Option<u64>,
    /// Apply the log to a copy of the state, and print each revision before applying it.
    #[arg(long, hide = true, conflicts_with = "revision")]
    probe: bool,
}

pub(super) async fn run(output: Output, flags: Flags) -> anyhow::Result<ExitCode> {
    new_cluster::confine(&flags.data_dir)?;
    new_cluster::interruptibly(Box::new(move || {
        if flags.probe {
            return Ok(probe_log(&flags.data_dir, mutants::faults()?, &mut |revision| println!("{revision}"))?);
        }
        skip(output, &flags)
    }))
    .await
}

fn skip(output: Output, flags: &Flags) -> anyhow::Result<()> {
    let (revision, cause) = find(&flags.data_dir)?;
    let entry = UnappliedEntry::read(&flags.data_dir, revision)?.with_context(|| {
        format!("entry {revision} is not a command, so it cannot be skipped; it failed with: {cause}")
    })?;
    if let Some(given) = flags.revision {
        ensure!(given == revision.0, "nothing was changed: the entry that stops this node is {revision}, not {given}");
    }
    let envelope = entry.envelope().clone();
    let digest = tree::hex(&entry.digest());
    let name = envelope.command.name();
    let request = describe_command(&envelope.command);
    let is_skipped = flags.revision.is_some();
    if is_skipped {
        entry.skip()?;
    }
    let tenant = envelope.tenant.as_str();
    let caller = envelope.actor.caller.to_string();
    let next = if is_skipped {
        "skipped: do the same on every other node, then start them".to_owned()
    } else {
        format!(
            "nothing was changed: if the other nodes show the same digest, repeat on each with `--revision {revision}`"
        )
    };
    output::line(match output {
        Output::Json => json!({
            "revision": revision.0,
            "tenant": tenant,
            "caller": caller,
            "command": name,
            "request": request,
            "digest": digest,
            "cause": cause,
            "skipped": is_skipped,
        })
        .to_string(),
        Output::Table | Output::Csv => format!(
            "entry {revision}: {name} by {caller} in tenant {tenant}\nrequest: {request}\ndigest: {digest}\ncause: {cause}\n{next}"
        ),
    });
    Ok(())
}

/// Returns the first entry that this replica cannot apply, and how it fails.
fn find(data_dir: &Path) -> anyhow::Result<(Revision, String)> {
    let mut probe = Command::new(std::env::current_exe()?);
    probe.args(["cluster", "skip-entry", "--probe", "--data-dir"]).arg(data_dir);
    let ended =
        probe.env("RUST_BACKTRACE", "0").stdin(Stdio::null()).output().context("cannot start a child process")?;
    ensure!(!ended.status.success(), "this node can apply every entry in its log, so there is nothing to skip");
    let printed = String::from_utf8_lossy(&ended.stderr);
    let lines: Vec<&str> = printed.lines().filter(|line| !line.is_empty() && !line.starts_with("note: ")).collect();
    let cause = if lines.is_empty() { ended.status.to_string() } else { lines.join(" ") };
    let Some(revision) = String::from_utf8_lossy(&ended.stdout).lines().last().and_then(|last| last.parse().ok())
    else {
        bail!("{}", cause.trim_start_matches("error: "));
    };
    Ok((Revision(revision), cause))
}
