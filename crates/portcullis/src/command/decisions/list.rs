//! `portcullis audit decisions list`.

use std::process::ExitCode;

use clap::Args;
use futures::TryStreamExt;
use portcullis_cli::{Output, output, values};
use portcullis_client::{Client, v1};
use portcullis_model::{AccessReviewId, GrantId, Object, RequestId, Subject, Timestamp};
use portcullis_service::spreadsheet::{DECISION_HEADER, ONE_OF_SEVERAL, decision_cells, gap_text, recording_text};
use portcullis_wire::wire_timestamp;

use crate::command::shard::Selection;

/// The number of rows after which another table begins, because a table is aligned in memory.
const TABLE_ROWS: usize = 10_000;
/// The number of columns that fit into a table.
const TABLE_COLUMNS: usize = 9;

#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Access request whose grant the decisions rest on.
    #[arg(long, value_name = "ID", conflicts_with = "grant")]
    request: Option<RequestId>,
    /// Grant that the decisions rest on.
    #[arg(long, value_name = "ID")]
    grant: Option<GrantId>,
    /// Access review that covers the grant. Its reviewers need it to ask about that grant.
    #[arg(long, value_name = "ID", requires = "grant")]
    access_review: Option<AccessReviewId>,
    /// Subject that was checked.
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<Subject>,
    /// Resource that was checked.
    #[arg(long, value_name = "OBJECT")]
    resource: Option<Object>,
    /// Earliest time, such as `2026-12-01`, or `7d` for seven days ago.
    #[arg(long, value_name = "TIME", value_parser = past)]
    since: Option<Timestamp>,
    /// Time to stop before.
    #[arg(long, value_name = "TIME", value_parser = past)]
    until: Option<Timestamp>,
    /// Also list explanations and checks about the past, which are not the subject's use of its access.
    #[arg(long)]
    include_explanations: bool,
    #[command(flatten)]
    shard: Selection,
}

pub(in crate::command) async fn run(client: &Client, output: Output, flags: Flags) -> anyhow::Result<ExitCode> {
    let is_of_grant = flags.request.is_some() || flags.grant.is_some();
    let request = v1::ListDecisionsRequest {
        tenant: String::new(),
        since: flags.since.map(wire_timestamp),
        until: flags.until.map(wire_timestamp),
        subject: text(flags.subject),
        resource: text(flags.resource),
        grant: text(flags.grant),
        request: text(flags.request),
        access_review: text(flags.access_review),
        include_explanations: flags.include_explanations,
    };
    if let Some(since) = flags.since.filter(|_| flags.until.is_none()) {
        crate::command::audit::warn_of_empty_period(since, None);
    }
    let mut messages = flags.shard.client(client).await?.list_decisions(request).await?;
    if output == Output::Csv {
        output::csv_row(&DECISION_HEADER);
    }
    let mut unprinted = Vec::new();
    let mut gaps = Vec::new();
    let mut rules = Vec::new();
    let ended = loop {
        let message = match messages.try_next().await {
            Ok(Some(message)) => message,
            ended => break ended,
        };
        if output != Output::Table || unprinted.len() >= TABLE_ROWS {
            print(output, &std::mem::take(&mut unprinted));
        }
        unprinted.extend(message.decisions);
        gaps.extend(message.gaps);
        rules.extend(message.rules);
    };
    print(output, &unprinted);
    for line in recording_text(&rules).into_iter().chain(is_of_grant.then(|| ONE_OF_SEVERAL.to_owned())) {
        eprintln!("note: {}", output::inline(&line));
    }
    output::warnings(&gaps.iter().map(|gap| format!("gap: {}", gap_text(gap))).collect::<Vec<_>>());
    ended?;
    Ok(if gaps.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(output::FAILED) })
}

fn print(output: Output, decisions: &[v1::LoggedDecision]) {
    if output == Output::Csv {
        for decision in decisions {
            output::csv_row(&decision_cells(decision).each_ref().map(String::as_str));
        }
    } else {
        output::many(output, decisions, &DECISION_HEADER[..TABLE_COLUMNS], |it| {
            decision_cells(it)[..TABLE_COLUMNS].to_vec()
        });
    }
}

/// Parses a time. A log has only the past, so a duration needs no direction.
fn past(text: &str) -> anyhow::Result<Timestamp> {
    if values::duration(text).is_ok() { values::time(&format!("{text} ago")) } else { values::time(text) }
}

fn text(value: Option<impl ToString>) -> String {
    value.map_or_default(|value| value.to_string())
}
