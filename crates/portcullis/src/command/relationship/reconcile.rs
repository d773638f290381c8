//! `portcullis relationship reconcile`: makes the relationships that match a filter equal to a file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use futures::TryStreamExt;
use portcullis_cli::{Output, output, values};
use portcullis_client::{Client, v1};
use portcullis_machine::command::check_filter;
use portcullis_model::{Qualifier, Relationship, Timestamp, Tuple, TupleFilter, limit};
use portcullis_schema::Schema;
use portcullis_wire::wire_tuple_filter;
use serde_json::json;
use v1::relationship_update::Operation;

use crate::args::{self, Annotations};
use crate::command::import::{self, TableOptions};

/// By default, a run may delete this many relationships, or one in this many if that is more.
const DELETIONS_DEFAULT: usize = 10;
/// Maximum bytes of the relationships in one write.
const BATCH_BYTES_MAX: usize = limit::MESSAGE_BYTES_MAX / 2;

/// `portcullis relationship reconcile`.
#[derive(Debug, clap::Args)]
pub(crate) struct Reconcile {
    /// File in any format that `import` reads; `-` is standard input.
    file: PathBuf,
    /// Relationships that the file is the whole of, as `type[:id][#relation][@subject]`; `*` is all.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    /// Replaces the caveat or the expiration.
    Update,
    Delete,
}

pub(super) async fn run(client: &Client, output: Output, command: Reconcile) -> anyhow::Result<ExitCode> {
    let schema = crate::command::schema::stored(client).await?;
    let schema = schema.and_then(|text| portcullis_schema::compile(&text).ok());
    // A misspelt filter matches nothing, which would leave the access in place.
    check_filter(schema.as_ref(), &command.filter).map_err(|refusal| anyhow!("--filter: {refusal}"))?;
    let wanted = read(client, &command).await?;
    let now = values::now();
    let is_empty = wanted.values().all(|qualifier| has_expired(qualifier, now));
    let (mut changes, stored) = compare(client, &command.filter, wanted, now).await?;
    let [created, updated, deleted] = [Action::Create, Action::Update, Action::Delete]
        .map(|action| changes.iter().filter(|(other, _)| *other == action).count());
    if command.dry_run {
        for (action, tuple) in &changes {
            print_change(output, *action, tuple);
        }
    }
    let default_max = if is_empty { 0 } else { DELETIONS_DEFAULT.max(stored / DELETIONS_DEFAULT) };
    let max = command.max_deletions.unwrap_or(default_max);
    ensure!(
        deleted <= max,
        "nothing was written, because {deleted} of {stored} relationships would be deleted and the limit is {max}: check that \
         the file is complete, and pass `--max-deletions {deleted}`"
    );
    if !command.dry_run && !changes.is_empty() {
        changes.sort_by_key(|(action, tuple)| phase(schema.as_ref(), *action, &tuple.relationship));
        write(client, &changes, command.annotations.into()).await?;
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

/// Reads the file, all of which must be valid and match the filter.
async fn read(client: &Client, command: &Reconcile) -> anyhow::Result<BTreeMap<Relationship, Qualifier>> {
    let (spool, format) = import::parse(&command.file, &command.table)?;
    let mut wanted = BTreeMap::new();
    for record in spool.relationships() {
        let (number, line) = record?;
        let Tuple { relationship, qualifier } = line.parse()?;
        if !command.filter.matches(&relationship) {
            let (file, location) = (command.file.display(), format.location(number, &line));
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
) -> anyhow::Result<(Vec<(Action, Tuple)>, usize)> {
    let request = v1::ExportRelationshipsRequest { filter: Some(wire_tuple_filter(filter)), ..Default::default() };
    let mut messages = client.export_relationships(request).await?;
    let mut changes = Vec::new();
    let mut count = 0;
    while let Some(message) = messages.try_next().await? {
        for text in message.relationships {
            let stored: Tuple = text.parse()?;
            count += 1;
            match wanted.remove(&stored.relationship) {
                Some(qualifier) if qualifier == stored.qualifier => {}
                Some(qualifier) if !has_expired(&qualifier, now) => {
                    changes.push((Action::Update, Tuple { qualifier, ..stored }));
                }
                Some(_) | None => changes.push((Action::Delete, stored)),
            }
        }
    }
    wanted.retain(|_, qualifier| !has_expired(qualifier, now));
    changes.extend(
        wanted.into_iter().map(|(relationship, qualifier)| (Action::Create, Tuple { relationship, qualifier })),
    );
    changes.sort_by(|(_, one), (_, other)| one.relationship.cmp(&other.relationship));
    Ok((changes, count))
}

/// The cluster drops such a relationship at once, so writing it is a deletion.
fn has_expired(qualifier: &Qualifier, now: Timestamp) -> bool {
    qualifier.expires.is_some_and(|expires| expires <= now)
}

/// Orders the changes that take access away before those that give it, for a run that needs several commits.
fn phase(schema: Option<&Schema>, action: Action, Relationship { resource, relation, .. }: &Relationship) -> u8 {
    let excludes = schema.is_some_and(|schema| schema.takes_away(&resource.object_type, relation.as_str()));
    match (action, excludes) {
        (Action::Delete, false) => 0,
        (Action::Create, true) => 1,
        (Action::Update, _) => 2,
        (Action::Create, false) => 3,
        (Action::Delete, true) => 4,
    }
}

async fn write(client: &Client, changes: &[(Action, Tuple)], options: v1::WriteOptions) -> anyhow::Result<()> {
    let mut done = 0;
    for relationships in import::batches(changes.iter().map(|(_, tuple)| tuple.to_string()), BATCH_BYTES_MAX) {
        let update = |(relationship, (action, _)): (String, &(Action, Tuple))| {
            let operation = if *action == Action::Delete { Operation::Delete } else { Operation::Touch };
            v1::RelationshipUpdate { operation: operation.into(), relationship }
        };
        let updates: Vec<_> = relationships.into_iter().zip(&changes[done..]).map(update).collect();
        let count = updates.len();
        let request = v1::WriteRelationshipsRequest { tenant: String::new(), updates, options: Some(options.clone()) };
        let progress =
            || format!("at least {done} of {} changes were written, and another run does the rest", changes.len());
        client.write_relationships(request).await.with_context(progress)?;
        done += count;
    }
    Ok(())
}

fn print_change(output: Output, action: Action, tuple: &Tuple) {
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
