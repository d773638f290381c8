//! `portcullis apply` for many tenants.
//!
//! A digest omits names and revisions, so tenants with the same digest share one plan. Refusals and changes of access depend on each
//! tenant's data, so those are asked one by one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{TenantId, Ulid};
use serde::Serialize;
use serde_json::json;

use super::access::Comparison;
use super::apply::{Plan, UNCHANGED, Wanted, digest_of};
use super::report::{Difference, access_lines, difference_lines, print_lines};
use crate::command::all_tenants::{self, SYSTEM};
use crate::command::warnings;

const READS_AT_ONCE: usize = 16;
const LIST_BYTES_MAX: usize = 64 << 20;
/// How long a dry run samples each large tenant.
const SAMPLE_TIME: Duration = Duration::from_secs(5);
/// The most tenants that are named above a plan.
const NAMED_MAX: usize = 10;

/// A plan, and the tenants that have the configuration which it changes.
struct Group {
    plan: Plan,
    tenants: Vec<String>,
}

/// What is printed for the tenants whose changes are the same.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Shown<'a> {
    tenants: Vec<&'a str>,
    changes: &'a [Difference],
    /// In a dry run, each tenant in which access changes, or may.
    access: BTreeMap<&'a str, Comparison>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Totals {
    changed: usize,
    matching: usize,
    skipped: usize,
    failed: usize,
    not_tried: usize,
}

struct Rollout<'a> {
    client: &'a Client,
    global: &'a Global,
    wanted: &'a Wanted,
    is_listed: bool,
    totals: RefCell<Totals>,
}

/// Applies the files to the tenants in `list`, or else to all.
pub(super) async fn run(
    client: &Client,
    global: &Global,
    wanted: &Wanted,
    list: Option<&Path>,
) -> anyhow::Result<ExitCode> {
    let rollout = Rollout { client, global, wanted, is_listed: list.is_some(), totals: RefCell::default() };
    let mut tenants = match list {
        Some(path) => read_list(path).with_context(|| format!("{UNCHANGED}: `{}`", path.display()))?,
        None => all_tenants::list(client, None).await?,
    };
    let mut digest = rollout.pass(&tenants).await?;
    // Tenants may have been created meanwhile.
    if list.is_none() && !wanted.dry_run && rollout.totals.borrow().failed == 0 {
        let known: BTreeSet<String> = tenants.into_iter().collect();
        tenants = all_tenants::list(client, None).await?;
        tenants.retain(|tenant| !known.contains(tenant));
        if !tenants.is_empty() {
            digest = rollout.pass(&tenants).await.context("the tenants that were created meanwhile are unchanged")?;
        }
    }
    let totals = rollout.totals.into_inner();
    let Totals { changed, matching, skipped, failed, not_tried } = totals;
    let digest = digest.filter(|_| wanted.dry_run);
    if global.output == Output::Json {
        output::line(json!({ "dryRun": wanted.dry_run, "digest": digest, "totals": totals }));
    } else {
        let summary = if wanted.dry_run {
            format!(
                "tenants: {changed} to change, {matching} matching, {skipped} skipped, {failed} failed; {UNCHANGED}"
            )
        } else {
            format!(
                "tenants: {changed} changed, {matching} matching, {skipped} skipped, {failed} failed, {not_tried} not tried"
            )
        };
        print_lines(
            global.output,
            &digest.iter().map(|digest| format!("digest: {digest}")).chain([summary]).collect::<Vec<_>>(),
        );
    }
    let next = if wanted.is_reviewed() { "review a new dry run" } else { "repeat the command" };
    ensure!(failed == 0, "the change is refused, or has failed, in some tenants: correct the cause, and {next}");
    Ok(if wanted.dry_run && changed > 0 { ExitCode::from(output::DIFFERS) } else { ExitCode::SUCCESS })
}

/// Reads one tenant from each line. Empty lines and comments are left out.
fn read_list(path: &Path) -> anyhow::Result<Vec<String>> {
    let text = portcullis_input::read(path, LIST_BYTES_MAX)?;
    let mut seen = BTreeSet::new();
    let mut tenants = Vec::new();
    for (number, line) in
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
    {
        line.parse::<TenantId>().with_context(|| format!("line {number}"))?;
        tenants.extend(seen.insert(line).then(|| line.to_owned()));
    }
    ensure!(!tenants.is_empty(), "the file names no tenant: write one on each line");
    Ok(tenants)
}

impl Rollout<'_> {
    fn of(&self, tenant: &str) -> (Client, Global) {
        (self.client.for_tenant(tenant), Global { tenant: tenant.to_owned(), ..self.global.clone() })
    }

    /// Plans for some tenants, and then compares or writes. Returns the digest of the plans, if there are any.
    async fn pass(&self, tenants: &[String]) -> anyhow::Result<Option<String>> {
        let mut groups = self.groups(tenants).await.context(UNCHANGED)?;
        self.warn(&groups).await?;
        let matching = groups.extract_if(.., |group| group.plan.changes.is_empty());
        self.totals.borrow_mut().matching += matching.map(|group| group.tenants.len()).sum::<usize>();
        if groups.is_empty() {
            return Ok(None);
        }
        let digest = digest_of(&groups.iter().map(|group| &group.plan.changes).collect::<BTreeSet<_>>())?;
        self.wanted.check_expected(&digest)?;

        let plans: BTreeMap<&str, &Plan> =
            groups.iter().flat_map(|group| group.tenants.iter().map(|tenant| (tenant.as_str(), &group.plan))).collect();
        let ordered: Vec<_> = tenants.iter().filter_map(|tenant| plans.get_key_value(tenant.as_str())).collect();
        let mut shown = BTreeMap::<&[Difference], Shown<'_>>::new();
        let progress = ProgressBar::new(ordered.len() as u64);
        let mut waiting = ordered.into_iter().enumerate().peekable();
        let mut running = FuturesUnordered::new();
        loop {
            let goes_on = self.wanted.dry_run || self.totals.borrow().failed == 0;
            while let Some((_, (tenant, plan))) =
                waiting.next_if(|(number, _)| goes_on && running.len() < all_tenants::at_once(*number))
            {
                running.push(async move { (*tenant, *plan, self.visit(tenant, plan).await) });
            }
            let Some((tenant, plan, visited)) = running.next().await else { break };
            progress.inc(1);
            match visited {
                Ok(access) => {
                    self.totals.borrow_mut().changed += 1;
                    let shown = shown
                        .entry(&plan.changes)
                        .or_insert_with(|| Shown { changes: &plan.changes, ..Shown::default() });
                    shown.tenants.push(tenant);
                    let may_differ =
                        |it: &Comparison| !it.changes.is_empty() || it.conditional > 0 || it.incomplete.is_some();
                    shown.access.extend(access.filter(may_differ).map(|access| (tenant, access)));
                }
                Err(error) => progress.suspend(|| self.note_failure(tenant, &error)),
            }
        }
        progress.finish_and_clear();
        self.totals.borrow_mut().not_tried += waiting.count();
        shown.into_values().try_for_each(|shown| shown.print(self.global.output))?;
        Ok(Some(digest))
    }

    async fn visit(&self, tenant: &str, plan: &Plan) -> anyhow::Result<Option<Comparison>> {
        let (client, global) = self.of(tenant);
        Ok(Box::pin(plan.run(&client, &global, self.wanted, Some(SAMPLE_TIME))).await?.1)
    }

    fn note_failure(&self, tenant: &str, error: &anyhow::Error) {
        let mut totals = self.totals.borrow_mut();
        let is_skipped = error.downcast_ref().is_some_and(|error| self.is_absent(error));
        *if is_skipped { &mut totals.skipped } else { &mut totals.failed } += 1;
        let kind = if is_skipped { "note: skipped" } else { "error:" };
        eprintln!("{kind} tenant `{tenant}`: {}", output::block(&format!("{error:#}")));
    }

    /// Returns whether an error says that a tenant is still being imported, or was deleted after it was listed.
    fn is_absent(&self, error: &portcullis_client::Error) -> bool {
        error.reason() == "TENANT_IMPORTING" || (!self.is_listed && error.reason() == "TENANT_NOT_FOUND")
    }

    async fn groups(&self, tenants: &[String]) -> anyhow::Result<Vec<Group>> {
        let digests = stream::iter(tenants).map(async |tenant| {
            anyhow::Ok((tenant, self.digest(tenant).await.with_context(|| format!("tenant `{tenant}`"))?))
        });
        let mut by_digest = BTreeMap::<String, Vec<String>>::new();
        for (tenant, digest) in digests.buffered(READS_AT_ONCE).try_collect::<Vec<_>>().await? {
            if let Some(digest) = digest {
                by_digest.entry(digest).or_default().push(tenant.clone());
                continue;
            }
            self.totals.borrow_mut().skipped += 1;
            if self.is_listed {
                eprintln!("note: skipped tenant `{tenant}`: it is `system`, an OpenFGA store or an unfinished import");
            }
        }
        let groups = stream::iter(by_digest).map(async |(digest, mut tenants)| {
            let mut groups = Vec::new();
            while let Some(first) = tenants.first() {
                let (client, global) = self.of(first);
                let plan = Box::pin(Plan::read(&client, &global, self.wanted))
                    .await
                    .with_context(|| format!("tenant `{first}`"))?;
                // A tenant that has changed since says nothing about the others.
                let count = if plan.request.expected_digest.as_ref() == Some(&digest) { tenants.len() } else { 1 };
                groups.push(Group { plan, tenants: tenants.drain(..count).collect() });
            }
            anyhow::Ok(groups)
        });
        groups.buffered(READS_AT_ONCE).try_concat().await
    }

    /// Returns the digest of a tenant's configuration, or `None` if files do not configure it.
    async fn digest(&self, tenant: &str) -> anyhow::Result<Option<String>> {
        if tenant == SYSTEM || (Ulid::is_valid(tenant) && self.is_store(tenant).await?) {
            return Ok(None);
        }
        match self.of(tenant).0.get_configuration_digest(v1::GetConfigurationDigestRequest::default()).await {
            Ok(answer) => Ok(Some(answer.digest)),
            Err(error) if self.is_absent(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn is_store(&self, tenant: &str) -> anyhow::Result<bool> {
        let request = portcullis_wire::openfga::v1::GetStoreRequest { store_id: tenant.to_owned() };
        match self.client.openfga().get_store(request).await {
            Err(error) if error.reason() == "STORE_ID_NOT_FOUND" => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    /// Prints each warning once, with the first tenant that has it.
    async fn warn(&self, groups: &[Group]) -> anyhow::Result<()> {
        let plans = groups.iter().flat_map(|group| group.tenants.iter().map(|tenant| (tenant, &group.plan)));
        let found = stream::iter(plans)
            .map(async |(tenant, plan)| (tenant, Box::pin(plan.warnings(&self.of(tenant).0, self.wanted)).await));
        let mut seen = BTreeSet::new();
        for (tenant, mistakes) in found.buffered(READS_AT_ONCE).collect::<Vec<_>>().await {
            let mut unseen = |warnings: Vec<String>, stops: bool| -> Vec<String> {
                let unseen = warnings.into_iter().filter(|warning| seen.insert((stops, warning.clone())));
                unseen.map(|warning| format!("tenant `{tenant}`: {warning}")).collect()
            };
            output::warnings(&unseen(mistakes.stopping, true));
            warnings::print_once(&unseen(mistakes.tolerated, false));
        }
        if let Some(largest) = groups.iter().max_by_key(|group| group.tenants.len()) {
            largest.plan.print_notes(self.wanted)?;
        }
        self.wanted.strictness.check()
    }
}

impl Shown<'_> {
    fn print(mut self, output: Output) -> anyhow::Result<()> {
        self.tenants.sort_unstable();
        if output == Output::Json {
            output::line(serde_json::to_string(&self)?);
            return Ok(());
        }
        let count = self.tenants.len();
        let more = if count > NAMED_MAX { format!(" and {} more", count - NAMED_MAX) } else { String::new() };
        let mut lines = vec![format!("in {}{more}:", self.tenants[..count.min(NAMED_MAX)].join(", "))];
        lines.extend(difference_lines(self.changes));
        for (tenant, access) in &self.access {
            let mut access = access_lines(access);
            access[0] = format!("tenant {tenant}: {}", access[0]);
            lines.extend(access);
        }
        print_lines(output, &lines);
        Ok(())
    }
}
