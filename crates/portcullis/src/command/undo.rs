//! `portcullis undo`: reverses one change to a tenant's relationships or grants with new writes.
//!
//! Revocations come first, then the relationships in the order of an [`UpdatePlan`], and new grants last. So no revision allows what
//! neither end state allows. A run keeps no state: the next one finds its writes in the audit log.

mod history;
mod locks;
mod record;
mod step;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_machine::Command;
use portcullis_machine::command::{CreateGrant, End, RevokeGrants, Update, WriteRelationships};
use portcullis_wire::timestamp;
use serde_json::json;

use super::configuration::{Comparison, Preview, access_lines};
use super::pages::all_pages;
use super::tenant_copy::check_grant_quotas;
use super::update_plan::UpdatePlan;
use crate::args::Annotations;
use history::{History, Item, Status};
use step::Step;

const UNCHANGED: &str = "nothing was written";

/// `portcullis undo`.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Flags {
    /// Revision of the change: the number after `revision` in `audit tail`.
    revision: u64,
    /// Print the changes, and who would gain or lose access, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation at a terminal.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Continue even if a ban or another restriction cannot be restored, which may give too much access.
    #[arg(long)]
    allow_partial: bool,
    /// Exit with 1 if a relationship or a grant that the mistake added stays in place.
    #[arg(long)]
    require_complete: bool,
    #[command(flatten)]
    annotations: Annotations,
}

pub(super) async fn run(client: &Client, global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    let Flags { revision, dry_run, yes, allow_partial, require_complete, annotations } = flags;
    let mut options = v1::WriteOptions::from(annotations);
    ensure!(
        options.metadata.is_empty() || options.metadata.trim_start().starts_with('{'),
        "--metadata `{}` is not a JSON object: give one such as {{\"ticket\": 7}}",
        options.metadata
    );
    let separator = if options.reason.is_empty() { "" } else { ": " };
    options.reason = format!("undo of revision {revision}{separator}{}", options.reason);

    let mut history =
        History::read(client, global, revision).await.with_context(|| format!("cannot undo revision {revision}"))?;
    let access = rehearse(client, global, &mut history).await.context(UNCHANGED)?;
    let planned: Vec<usize> = (0..history.items.len()).filter(|at| history.items[*at].is_planned()).collect();
    print_plan(global.output, &history, &access, dry_run);
    let is_incomplete = history.warn_of_additions();
    if !allow_partial {
        history.check_left_out(client, &access).await.context(UNCHANGED)?;
    }
    if !(dry_run || yes || planned.is_empty()) {
        confirm()?;
    }
    let left_out = history.left_out().len();
    let rest = format!("{} already undone, {left_out} left out", history.items.len() - planned.len() - left_out);
    let plan = UpdatePlan::new(client, updates(&history.items), options.clone()).await.context(UNCHANGED)?;
    let new_grants = planned.iter().filter(|at| matches!(history.items[**at].step, Step::Grant { .. })).count();
    let summary = if dry_run {
        plan.check_quotas(global).await?;
        check_grant_quotas(client, global, new_grants as u64).await?;
        format!("{} to undo, {rest}; {UNCHANGED}", planned.len())
    } else {
        write(client, global, &mut history, &planned, plan, &options).await?;
        format!("{} undone, {rest}", planned.len())
    };
    if new_grants > 0 {
        eprintln!("note: a restored grant has a new id, and revoking the old id does not end it");
    }
    match global.output {
        Output::Table => output::line(summary),
        Output::Json | Output::Csv => eprintln!("{summary}"),
    }
    let differs = (dry_run && !planned.is_empty()) || (require_complete && is_incomplete);
    Ok(if differs { ExitCode::from(output::DIFFERS) } else { ExitCode::SUCCESS })
}

/// Returns the ids of the live grants that undos have made from an ended one.
pub(super) async fn live_copies(client: &Client, id: &str) -> anyhow::Result<Vec<String>> {
    let ended = client.get_grant(v1::GetGrantRequest { id: id.to_owned(), ..Default::default() }).await?;
    let v1::Grant { subject, role, scope, .. } = ended.grant.unwrap_or_default();
    let filter = Some(v1::GrantFilter { subject, role, scope, ..Default::default() });
    let request = v1::ListGrantsRequest { filter, active_only: true, ..Default::default() };
    let live: Vec<v1::Grant> = all_pages!(client.list_grants(request).grants)?;
    Ok(live.into_iter().map(|grant| grant.id).filter(|live| step::is_copy(live, id)).collect())
}

/// Makes the writes on a copy of the tenant. A refused grant is left out. A refused relationship stops the undo, because it may be
/// a ban that the others need.
async fn rehearse(client: &Client, global: &Global, history: &mut History) -> anyhow::Result<Comparison> {
    if !history.items.iter().any(Item::is_planned) {
        return Ok(Comparison::default());
    }
    let mut preview = Preview::read(client, global).await?;
    match preview.whole_copy() {
        Some((state, tenant)) => locks::compare(history, state, tenant)?,
        None => locks::guess(history, client).await?,
    }
    let items = &mut history.items;
    let updates = updates(items);
    if !updates.is_empty() {
        preview.write(Command::WriteRelationships(WriteRelationships { updates }))?.map_err(|refusal| {
            anyhow!("the tenant no longer accepts the earlier relationships, so change that first: {refusal}")
        })?;
    }
    for item in items.iter_mut().filter(|item| item.is_planned()) {
        match &item.step {
            Step::Grant { old, id } => {
                let grant = CreateGrant {
                    id: id.parse()?,
                    subject: old.subject.parse()?,
                    role: old.role.parse()?,
                    scope: old.scope.parse()?,
                    start: old.start.map(|start| timestamp("start", &start)).transpose()?,
                    end: old.end.map(|end| timestamp("end", &end)).transpose()?.map_or(End::Never, End::At),
                };
                if let Err(refusal) = preview.write(Command::CreateGrant(Box::new(grant)))? {
                    item.status = Status::LeftOut(refusal.to_string());
                }
            }
            // The copy of a large tenant lacks the grant, so a refusal means nothing.
            Step::Revoke(grant) => {
                _ = preview.write(Command::RevokeGrants(RevokeGrants { ids: [grant.id.parse()?].into() }))?;
            }
            Step::Update(_) | Step::Other(_) => {}
        }
    }
    preview.compare()
}

/// Writes the items at `planned`. No precondition can see a removal that finds nothing, so the log is read again around the writes.
async fn write(
    client: &Client,
    global: &Global,
    history: &mut History,
    planned: &[usize],
    plan: UpdatePlan<'_>,
    options: &v1::WriteOptions,
) -> anyhow::Result<()> {
    const INCOMPLETE: &str = "the undo is incomplete: remove the cause, and run it again";
    let known_locks = history.locks_added;
    let left_out = history.left_out();
    history.catch_up(client).await.context(UNCHANGED)?;
    ensure!(
        history.locks_added == known_locks
            && history.left_out() == left_out
            && planned.iter().all(|at| history.items[*at].is_planned() && history.items[*at].doubt.is_none()),
        "{UNCHANGED}, because another write has changed the plan: run it again"
    );
    for at in planned {
        if let Step::Revoke(grant) = &history.items[*at].step {
            let ids = vec![grant.id.clone()];
            let request = v1::RevokeGrantsRequest { tenant: String::new(), ids, options: Some(options.clone()) };
            client.revoke_grants(request).await.context(INCOMPLETE)?;
        }
    }
    let (_, mut written) = plan.write(global).await;
    for at in planned {
        if let Step::Grant { old, id } = &history.items[*at].step
            && written.is_ok()
        {
            let v1::Grant { subject, role, scope, start, end, session, tags, .. } = v1::Grant::clone(old);
            let request = v1::CreateGrantRequest {
                tenant: String::new(),
                id: id.clone(),
                subject,
                role,
                scope,
                start,
                until: end.map(v1::create_grant_request::Until::End),
                options: Some(options.clone()),
                session,
                tags,
            };
            written = client.create_grant(request).await.map(drop).context(INCOMPLETE);
        }
    }
    let read = history.catch_up(client).await;
    let mut conflicts = Vec::new();
    let newly_left_out = history.left_out().into_iter().filter(|at| left_out.binary_search(at).is_err());
    let affected: BTreeSet<usize> = planned.iter().copied().chain(newly_left_out).collect();
    for Item { step, status, doubt, .. } in affected.into_iter().map(|at| &history.items[at]) {
        if let (Status::LeftOut(why), _) | (_, Some(why)) = (status, doubt) {
            conflicts.push(format!("{} {step}: {why}", step.action()));
        }
    }
    if history.locks_added != known_locks {
        conflicts.push("a lock was added meanwhile, and may have lost a member: see `lock list`".to_owned());
    }
    output::warnings(&conflicts);
    written?;
    read.context("the undo was written, but may have overwritten a concurrent change: see `audit tail`")?;
    ensure!(
        conflicts.is_empty(),
        "the undo was written, but may have overwritten the concurrent changes above: repeat them"
    );
    Ok(())
}

fn updates(items: &[Item]) -> Vec<Update> {
    items.iter().filter(|item| item.is_planned()).filter_map(|item| item.step.update().cloned()).collect()
}

pub(super) fn confirm() -> anyhow::Result<()> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Ok(());
    }
    eprint!("write these changes? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()), "{UNCHANGED}");
    Ok(())
}

fn print_plan(output: Output, history: &History, access: &Comparison, dry_run: bool) {
    let rows = history.items.iter().map(|Item { step, status, .. }| {
        let (status, why) = match status {
            Status::Planned => ("planned", String::new()),
            Status::Undone(revision) => ("already undone", format!("by revision {revision}")),
            Status::LeftOut(why) => ("left out", why.clone()),
        };
        [step.action().to_owned(), step.to_string(), status.to_owned(), why]
    });
    match output {
        Output::Json => {
            let changes: Vec<_> = rows
                .map(|[action, item, status, why]| json!({ "action": action, "item": item, "status": status, "why": why }))
                .collect();
            output::line(json!({
                "tenant": history.tenant.as_str(), "revision": history.revision, "dryRun": dry_run, "changes": changes, "access": access,
            }));
        }
        Output::Csv => {
            output::rows(output, &["action", "item", "status", "why"], &rows.map(Vec::from).collect::<Vec<_>>());
        }
        Output::Table => {
            let (planned, others): (Vec<_>, Vec<_>) = rows.partition(|[.., why]| why.is_empty());
            let mut lines = vec![history.headline.clone()];
            lines.extend(planned.iter().map(|[action, item, ..]| format!("{action} {item}")));
            lines.extend(others.iter().map(|[action, item, status, why]| format!("{status}: {action} {item}: {why}")));
            lines.extend(access_lines(access));
            output::line(output::joined(&lines));
        }
    }
}
