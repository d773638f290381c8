//! `portcullis report`: prints the governance reports that the server computes.

use std::time::Duration;

use clap::{Args, Subcommand};
use futures::TryStreamExt;
use portcullis_cli::values::duration;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Error, Messages, v1};
use portcullis_model::{Object, Subject};
use v1::report_access_request::About;

use super::grants::{self, state, time};
use super::lookup::with_missing;
use super::who::{name, one_line, path};
use crate::args::AsOf;

/// `portcullis report`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List permanent standing access: grants that have no expiry and did not come from an access request.
    Standing {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List active and scheduled grants that came from access requests.
    Elevated {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List roles that no subject holds or may request, and entitlements without requests; in the `system` tenant, list
    /// unused API keys.
    Unused {
        /// Minimum time without use.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "90d")]
        period: Duration,
    },
    /// List orphaned records, such as grants to empty groups and entitlements without enough approvers.
    Orphans {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List all permissions of a subject, or all subjects with access to a resource.
    Access(Access),
}

/// `portcullis report access`.
#[derive(Args, Debug)]
pub(crate) struct Access {
    /// Subject to report on.
    #[arg(long, required_unless_present = "resource", conflicts_with = "resource")]
    subject: Option<Subject>,
    /// Resource to report on.
    #[arg(long)]
    resource: Option<Object>,
    /// Also list the subject's access that a lock or a deactivation holds back, with the state and the path of each permission.
    #[arg(long, conflicts_with_all = ["resource", "at"])]
    held_back: bool,
    #[command(flatten)]
    as_of: AsOf,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Standing { as_of } => grants::report(output, &live_grants(client, &as_of, false).await?),
        Command::Elevated { as_of } => elevated(output, &live_grants(client, &as_of, true).await?),
        Command::Unused { period } => {
            let parts =
                client.report_unused(v1::ReportUnusedRequest { tenant, period: Some(period.try_into()?) }).await?;
            let row = |one: v1::ReportFinding| {
                vec![one.kind, one.id, one.last_used_at.as_ref().map_or_else(|| "-".to_owned(), time), one.problem]
            };
            output::rows(output, &["kind", "id", "last", "unused"], &findings(parts, row).await?);
        }
        Command::Orphans { as_of } => {
            let parts = client
                .report_orphans(v1::ReportOrphansRequest { tenant, consistency: super::as_of(client, &as_of).await? })
                .await?;
            let rows = findings(parts, |one| vec![one.kind, one.id, one.problem]).await?;
            output::rows(output, &["kind", "id", "problem"], &rows);
        }
        Command::Access(Access { subject: Some(subject), held_back: true, .. }) => {
            held(client, output, &subject).await?;
        }
        Command::Access(flags) => access(client, output, flags).await?,
    }
    Ok(())
}

/// Lists the grants that came from requests, or the permanent ones that did not, at one revision.
async fn live_grants(client: &Client, as_of: &AsOf, requested_only: bool) -> anyhow::Result<Vec<v1::Grant>> {
    let mut request = v1::ListGrantsRequest {
        consistency: super::as_of(client, as_of).await?,
        requested_only,
        standing_only: !requested_only,
        permanent_only: !requested_only,
        ..Default::default()
    };
    let mut grants = Vec::new();
    loop {
        let page = client.list_grants(request.clone()).await?;
        grants.extend(page.grants);
        if page.next_page_token.is_empty() {
            return Ok(grants);
        }
        request.page_token = page.next_page_token;
        let mode = page.position.map(|position| v1::consistency::Mode::AtExact(position.token));
        request.consistency.get_or_insert(v1::Consistency { mode });
    }
}

async fn findings(
    parts: Messages<v1::ReportFindingsResponse>,
    row: impl Fn(v1::ReportFinding) -> Vec<String>,
) -> Result<Vec<Vec<String>>, Error> {
    Ok(parts.map_ok(|part| part.findings).try_concat().await?.into_iter().map(row).collect())
}

async fn access(
    client: &Client,
    output: Output,
    Access { subject, resource, as_of, .. }: Access,
) -> anyhow::Result<()> {
    let columns: &[&str] =
        if subject.is_some() { &["resource", "permission"] } else { &["subject", "permission", "by"] };
    let about = subject.map(|subject| About::Subject(subject.to_string()));
    let about = about.or(resource.map(|resource| About::Resource(resource.to_string())));
    let request = v1::ReportAccessRequest {
        tenant: String::new(),
        consistency: super::as_of(client, &as_of).await?,
        about,
        include_held_back: false,
    };
    let mut parts = client.report_access(request).await?;
    let mut rows = Vec::new();
    while let Some(v1::ReportAccessResponse { permission, resources, subjects, .. }) = parts.try_next().await? {
        rows.extend(resources.iter().map(|one| vec![with_missing(&one.resource, &one.missing), permission.clone()]));
        rows.extend(subjects.iter().map(|one| vec![name(one), permission.clone(), path(one)]));
    }
    rows.sort();
    output::rows(output, columns, &rows);
    Ok(())
}

async fn held(client: &Client, output: Output, subject: &Subject) -> anyhow::Result<()> {
    let about = Some(About::Subject(subject.to_string()));
    let request = v1::ReportAccessRequest { about, include_held_back: true, ..Default::default() };
    let mut found = client.report_access(request).await?.map_ok(|part| part.held).try_concat().await?;
    found.sort_by(|one, other| one.resource.cmp(&other.resource));
    output::many(output, &found, &["resource", "permission", "state", "locks on", "by"], |one| {
        let state = match (one.held_back, one.missing.is_empty()) {
            (true, _) => "HELD BACK".to_owned(),
            (false, true) => "ALLOWED".to_owned(),
            (false, false) if portcullis_model::failure_reason(&one.missing).is_some() => {
                with_missing("UNKNOWN", &one.missing)
            }
            (false, false) => with_missing("CONDITIONAL", &one.missing),
        };
        let locks = if one.lock_targets.is_empty() { "-".to_owned() } else { one.lock_targets.join(" ") };
        vec![one.resource.clone(), one.permission.clone(), state, locks, one_line(&one.steps, one.truncated)]
    });
    Ok(())
}

fn elevated(output: Output, grants: &[v1::Grant]) {
    let columns = ["id", "role", "subject", "scope", "entitlement", "since", "end", "state", "reason"];
    output::many(output, grants, &columns, |grant| {
        let at = |timestamp: Option<&portcullis_wire::Timestamp>| timestamp.map_or("-".to_owned(), time);
        vec![
            grant.id.clone(),
            grant.role.clone(),
            grant.subject.clone(),
            grant.scope.clone(),
            grant.entitlement.clone(),
            at(grant.granted_at.as_ref()),
            at(grant.end.as_ref()),
            state(grant).to_owned(),
            grant.reason.clone(),
        ]
    });
}
