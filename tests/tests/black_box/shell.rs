//! Runs the binary's commands as a user would.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use portcullis_tests::{Cluster, binary};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// The timeout for a command to exit. It exceeds the 20 s for which a command retries a removal.
const END_TIMEOUT: Duration = Duration::from_mins(1);

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) status: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs `portcullis` with these arguments and additional environment variables.
pub(crate) async fn run_in(environment: &[(&str, &str)], args: &[&str]) -> anyhow::Result<CommandOutput> {
    let mut command = Command::new(binary::portcullis()?);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PORTCULLIS_")) {
        command.env_remove(name);
    }
    command.args(args).envs(environment.iter().copied()).stdin(Stdio::null()).kill_on_drop(true);
    let ended = tokio::time::timeout(END_TIMEOUT, command.output()).await;
    let output = ended.with_context(|| format!("`portcullis {}` did not end", args.join(" ")))??;
    Ok(CommandOutput {
        status: output.status.code(),
        stdout: String::from_utf8(output.stdout)?,
        stderr: String::from_utf8(output.stderr)?,
    })
}

/// Runs `portcullis` against node 1 of a TLS cluster, authenticated with an API key or a token.
pub(crate) async fn run_by(cluster: &Cluster, credential: &str, args: &[&str]) -> anyhow::Result<CommandOutput> {
    let (authorities, endpoint) = (cluster.authorities(1).display().to_string(), &cluster.node(1).client_address);
    let environment =
        [("PORTCULLIS_API_KEY", credential), ("PORTCULLIS_CA_FILE", &authorities), ("PORTCULLIS_ENDPOINT", endpoint)];
    run_in(&environment, args).await
}

/// Asserts [`CommandOutput::assert_refused`] of a command that a node refuses just before its `--timeout`. On a busy machine the
/// command may give up first, and is repeated.
pub(crate) async fn assert_refused_in_time(
    says: &[&str],
    run: impl AsyncFn() -> anyhow::Result<CommandOutput>,
) -> anyhow::Result<()> {
    const ATTEMPTS_MAX: usize = 5;
    let mut output = run().await?;
    for _ in 1..ATTEMPTS_MAX {
        let gave_up = ["did not answer within", "Timeout expired"].iter().any(|text| output.stderr.contains(text));
        if !gave_up || says.iter().all(|part| output.stderr.contains(part)) {
            break;
        }
        output = run().await?;
    }
    output.assert_refused(says);
    Ok(())
}

/// Runs `portcullis`, reads `count` lines of output, and kills it.
pub(crate) async fn first_lines(args: &[&str], count: usize) -> anyhow::Result<Vec<String>> {
    let mut command = Command::new(binary::portcullis()?);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn()?;
    let mut printed = BufReader::new(process.stdout.take().context("it prints nothing")?).lines();
    let mut lines = Vec::new();
    while lines.len() < count {
        let line = tokio::time::timeout(END_TIMEOUT, printed.next_line()).await;
        let line = line.with_context(|| format!("`portcullis {}` printed only {lines:?}", args.join(" ")))??;
        lines.push(line.with_context(|| format!("`portcullis {}` exited after {lines:?}", args.join(" ")))?);
    }
    process.kill().await?;
    Ok(lines)
}

impl CommandOutput {
    /// Asserts status 2, empty standard output, and an error that contains every string in `says`.
    pub(crate) fn assert_refused(&self, says: &[&str]) {
        assert_eq!(self.status, Some(2), "{self:?}");
        assert_eq!(self.stdout, "", "{self:?}");
        // Clap wraps lines at the terminal width.
        let output = self.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in says {
            assert!(output.contains(part), "`{part}` is missing from: {output}");
        }
    }

    /// Asserts that the command succeeded, and returns its standard output.
    pub(crate) fn done(self) -> String {
        let notes = [
            "the grant ends ",
            "it covers ",
            "it is usable ",
            "warning: cannot tell what the deletion took out of a lock: the search took too long",
            "warning: did you mean ",
            "warning: lock ",
            "warning: nothing ",
            "warning: entitlement ",
            "warning: no live grant matches ",
            "warning: the approval ",
            "warning: the update dropped ",
        ];
        let is_quiet = self.stderr.lines().all(|line| notes.iter().any(|note| line.starts_with(note)));
        assert!(self.status == Some(0) && is_quiet, "{self:?}");
        self.stdout
    }
}
