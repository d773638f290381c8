//! `portcullis grant`, `portcullis grants` and `portcullis revoke`.

mod import;
mod sheet;

use std::time::Duration;

use clap::Subcommand;
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{Label, Object, RoleId, Subject};
use portcullis_wire::{timestamp, wire_timestamp};

use super::pages::all_pages;
use super::target::{self, Revoked};
use super::{revision, write_options};
use crate::args::{AsOf, Grant, Revoke};

/// The default of `--target-timeout`.
const TARGET_TIMEOUT: Duration = Duration::from_mins(1);

/// `portcullis grants`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List grants.
    List {
        /// Subject to filter by.
        #[arg(long)]
        subject: Option<Subject>,
        /// Role to filter by.
        #[arg(long)]
        role: Option<RoleId>,
        /// Scope to filter by.
        #[arg(long)]
        scope: Option<Object>,
        /// Session to filter by.
        #[arg(long)]
        session: Option<Label>,
        /// Tag to filter by.
        #[arg(long)]
        tag: Option<Label>,
        /// Only grants that have not ended.
        #[arg(long)]
        active: bool,
        /// Only live grants that did not come from an access request. Unlike `report standing`, it includes those with an expiry.
        #[arg(long)]
        standing: bool,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Show a grant, even if it has ended.
    Get {
        /// Grant id.
        id: String,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Create the grants in a CSV file that do not exist yet. The whole file is checked first, and it is safe to repeat.
    Import(import::Import),
}

/// Lists, shows or imports grants.
pub(crate) async fn run(client: &Client, global: &Global, command: Command) -> anyhow::Result<()> {
    let output = global.output;
    let tenant = String::new();
    match command {
        Command::List { subject, role, scope, session, tag, active, standing, as_of } => {
            let request = v1::ListGrantsRequest {
                tenant,
                filter: Some(labelled(filter(subject.as_ref(), role.as_ref(), scope.as_ref()), session, tag)),
                active_only: active,
                standing_only: standing,
                consistency: super::as_of(client, &as_of).await?,
                ..v1::ListGrantsRequest::default()
            };
            let grants = all_pages!(client.list_grants(request).grants)?;
            if standing {
                report(output, &grants);
                return Ok(());
            }
            output::many(output, &grants, &["id", "subject", "role", "scope", "state", "end"], |grant| {
                let end = grant.end.as_ref().map_or("-".to_owned(), time);
                let state = state(grant);
                vec![
                    grant.id.clone(),
                    grant.subject.clone(),
                    grant.role.clone(),
                    grant.scope.clone(),
                    state.to_owned(),
                    end,
                ]
            });
        }
        Command::Import(command) => import::run(client, global, command).await?,
        Command::Get { id, as_of } => get(client, output, id, &as_of).await?,
    }
    Ok(())
}

/// Prints a grant, and its state in outside systems.
async fn get(client: &Client, output: Output, id: String, as_of: &AsOf) -> anyhow::Result<()> {
    let consistency = super::as_of(client, as_of).await?;
    let is_current = consistency.is_none();
    let answer = client.get_grant(v1::GetGrantRequest { tenant: String::new(), id, consistency }).await?;
    let grant = answer.grant.unwrap_or_default();
    let mut targets = Vec::new();
    if is_current && output != Output::Json {
        // The grant is worth showing without them.
        match target::of_grant(client, &grant.id).await {
            Ok(found) => targets = found,
            Err(error) => output::warnings(&[format!("cannot tell the grant's state in targets: {error}")]),
        }
    }
    output::one(output, &grant, |grant| {
        let until = grant.end.as_ref().map_or(String::new(), |end| format!(" until {}", time(end)));
        let state = state(grant);
        let v1::Grant { id, subject, role, scope, .. } = grant;
        let others = grant.confirmations.iter().filter(|one| targets.is_empty() || !one.webhook.starts_with("target:"));
        let lines = targets.iter().map(|status| format!("\n{}", target::describe(status)));
        let confirmations: String = others.map(confirmation).chain(lines).collect();
        format!("{id}: {subject} is {role} on {scope}{until}, {state}{confirmations}")
    });
    Ok(())
}

/// Prints standing grants, with when and by whom each was granted.
pub(super) fn report(output: Output, grants: &[v1::Grant]) {
    let columns = ["id", "role", "subject", "scope", "since", "by", "end", "state"];
    output::many(output, grants, &columns, |grant| {
        let at = |given: Option<&portcullis_wire::Timestamp>| given.map_or("-".to_owned(), time);
        let by = grant.granted_by.as_ref().map_or_default(|actor| actor.caller.clone());
        vec![
            grant.id.clone(),
            grant.role.clone(),
            grant.subject.clone(),
            grant.scope.clone(),
            at(grant.granted_at.as_ref()),
            by,
            at(grant.end.as_ref()),
            state(grant).to_owned(),
        ]
    });
}

/// Grants a role, and prints the grant's id.
pub(crate) async fn create(client: &Client, output: Output, grant: Grant) -> anyhow::Result<()> {
    use v1::create_grant_request::Until;
    let until = match (grant.duration, grant.until) {
        (Some(duration), _) => Some(Until::Duration(wire_duration(duration)?)),
        (None, Some(end)) => Some(Until::End(wire_timestamp(end))),
        (None, None) => None,
    };
    let request = v1::CreateGrantRequest {
        tenant: String::new(),
        id: grant.id.unwrap_or_default(),
        subject: grant.subject.to_string(),
        role: grant.role.to_string(),
        scope: grant.scope.to_string(),
        start: grant.from.map(wire_timestamp),
        until,
        session: grant.session.map_or_default(|session| session.to_string()),
        tags: grant.tags.iter().map(ToString::to_string).collect(),
        options: Some(write_options(grant.write)),
    };
    let answer = client.create_grant(request).await?;
    let grant = answer.grant.unwrap_or_default();
    output::one(output, &grant, |grant| grant.id.clone());
    match &grant.end {
        Some(end) => eprintln!("the grant ends at {}", time(end)),
        None => eprintln!("the grant ends only when it is revoked"),
    }
    report_usable(answer.usable_for);
    output::warnings(&answer.warnings);
    Ok(())
}

/// Reports the usable window of a grant on standard error, if it is short enough for the margins to matter.
pub(super) fn report_usable(usable_for: Option<portcullis_wire::Duration>) {
    const SHORT_S: i64 = 10;
    match usable_for {
        Some(portcullis_wire::Duration { seconds: 0, nanos: 0 }) => eprintln!(
            "warning: no check will allow this grant, because the margins for clock error leave no usable time: use a longer \
             duration, or lower `max-clock-error-ms`"
        ),
        Some(usable) if usable.seconds < SHORT_S => {
            eprintln!("it is usable for about {}", super::duration_text(&usable));
        }
        Some(_) | None => {}
    }
}

/// Revokes grants, and prints how many ended and at which revision.
pub(crate) async fn revoke(client: &Client, output: Output, revoke: Revoke) -> anyhow::Result<()> {
    const COPIES_TIMEOUT: Duration = Duration::from_secs(3);
    let options = Some(write_options(revoke.write));
    let tenant = String::new();
    let summary = |count: u64, position: Option<&v1::Position>| {
        let ended = if count == 1 { "1 grant" } else { &format!("{count} grants") };
        format!("{ended} ended at revision {}", revision(position))
    };
    let revoked = if revoke.ids.is_empty() {
        let filter = filter(revoke.subject.as_ref(), revoke.role.as_ref(), revoke.scope.as_ref());
        let filter = labelled(filter, revoke.session, revoke.tag);
        let request = v1::RevokeGrantsByFilterRequest { tenant, filter: Some(filter.clone()), options };
        let answer = client.revoke_grants_by_filter(request).await?;
        output::one(output, &answer, |answer| {
            summary(answer.ids.len() as u64 + answer.ids_omitted, answer.position.as_ref())
        });
        if answer.ids.is_empty() {
            let scope = if revoke.scope.is_some() { "; `--scope` does not match the objects within it" } else { "" };
            eprintln!(
                "warning: no live grant matches the filter: check its spelling against `grants list --active`{scope}"
            );
        }
        Revoked::Filter(filter)
    } else {
        let answer = client.revoke_grants(v1::RevokeGrantsRequest { tenant, ids: revoke.ids.clone(), options }).await?;
        output::one(output, &answer, |answer| summary(answer.ids.len() as u64, answer.position.as_ref()));
        for id in revoke.ids.iter().filter(|id| !answer.ids.contains(id)) {
            // The revocation has succeeded, so a read that is refused or slow must not fail it.
            let question = format!("`undo` restored `{id}` under another id");
            let copies = match tokio::time::timeout(COPIES_TIMEOUT, super::undo::live_copies(client, id)).await {
                Ok(Ok(copies)) => copies,
                Ok(Err(error)) => super::warnings::or_unknown(error.downcast().map_or(Ok(Vec::new()), Err), &question),
                Err(_) => {
                    eprintln!("warning: cannot tell in time whether {question}");
                    break;
                }
            };
            for copy in copies {
                eprintln!("warning: `undo` restored `{id}` as `{copy}`, which still gives access: revoke that too");
            }
        }
        Revoked::Ids(revoke.ids.into_iter().collect())
    };
    if revoke.wait_targets {
        target::wait_for_removal(client, &revoked, revoke.target_timeout.unwrap_or(TARGET_TIMEOUT)).await?;
    }
    Ok(())
}

pub(super) fn filter(subject: Option<&Subject>, role: Option<&RoleId>, scope: Option<&Object>) -> v1::GrantFilter {
    v1::GrantFilter {
        subject: subject.map_or_default(ToString::to_string),
        role: role.map_or_default(ToString::to_string),
        scope: scope.map_or_default(ToString::to_string),
        ..v1::GrantFilter::default()
    }
}

fn labelled(filter: v1::GrantFilter, session: Option<Label>, tag: Option<Label>) -> v1::GrantFilter {
    let text = |label: Option<Label>| label.map_or_default(|label| label.to_string());
    v1::GrantFilter { session: text(session), tag: text(tag), ..filter }
}

pub(super) fn wire_duration(duration: Duration) -> anyhow::Result<portcullis_wire::Duration> {
    Ok(portcullis_wire::Duration {
        seconds: i64::try_from(duration.as_secs())?,
        nanos: i32::try_from(duration.subsec_nanos())?,
    })
}

pub(super) fn time(time: &portcullis_wire::Timestamp) -> String {
    match timestamp("time", time) {
        Ok(time) => time.to_string(),
        Err(_) => format!("{} s {} ns", time.seconds, time.nanos),
    }
}

pub(super) fn state(grant: &v1::Grant) -> &'static str {
    use v1::grant::State;
    match grant.state() {
        State::Unspecified => "UNKNOWN",
        State::Scheduled => "SCHEDULED",
        State::Active => "ACTIVE",
        State::Ended => "ENDED",
        State::Revoked => "REVOKED",
        State::Relinquished => "RELINQUISHED",
        State::Lapsed => "LAPSED",
        State::Consumed => "CONSUMED",
        State::Suspended => "SUSPENDED",
        State::Dormant => "DORMANT",
    }
}

/// Formats whether an external system has confirmed the grant.
fn confirmation(confirmation: &v1::grant::Confirmation) -> String {
    use v1::grant::confirmation::State;
    let v1::grant::Confirmation { webhook, error, .. } = confirmation;
    match confirmation.state() {
        State::Unspecified | State::Unknown => format!("\n{webhook}: UNKNOWN"),
        State::Pending => format!("\n{webhook}: PENDING, not usable there yet"),
        State::Confirmed => format!("\n{webhook}: CONFIRMED"),
        State::Failed => format!("\n{webhook}: FAILED, not usable there: {error}"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn any_server_timestamp_can_be_printed() {
        let printed = |seconds, nanos| super::time(&portcullis_wire::Timestamp { seconds, nanos });
        assert_eq!(printed(1, 500_000_000), "1970-01-01T00:00:01.5Z");
        assert_eq!(printed(i64::MAX, 7), "9223372036854775807 s 7 ns");
    }
}
