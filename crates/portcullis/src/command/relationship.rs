//! `portcullis relationship`.

mod reconcile;
mod unlocked;

use std::num::NonZeroU32;
use std::process::ExitCode;

use clap::Subcommand;
use futures::TryStreamExt;
use portcullis_cli::{Global, Output, output, values};
use portcullis_client::{Client, v1};
use portcullis_machine::command::{check_filter, of_resource};
use portcullis_model::{Object, RelationName, Subject, SubjectFilter, Tuple, TupleFilter};
use portcullis_schema::{Schema, compile};
use portcullis_wire::wire_tuple_filter;
use unlocked::Deleted;
use v1::relationship_update::Operation;

use super::{import, revision, schema, write_options};
use crate::args::{self, AsOf, Write};

/// `portcullis relationship`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create relationships; fails if any already exists.
    Create {
        /// Relationships such as `group:eng#member@user:alice`, optionally followed by
        /// `[caveat:{"k":"v"}][expiration:TIME]`.
        #[arg(required = true, value_parser = args::tuple)]
        relationships: Vec<Tuple>,
        #[command(flatten)]
        write: Write,
    },
    /// Create relationships, or replace their caveat and expiration.
    Touch {
        /// Relationships such as `group:eng#member@user:alice`, optionally followed by
        /// `[caveat:{"k":"v"}][expiration:TIME]`.
        #[arg(required = true, value_parser = args::tuple)]
        relationships: Vec<Tuple>,
        #[command(flatten)]
        write: Write,
    },
    /// Delete relationships.
    Delete {
        /// Relationships such as `group:eng#member@user:alice`, optionally followed by
        /// `[caveat:{"k":"v"}][expiration:TIME]`.
        #[arg(required = true, value_parser = args::tuple)]
        relationships: Vec<Tuple>,
        #[command(flatten)]
        write: Write,
    },
    /// Delete all relationships that match a filter.
    DeleteBy {
        /// Maximum number to delete; if more match, nothing is deleted.
        #[arg(long, value_name = "N", value_parser = values::positive)]
        limit: Option<NonZeroU32>,
        /// Delete up to the limit even if more match.
        #[arg(long)]
        partial: bool,
        /// `type[:id][#relation][@subject]`. `*` is any type or relation, `doc:plan*` an id prefix, `@user:**` any user, and
        /// `@user:*` only the wildcard. Append `#*@*` to an id that contains both `@` and `:`.
        #[arg(value_parser = args::filter)]
        filter: TupleFilter,
        #[command(flatten)]
        write: Write,
    },
    /// Replace all subjects of a resource's relation, in one step.
    Replace {
        /// Resource, such as `document:plan`.
        resource: Object,
        /// Relation, such as `parent`.
        relation: RelationName,
        /// Subjects such as `folder:q4`, each optionally followed by `[caveat:{"k":"v"}][expiration:TIME]`.
        #[arg(required_unless_present = "none")]
        subjects: Vec<String>,
        /// Leave the relation without subjects.
        #[arg(long, conflicts_with = "subjects")]
        none: bool,
        #[command(flatten)]
        write: Write,
    },
    /// Delete all relationships, and revoke all grants, that name an object on either side, in one step.
    DeleteObject {
        /// Object, such as `document:plan`.
        object: Object,
        #[command(flatten)]
        write: Write,
    },
    /// List relationships that match a filter.
    Read {
        /// `type[:id][#relation][@subject]`. `*` is any type or relation, `doc:plan*` an id prefix, `@user:**` any user, and
        /// `@user:*` only the wildcard. Append `#*@*` to an id that contains both `@` and `:`.
        #[arg(value_parser = args::filter, default_value = "*")]
        filter: TupleFilter,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Create the relationships in a file. The whole file is checked against the schema first.
    Import(import::Import),
    /// Make the relationships that match a filter equal to a file. Exit status: 0 done, 1 a dry run found changes, 2 error.
    Reconcile(reconcile::Reconcile),
    /// Print all relationships, one per line, in the format that `import` reads.
    Export {
        #[command(flatten)]
        as_of: AsOf,
    },
}

pub(crate) async fn run(client: &Client, global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    let output = global.output;
    let done = match command {
        Command::Create { relationships, write } => {
            update(client, global, Operation::Create, &relationships, write).await
        }
        Command::Touch { relationships, write } => {
            update(client, global, Operation::Touch, &relationships, write).await
        }
        Command::Delete { relationships, write } => {
            update(client, global, Operation::Delete, &relationships, write).await
        }
        Command::DeleteBy { limit, partial, filter, write } => {
            let request = v1::DeleteRelationshipsRequest {
                tenant: String::new(),
                filter: Some(wire_tuple_filter(&filter)),
                options: Some(write_options(write)),
                limit: limit.map_or(0, Into::into),
                allow_partial: partial,
            };
            let answer = client.delete_relationships(request).await.map_err(|error| match error.reason() {
                "FILTER_TOO_WIDE" if !partial => {
                    anyhow::Error::new(error).context("nothing was deleted (`--partial` deletes in steps)")
                }
                _ => error.into(),
            })?;
            output::one(output, &answer, |answer| {
                let more = if answer.more { ", more match" } else { "" };
                format!("{} deleted at revision {}{more}", answer.deleted, revision(answer.position.as_ref()))
            });
            if answer.deleted > 0 {
                unlocked::warn(client, global, answer.position.as_ref(), Deleted::Matching(filter)).await;
            }
            Ok(())
        }
        Command::Replace { resource, relation, subjects, none: _, write } => {
            let request = v1::ReplaceSubjectsRequest {
                tenant: String::new(),
                resource: resource.to_string(),
                relation: relation.to_string(),
                subjects,
                options: Some(write_options(write)),
            };
            let answer = client.replace_subjects(request).await.map_err(in_steps)?;
            output::one(output, &answer, |answer| counts(answer.created, answer.deleted, answer.position.as_ref()));
            if answer.deleted > 0 {
                let filter = TupleFilter { relation: Some(relation), ..of_resource(&resource) };
                unlocked::warn(client, global, answer.position.as_ref(), Deleted::Matching(filter)).await;
            }
            Ok(())
        }
        Command::DeleteObject { object, write } => {
            let options = Some(write_options(write));
            let request = v1::DeleteObjectRequest { tenant: String::new(), object: object.to_string(), options };
            let answer = client.delete_object(request).await.map_err(in_steps)?;
            output::one(output, &answer, |answer| {
                let at = revision(answer.position.as_ref());
                format!("{} relationships deleted, {} grants revoked at revision {at}", answer.deleted, answer.revoked)
            });
            // The object's own links are gone with its access, but a wildcard or a token may still admit it as a subject.
            if answer.deleted > 0 {
                let subject = Some(SubjectFilter::from(&Subject::Object(object)));
                let memberships = Deleted::Matching(TupleFilter { subject, ..TupleFilter::default() });
                unlocked::warn(client, global, answer.position.as_ref(), memberships).await;
            }
            Ok(())
        }
        Command::Reconcile(command) => return Box::pin(reconcile::run(client, global, command)).await,
        Command::Read { filter, as_of } => read(client, output, &filter, &as_of).await,
        Command::Import(command) => import::run(client, global, command).await,
        Command::Export { as_of } => export(client, output, &as_of).await,
    };
    done.map(|()| ExitCode::SUCCESS)
}

async fn update(
    client: &Client,
    global: &Global,
    operation: Operation,
    relationships: &[Tuple],
    write: Write,
) -> anyhow::Result<()> {
    let update = |relationship: &Tuple| v1::RelationshipUpdate {
        operation: operation.into(),
        relationship: relationship.to_string(),
    };
    let request = v1::WriteRelationshipsRequest {
        tenant: String::new(),
        updates: relationships.iter().map(update).collect(),
        options: Some(write_options(write)),
    };
    let answer = client.write_relationships(request).await?;
    output::one(global.output, &answer, |answer| counts(answer.created, answer.deleted, answer.position.as_ref()));
    if answer.deleted > 0 {
        let named = relationships.iter().map(|tuple| tuple.relationship.clone()).collect();
        unlocked::warn(client, global, answer.position.as_ref(), Deleted::Named(named)).await;
    }
    Ok(())
}

/// The node's advice is to narrow a filter, which these commands do not have.
fn in_steps(error: portcullis_client::Error) -> anyhow::Error {
    if error.reason() == "FILTER_TOO_WIDE" {
        anyhow::Error::new(error)
            .context("nothing was deleted (remove some first, with `delete-by --partial` or `revoke`)")
    } else {
        error.into()
    }
}

fn counts(created: u64, deleted: u64, position: Option<&v1::Position>) -> String {
    format!("{created} created, {deleted} deleted at revision {}", revision(position))
}

/// Streams all relationships at a single revision.
async fn export(client: &Client, output: Output, as_of: &AsOf) -> anyhow::Result<()> {
    let consistency = super::as_of(client, as_of).await?;
    let request = v1::ExportRelationshipsRequest { consistency, ..v1::ExportRelationshipsRequest::default() };
    let mut messages = client.export_relationships(request).await?;
    while let Some(message) = messages.try_next().await? {
        message.relationships.iter().for_each(|relationship| print(output, relationship));
    }
    Ok(())
}

fn print(output: Output, relationship: &str) {
    match output {
        Output::Json => output::line(serde_json::json!({ "relationship": relationship })),
        Output::Table => output::line(relationship),
        Output::Csv => output::csv_row(&[relationship]),
    }
}

async fn read(client: &Client, output: Output, filter: &TupleFilter, as_of: &AsOf) -> anyhow::Result<()> {
    let mut request = v1::ReadRelationshipsRequest {
        filter: Some(wire_tuple_filter(filter)),
        consistency: super::as_of(client, as_of).await?,
        ..v1::ReadRelationshipsRequest::default()
    };
    let mut is_empty = true;
    loop {
        let page = client.read_relationships(request.clone()).await?;
        page.relationships.iter().for_each(|relationship| print(output, relationship));
        is_empty &= page.relationships.is_empty();
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    // An earlier state may have had another schema.
    if !is_empty || request.consistency.is_some() {
        return Ok(());
    }
    // The empty list is correct, so a failure to read the schema does not fail the command.
    if let Ok(text) = schema::stored(client).await {
        let schema = text.and_then(|text| compile(&text).ok());
        // The name may be one of a store's older models.
        if !schema.as_ref().is_some_and(Schema::is_model)
            && let Some(mistake) = filter_mistake(schema.as_ref(), filter)
        {
            output::warnings(&[format!("nothing matches, and {mistake}")]);
        }
    }
    Ok(())
}

/// Returns why no relationship can match the filter, such as a misspelt type.
fn filter_mistake(schema: Option<&Schema>, filter: &TupleFilter) -> Option<String> {
    if let Err(refusal) = check_filter(schema, filter) {
        return Some(refusal.to_string());
    }
    let relation = filter.relation.as_ref()?;
    let is_known = filter.resource_type.is_some() || schema?.has_relation(relation.as_str());
    (!is_known).then(|| format!("no definition has a relation `{relation}`: correct the name"))
}
