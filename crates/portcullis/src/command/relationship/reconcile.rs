//! `portcullis relationship reconcile`: makes the relationships that match a filter equal to a file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use futures::TryStreamExt;
use portcullis_cli::{Global, Output, output, values};
use portcullis_client::{Client, v1};
use portcullis_machine::command::Update;
use portcullis_model::{Qualifier, Relationship, Timestamp, Tuple, TupleFilter};
use portcullis_schema::{Schema, compile};
use portcullis_wire::wire_tuple_filter;
use serde_json::json;

use super::filter_mistake;
use super::unlocked::{self, Deleted};
use crate::args::{self, Annotations};
use crate::command::import::{self, TableOptions};
use crate::command::tenant_copy::TenantCopy;
use crate::command::update_plan::UpdatePlan;
use crate::command::{configuration, schema};

/// By default, a run may delete this many relationships, or one in this many if that is more.
const DELETIONS_DEFAULT: usize = 10;

/// `portcullis relationship reconcile`.
#[derive(Debug, clap::Args)]
pub(crate) struct Reconcile {
    /// File in any format that `import` reads; `-` is standard input.
    file: PathBuf,
    /// Relationships that the file manages. Any that match but are not in the file are deleted.
    /// Give `type[:id][#relation][@subject]`; `*` is all.
    #[arg(long, value_parser = args::filter)]
    filter: TupleFilter,
    /// Print the changes without writing.
    #[arg(long)]
    dry_run: bool,
    /// Maximum number to delete; if more are missing from the file, nothing is written. By default 10, or a tenth of those
    /// that match if that is more; none if the file is empty.
    #[arg(long, value_name = "N")]
    max_deletions: Option<usize>,
    #[command(flatten)]
    table: TableOptions,
    #[command(flatten)]
    annotations: Annotations,
}

#[derive(Clone, Debug)]
struct Change {
    action: Action,
    tuple: Tuple,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Create,
    /// Replaces the caveat and expiration.
    Update,
    Delete,
}

pub(super) async fn run(client: &Client, global: &Global, command: Reconcile) -> anyhow::Result<ExitCode> {
    let output = global.output;
    check_names(client, global, &command.filter).await?;
    let wanted = read(client, &command).await?;
    let now = values::now();
    let is_empty = wanted.values().all(|qualifier| has_expired(qualifier, now));
    let (changes, stored) = compare(client, &command.filter, wanted, now).await?;
    let [created, deleted] =
        [Action::Create, Action::Delete].map(|action| changes.iter().filter(|change| change.action == action).count());
    let updated = changes.len() - created - deleted;
    if command.dry_run {
        for change in &changes {
            print_change(output, change);
        }
    }
    let default_max = if is_empty { 0 } else { DELETIONS_DEFAULT.max(stored / DELETIONS_DEFAULT) };
    let max = command.max_deletions.unwrap_or(default_max);
    ensure!(
        deleted <= max,
        "nothing was written, because {deleted} of {stored} relationships would be deleted and the limit is {max}: check that \
         the file is complete, and pass `--max-deletions {deleted}`"
    );
    let writes = changes.iter().map(update).collect();
    let plan = UpdatePlan::new(client, writes, command.annotations.into()).await.context("nothing was written")?;
    if !command.dry_run {
        let (first, written) = plan.write(global).await;
        if deleted > 0 {
            let deletions = changes.iter().filter(|change| change.action == Action::Delete);
            let named = deletions.map(|change| change.tuple.relationship.clone()).collect();
            unlocked::warn(client, global, first.as_ref(), Deleted::Named(named)).await;
        }
        written?;
    } else if !changes.is_empty() {
        plan.check_quotas(global).await?;
    }
    let unchanged = stored - updated - deleted;
    let text = if command.dry_run {
        format!(
            "{created} to create, {updated} to update, {deleted} to delete, {unchanged} unchanged; nothing was written"
        )
    } else {
        format!("{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged")
    };
    match output {
        Output::Json => output::line(json!({
            "created": created, "updated": updated, "deleted": deleted, "unchanged": unchanged, "dryRun": command.dry_run,
        })),
        Output::Table => output::line(text),
        Output::Csv => eprintln!("{text}"),
    }
    Ok(if command.dry_run && !changes.is_empty() { ExitCode::from(output::DIFFERS) } else { ExitCode::SUCCESS })
}

/// Refuses a misspelt filter, which would match nothing and leave the access in place.
async fn check_names(client: &Client, global: &Global, filter: &TupleFilter) -> anyhow::Result<()> {
    let newest = schema::stored(client).await?.and_then(|text| compile(&text).ok());
    let Some(mistake) = filter_mistake(newest.as_ref(), filter) else { return Ok(()) };
    // A store keeps the tuples of its older models.
    if newest.as_ref().is_some_and(Schema::is_model) {
        let copy = TenantCopy::read(client, &configuration::tenant(client, global).await?).await?;
        if copy
            .models()
            .filter_map(|text| compile(text).ok())
            .any(|model| filter_mistake(Some(&model), filter).is_none())
        {
            return Ok(());
        }
    }
    bail!("--filter: {mistake}")
}

/// Reads the file, all of which must be valid and match the filter.
async fn read(client: &Client, command: &Reconcile) -> anyhow::Result<BTreeMap<Relationship, Qualifier>> {
    let (spool, format) = import::parse(&command.file, &command.table)?;
    let mut wanted = BTreeMap::new();
    for record in spool.relationships() {
        let (number, line) = record?;
        let Tuple { relationship, qualifier } = line.parse()?;
        if !command.filter.matches(&relationship) {
            let file = command.file.display();
            let location = format.location(number, &line);
            bail!(
                "`{file}`; nothing was written: {location}: it does not match --filter: remove it, or widen the filter"
            );
        }
        wanted.insert(relationship, qualifier);
    }
    import::validate(client, &command.file, &spool, format, v1::LoadRelationshipsRequest::default()).await?;
    Ok(wanted)
}

/// Returns the changes in the order of their relationships, and the number of stored relationships that match the filter.
async fn compare(
    client: &Client,
    filter: &TupleFilter,
    mut wanted: BTreeMap<Relationship, Qualifier>,
    now: Timestamp,
) -> anyhow::Result<(Vec<Change>, usize)> {
    let request = v1::ExportRelationshipsRequest { filter: Some(wire_tuple_filter(filter)), ..Default::default() };
    let mut messages = client.export_relationships(request).await?;
    let mut changes = Vec::new();
    let mut count = 0;
    while let Some(message) = messages.try_next().await? {
        for text in message.relationships {
            let stored: Tuple = text.parse()?;
            // What an offboarding kept counts as absent, but is no drift.
            if stored.qualifier.is_kept() && wanted.get(&stored.relationship) != Some(&stored.qualifier) {
                continue;
            }
            count += 1;
            match wanted.remove(&stored.relationship) {
                Some(qualifier) if qualifier == stored.qualifier => {}
                Some(qualifier) if !has_expired(&qualifier, now) => {
                    let tuple = Tuple { relationship: stored.relationship, qualifier };
                    changes.push(Change { action: Action::Update, tuple });
                }
                Some(_) | None => changes.push(Change { action: Action::Delete, tuple: stored }),
            }
        }
    }
    wanted.retain(|_, qualifier| !has_expired(qualifier, now));
    changes.extend(
        wanted.into_iter().map(|(relationship, qualifier)| Change {
            action: Action::Create,
            tuple: Tuple { relationship, qualifier },
        }),
    );
    changes.sort_by(|one, other| one.tuple.relationship.cmp(&other.tuple.relationship));
    Ok((changes, count))
}

/// The cluster drops such a relationship at once, so writing it is a deletion.
fn has_expired(qualifier: &Qualifier, now: Timestamp) -> bool {
    qualifier.expires.is_some_and(|expires| expires <= now)
}

fn update(Change { action, tuple }: &Change) -> Update {
    match action {
        Action::Create | Action::Update => Update::touch(tuple.clone()),
        Action::Delete => Update::Delete(tuple.relationship.clone()),
    }
}

fn print_change(output: Output, Change { action, tuple }: &Change) {
    let (sign, word) = match action {
        Action::Create => ('+', "create"),
        Action::Update => ('~', "update"),
        Action::Delete => ('-', "delete"),
    };
    match output {
        Output::Json => output::line(json!({ "action": word, "relationship": tuple.to_string() })),
        Output::Table => output::line(format!("{sign} {}", output::inline(&tuple.to_string()))),
        Output::Csv => output::csv_row(&[word, &tuple.to_string()]),
    }
}
