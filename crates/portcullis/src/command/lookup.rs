//! `portcullis lookup`.

use std::num::NonZeroU32;

use futures::TryStreamExt;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Error, Kind, Messages, v1};
use portcullis_model::Object;

use super::consistency;
use crate::args::{Lookup, LookupOptions};

/// Runs a lookup and prints results as they arrive.
pub(crate) async fn run(client: &Client, output: Output, lookup: Lookup) -> anyhow::Result<()> {
    match lookup {
        Lookup::Permissions { subject, resource, context, with, consistency: given } => {
            let request = v1::LookupPermissionsRequest {
                tenant: String::new(),
                subject: subject.to_string(),
                resource: resource.to_string(),
                consistency: consistency(client, given).await?,
                context: context.unwrap_or_default(),
            };
            output::one(output, &lookup_permissions(client, request, with).await?, permissions);
            Ok(())
        }
        Lookup::Resources { subject, permission, object_type, within, part } => {
            let LookupOptions { context, with, limit, strict, cursor, consistency: given } = part;
            let request = v1::LookupResourcesRequest {
                tenant: String::new(),
                subject: subject.to_string(),
                permission,
                resource_type: object_type.to_string(),
                consistency: consistency(client, given).await?,
                context: context.unwrap_or_default(),
                page_size: limit.map_or(0, Into::into),
                page_token: cursor.unwrap_or_default(),
            };
            let mut found = resources(client, request.with_relationships(with), within, strict).await?;
            let mut end = End::new(limit);
            while let Some(message) = found.try_next().await.map_err(|error| end.cut_off(error))? {
                for one in &message.resources {
                    output::one(output, one, |one| with_missing(&one.resource, &one.missing));
                }
                end.reached(message.resources.len(), message.next_page_token);
            }
            end.tell();
            Ok(())
        }
        Lookup::Subjects { permission, resource, subject_type, part } => {
            let LookupOptions { context, with, limit, strict, cursor, consistency: given } = part;
            let request = v1::LookupSubjectsRequest {
                tenant: String::new(),
                permission,
                resource: resource.to_string(),
                subject_type,
                consistency: consistency(client, given).await?,
                context: context.unwrap_or_default(),
                page_size: limit.map_or(0, Into::into),
                page_token: cursor.unwrap_or_default(),
            };
            let mut found = subjects(client, request.with_relationships(with), strict).await?;
            let mut end = End::new(limit);
            while let Some(message) = found.try_next().await.map_err(|error| end.cut_off(error))? {
                for one in &message.subjects {
                    output::one(output, one, subject);
                }
                end.reached(message.subjects.len(), message.next_page_token);
            }
            end.tell();
            Ok(())
        }
    }
}

async fn resources(
    client: &Client,
    request: v1::LookupResourcesContextualRequest,
    scope: Option<Object>,
    strict: bool,
) -> Result<Messages<v1::LookupResourcesResponse>, Error> {
    let within = scope.as_ref().map_or_default(ToString::to_string);
    match client.list_resources(v1::ListResourcesRequest { strict, within, ..request.clone().into() }).await {
        found if strict || scope.is_some() || !found.as_ref().is_err_and(is_unknown_method) => found,
        _ if request.relationships.is_empty() => client.lookup_resources(request.split().0).await,
        _ => client.lookup_resources_contextual(request).await,
    }
}

async fn subjects(
    client: &Client,
    request: v1::LookupSubjectsContextualRequest,
    strict: bool,
) -> Result<Messages<v1::LookupSubjectsResponse>, Error> {
    match client.list_subjects(v1::ListSubjectsRequest { strict, ..request.clone().into() }).await {
        found if strict || !found.as_ref().is_err_and(is_unknown_method) => found,
        _ if request.relationships.is_empty() => client.lookup_subjects(request.split().0).await,
        _ => client.lookup_subjects_contextual(request).await,
    }
}

/// Nodes up to release 0.2.0 lack the service `Lookups`.
fn is_unknown_method(error: &Error) -> bool {
    error.kind() == Kind::Invalid && error.reason().is_empty()
}

async fn lookup_permissions(
    client: &Client,
    request: v1::LookupPermissionsRequest,
    with: Vec<String>,
) -> Result<v1::LookupPermissionsResponse, Error> {
    if with.is_empty() {
        return client.lookup_permissions(request).await;
    }
    client.lookup_permissions_contextual(request.with_relationships(with)).await
}

/// The progress of a lookup.
struct End {
    limit: Option<NonZeroU32>,
    count: usize,
    cursor: String,
}

impl End {
    fn new(limit: Option<NonZeroU32>) -> Self {
        Self { limit, count: 0, cursor: String::new() }
    }

    fn reached(&mut self, count: usize, cursor: String) {
        self.count += count;
        self.cursor = cursor;
    }

    /// Prints the cursor after a full page, to stderr so that a script cannot mistake it for a result.
    fn tell(&self) {
        if self.limit.is_some_and(|limit| self.count >= limit.get() as usize) && !self.cursor.is_empty() {
            eprintln!("more may follow: --cursor {}", self.cursor);
        }
    }

    fn cut_off(&self, error: Error) -> anyhow::Error {
        let error = anyhow::Error::from(error);
        if self.cursor.is_empty() {
            return error;
        }
        error.context(format!("the results are incomplete; to resume: --cursor {}", self.cursor))
    }
}

fn permissions(answer: &v1::LookupPermissionsResponse) -> String {
    let mut names = answer.permissions.clone();
    names.extend(answer.conditional.iter().map(|one| with_missing(&one.permission, &one.missing)));
    if answer.all {
        names.push("*".to_owned());
    }
    if names.is_empty() { "nothing".to_owned() } else { names.join("\n") }
}

pub(super) fn subject(found: &v1::FoundSubject) -> String {
    let text = with_missing(&found.subject, &found.missing);
    if found.excluded.is_empty() {
        return text;
    }
    let excluded = found.excluded.iter().map(|one| with_missing(&one.subject, &one.missing));
    format!("{text} but not {}", excluded.collect::<Vec<_>>().join(", "))
}

pub(super) fn with_missing(name: &str, missing: &[String]) -> String {
    match portcullis_model::failure_reason(missing) {
        Some(reason) => format!("{name} (the check fails: {reason})"),
        None if missing.is_empty() => name.to_owned(),
        None => format!("{name} (missing: {})", missing.join(", ")),
    }
}
