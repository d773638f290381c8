//! `portcullis cluster reset-time`.

use clap::Args;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};

use super::grants::time;
use super::shard::Selection;
use super::write_options;
use crate::args::Write;

/// `portcullis cluster reset-time`.
#[derive(Debug, Args)]
pub(crate) struct ResetTime {
    /// Print the list, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    shard: Selection,
    #[command(flatten)]
    write: Write,
}

pub(crate) async fn run(client: &Client, output: Output, command: ResetTime) -> anyhow::Result<()> {
    let client = command.shard.client(client).await?;
    let request = v1::ResetTimeRequest { dry_run: command.dry_run, options: Some(write_options(command.write)) };
    let answer = client.reset_time(request).await?;
    if matches!(output, Output::Json) {
        output::one(output, &answer, |_| String::new());
    } else if !answer.findings.is_empty() {
        output::many(output, &answer.findings, &["KIND", "TENANT", "NAME", "DUE", "REVISION"], |finding| {
            let v1::TimeFinding { kind, tenant, name, due, revision } = finding.clone();
            vec![kind, tenant, name, due.as_ref().map_or_default(time), revision.to_string()]
        });
    }
    eprintln!("{}", summary(&answer));
    Ok(())
}

fn summary(answer: &v1::ResetTimeResponse) -> String {
    let [now, logged] = [&answer.time, &answer.log_time].map(|stamp| stamp.as_ref().map_or_default(time));
    let Some(last_correct) = &answer.last_correct else {
        return format!("the time of the log is not ahead of {now}; nothing was changed");
    };
    let done = if answer.position.is_some() { "was reset" } else { "would be reset" };
    let omitted = match answer.findings_omitted {
        0 => String::new(),
        omitted => format!(", and {omitted} more findings are not listed"),
    };
    format!(
        "the time of the log {done} from {logged} to {now}; it was ahead after revision {}{omitted}\n\
         a reset undoes no finding: add the locks again, and revoke or replace the grants",
        last_correct.revision
    )
}
