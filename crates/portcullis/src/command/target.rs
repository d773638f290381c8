//! `portcullis target`, and the state of grants in targets.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::v1::grant_target::State;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_model::Label;

use super::pages::all_pages;
use super::write_options;
use crate::args::Write;

/// The pause between looks at the targets. It grows by a tenth of the time waited, up to the maximum.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);
/// The number of grants that an error lists.
const LISTED_MAX: usize = 10;
/// The number of grants that a look at a target reads first.
const PROBE_GRANTS: u32 = 20;

/// `portcullis target`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the targets that brokers have reported, with their failures.
    List,
    /// List the grants that may be present in a target.
    Grants {
        /// Target id.
        id: Label,
    },
    /// Delete the record of a target that no broker serves any more. Changes nothing in the outside system.
    Delete {
        /// Target id.
        id: Label,
        /// Delete it although grants may be left in the outside system.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        write: Write,
    },
}

/// The grants that a revocation named.
pub(super) enum Revoked {
    Ids(BTreeSet<String>),
    Filter(v1::GrantFilter),
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::List => {
            let mut rows = Vec::new();
            for target in client.list_targets(v1::ListTargetsRequest::default()).await?.targets {
                let grants = grants(client, &target.id, |_| true).await?;
                let count = |state| grants.iter().filter(|grant| state_of(grant) == state).count().to_string();
                let selectors: Vec<_> =
                    target.selectors.iter().map(|one| format!("{} on {}", one.role, one.scope)).collect();
                let [usable, failed, unremoved] = [State::Usable, State::Failed, State::NotYetRemoved].map(count);
                rows.push(vec![target.id, selectors.join(", "), usable, failed, unremoved, target.error]);
            }
            output::rows(output, &["id", "mirrors", "usable", "failed", "not yet removed", "error"], &rows);
        }
        Command::Grants { id } => {
            let grants = grants(client, id.as_str(), |_| true).await?;
            output::many(output, &grants, &["id", "subject", "role", "scope", "state"], |row| {
                let v1::Grant { id, subject, role, scope, .. } = row.grant.clone().unwrap_or_default();
                vec![id, subject, role, scope, row.status.as_ref().map_or_default(state_text)]
            });
        }
        Command::Delete { id, force, write } => {
            let left = grants(client, id.as_str(), |_| true).await?.len();
            ensure!(
                left == 0 || force,
                "{left} grants may still be in `{id}`: run its broker with `rules = []` to remove them, or give `--force`"
            );
            let options = Some(write_options(write));
            let request = v1::DeleteTargetRequest { tenant: String::new(), id: id.to_string(), options };
            output::one(output, &client.delete_target(request).await?, |_| format!("target {id} deleted"));
        }
    }
    Ok(())
}

/// Waits until no target has any of the revoked grants, including those that an earlier attempt revoked.
pub(super) async fn wait_for_removal(client: &Client, revoked: &Revoked, timeout: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() >= timeout;
        let left = match unremoved(client, revoked, is_last).await {
            Ok(None) => {
                eprintln!("warning: the tenant has no targets, so there was nothing to wait for: see `target list`");
                return Ok(());
            }
            Ok(Some(left)) if left.is_empty() => {
                eprintln!("removed from every target");
                return Ok(());
            }
            Ok(Some(left)) => left,
            Err(error) if error.kind() == Kind::Unavailable => vec![error.to_string()],
            Err(error) => bail!("the grants are revoked, but their targets cannot be read: {error}"),
        };
        if is_last {
            let more =
                if left.len() > LISTED_MAX { format!("\nand {} more", left.len() - LISTED_MAX) } else { String::new() };
            bail!(
                "the grants are revoked, but their removal was not confirmed within {}: check the broker and `target list`, and \
                 repeat the command\n{}{more}",
                humantime::format_duration(timeout),
                left[..left.len().min(LISTED_MAX)].join("\n")
            );
        }
        tokio::time::sleep((POLL_MIN + began.elapsed() / 10).min(POLL_MAX)).await;
    }
}

/// Describes the revoked grants that a target may still have, or without `all` at least one; `None` if there are no targets.
async fn unremoved(client: &Client, revoked: &Revoked, all: bool) -> Result<Option<Vec<String>>, Error> {
    let targets = client.list_targets(v1::ListTargetsRequest::default()).await?.targets;
    let is_left = |row: &v1::TargetGrant| {
        state_of(row) == State::NotYetRemoved && row.grant.as_ref().is_some_and(|grant| revoked.includes(grant))
    };
    let mut left = Vec::new();
    for target in &targets {
        // Listing thousands of grants at each look would slow down their removal.
        let probe = v1::ListTargetGrantsRequest { id: target.id.clone(), page_size: PROBE_GRANTS, ..<_>::default() };
        let first = client.list_target_grants(probe).await?;
        let mut rows: Vec<_> = first.grants.into_iter().filter(is_left).collect();
        if (all || rows.is_empty()) && !first.next_page_token.is_empty() {
            rows = grants(client, &target.id, is_left).await?;
        }
        for row in rows {
            left.push(format!("{} in {}", row.grant.unwrap_or_default().id, describe(&row.status.unwrap_or_default())));
        }
    }
    Ok((!targets.is_empty()).then_some(left))
}

impl Revoked {
    fn includes(&self, grant: &v1::Grant) -> bool {
        match self {
            Self::Ids(ids) => ids.contains(&grant.id),
            Self::Filter(v1::GrantFilter { subject, role, scope, session, tag }) => {
                let pairs =
                    [(subject, &grant.subject), (role, &grant.role), (scope, &grant.scope), (session, &grant.session)];
                pairs.iter().all(|(expected, found)| expected.is_empty() || expected == found)
                    && (tag.is_empty() || grant.tags.contains(tag))
            }
        }
    }
}

async fn grants(
    client: &Client,
    target: &str,
    is_selected: impl Fn(&v1::TargetGrant) -> bool,
) -> Result<Vec<v1::TargetGrant>, Error> {
    let mut request = v1::ListTargetGrantsRequest { id: target.to_owned(), ..v1::ListTargetGrantsRequest::default() };
    let mut found = Vec::new();
    loop {
        let page = client.list_target_grants(request.clone()).await?;
        found.extend(page.grants.into_iter().filter(&is_selected));
        if page.next_page_token.is_empty() {
            return Ok(found);
        }
        request.page_token = page.next_page_token;
    }
}

/// Returns the state of a grant in each target that mirrors it.
pub(super) async fn of_grant(client: &Client, grant: &str) -> Result<Vec<v1::GrantTarget>, Error> {
    let request = v1::ListTargetGrantsRequest { grant_id: grant.to_owned(), ..Default::default() };
    Ok(all_pages!(client.list_target_grants(request).grants)?.into_iter().filter_map(|one| one.status).collect())
}

/// Formats a target's name and the state of a grant in it.
pub(super) fn describe(status: &v1::GrantTarget) -> String {
    format!("target {}: {}", status.target, state_text(status))
}

fn state_text(status: &v1::GrantTarget) -> String {
    let state = match status.state() {
        State::Unspecified => "unknown",
        State::NotYetUsable => "not yet usable",
        State::Usable => "usable",
        State::Failed => "failed",
        State::NotYetRemoved => "not yet removed",
        State::Removed => "removed",
    };
    if status.error.is_empty() { state.to_owned() } else { format!("{state} ({})", output::inline(&status.error)) }
}

fn state_of(grant: &v1::TargetGrant) -> State {
    grant.status.as_ref().map_or(State::Unspecified, v1::GrantTarget::state)
}
