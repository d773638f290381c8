//! `portcullis who`.

use clap::Args;
use futures::TryStreamExt;
use portcullis_cli::{Output, output, values};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, PermissionName};
use portcullis_service::spreadsheet::{actor_text, decisions, is_emergency};

use super::grants::time;
use super::lookup::subject;
use crate::args::AsOf;

/// `portcullis who`.
#[derive(Args, Debug)]
pub(crate) struct Who {
    /// Permission and resource, such as `view document:plan`.
    #[arg(long, required = true, num_args = 2, value_names = ["PERMISSION", "RESOURCE"])]
    could: Vec<String>,
    /// Time range to search. Each bound is a revision, a consistency token, or a time such as `2026-12-01T09:00:00Z`;
    /// the second may be `now`.
    #[arg(long, num_args = 2, value_names = ["FIRST", "LAST"], conflicts_with = "at")]
    between: Vec<String>,
    #[command(flatten)]
    as_of: AsOf,
    /// Subject type to filter by: `user`, or `group#member` for usersets. By default, objects of every type.
    #[arg(long = "type", value_name = "TYPE")]
    subject_type: Option<String>,
    /// Caveat context, such as `{"ip": "10.0.0.1"}`, or `@FILE`.
    #[arg(long, value_name = "JSON", value_parser = values::json)]
    context: Option<String>,
    /// Also show the requests behind the grants on each path, and their approvers.
    #[arg(long)]
    approvers: bool,
}

/// Looks up the subjects that had the permission, and prints each with its interval and path.
pub(crate) async fn run(client: &Client, output: Output, who: Who) -> anyhow::Result<()> {
    let [permission, resource] = &who.could[..] else { unreachable!("INVARIANT: clap takes two values") };
    let permission: PermissionName = permission.parse()?;
    let resource: Object = resource.parse()?;
    let (first, last) = match &who.between[..] {
        [first, _] if first.eq_ignore_ascii_case("now") => {
            anyhow::bail!("--between: only the second bound can be `now`")
        }
        [first, last] => (history_point(client, first).await?, history_point(client, last).await?),
        _ => (None, super::as_of(client, &who.as_of).await?),
    };
    if let [first, last] = &who.between[..]
        && first.parse::<u64>().is_err()
        && let (Ok(first), Ok(last)) = (values::time(first), values::time(last))
        && first == last
    {
        output::warnings(&[format!(
            "the period is only the instant {first}: to cover a day, end it with the next date"
        )]);
    }
    let is_span = first.is_some();
    let request = v1::LookupPastSubjectsRequest {
        tenant: String::new(),
        permission: permission.to_string(),
        resource: resource.to_string(),
        subject_type: who.subject_type.unwrap_or_default(),
        context: who.context.unwrap_or_default(),
        first,
        last,
        include_grants: who.approvers,
    };
    let mut header = if is_span { vec!["subject", "from", "until", "by"] } else { vec!["subject", "by"] };
    let row = |one: &v1::PastSubject| {
        let at = |history_point: Option<&v1::Moment>| {
            history_point.and_then(|history_point| history_point.time.as_ref()).map_or_else(|| "-".to_owned(), time)
        };
        if is_span {
            vec![name(one), at(one.since.as_ref()), at(one.until.as_ref()), path(one)]
        } else {
            vec![name(one), path(one)]
        }
    };
    if who.approvers {
        header.extend(["requests", "approvers"]);
        let found = client.lookup_past_subjects(request).await?.map_ok(|part| part.access).try_concat().await?;
        output::many(output, &found, &header, |one| {
            [row(&one.interval.clone().unwrap_or_default()), approvals(one)].concat()
        });
    } else {
        output::many(output, &subjects(client, request).await?, &header, row);
    }
    Ok(())
}

/// Returns the cells for the requests behind a path, and for their approvers.
fn approvals(access: &v1::PastAccess) -> Vec<String> {
    let requests = || access.grants.iter().flat_map(|source| &source.requests);
    let approvers = requests()
        .flat_map(|request| decisions(request, v1::Verdict::Approve))
        .map(|review| actor_text(review.by.as_ref()));
    let id = |request: &v1::AccessRequest| request.id.clone() + if is_emergency(request) { " (emergency)" } else { "" };
    let cell = |items: Vec<String>| if items.is_empty() { "-".to_owned() } else { items.join("; ") };
    vec![cell(requests().map(id).collect()), cell(approvers.collect())]
}

async fn history_point(client: &Client, given: &str) -> anyhow::Result<Option<v1::Consistency>> {
    super::as_of(client, &AsOf { at: Some(given.to_owned()) }).await
}

/// Returns all results, sorted by subject and then by time.
async fn subjects(client: &Client, request: v1::LookupPastSubjectsRequest) -> anyhow::Result<Vec<v1::PastSubject>> {
    let mut messages = client.lookup_past_subjects(request).await?;
    let mut found = Vec::new();
    while let Some(message) = messages.try_next().await? {
        found.extend(message.subjects);
    }
    // A subject's intervals do not overlap and arrive ordered by their ends, so a stable sort keeps them in order.
    found.sort_by(|one, other| subject_of(one).cmp(subject_of(other)));
    Ok(found)
}

fn subject_of(one: &v1::PastSubject) -> &str {
    one.subject.as_ref().map_or("", |found| &found.subject)
}

/// Formats the subject, with its missing caveat parameters and wildcard exclusions.
pub(super) fn name(one: &v1::PastSubject) -> String {
    one.subject.as_ref().map_or_default(subject)
}

/// Formats the path on one line.
pub(super) fn path(one: &v1::PastSubject) -> String {
    one_line(&one.steps, one.truncated)
}

pub(super) fn one_line(steps: &[String], is_truncated: bool) -> String {
    steps.iter().map(|step| step.trim()).chain(is_truncated.then_some("…")).collect::<Vec<_>>().join("; ")
}
