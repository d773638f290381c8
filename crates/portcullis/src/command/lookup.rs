//! `portcullis lookup`.

use std::num::NonZeroU32;

use futures::TryStreamExt;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Error, v1};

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
                relationships: with,
            };
            output::one(output, &client.lookup_permissions(request).await?, permissions);
            Ok(())
        }
        Lookup::Resources { subject, permission, object_type, within, part } => {
            let LookupOptions { context, with, limit, strict, cursor, consistency: given } = part;
            let request = v1::ListResourcesRequest {
                tenant: String::new(),
                subject: subject.to_string(),
                permission,
                resource_type: object_type.to_string(),
                consistency: consistency(client, given).await?,
                context: context.unwrap_or_default(),
                page_size: limit.map_or(0, Into::into),
                page_token: cursor.unwrap_or_default(),
                relationships: with,
                strict,
                within: within.as_ref().map_or_default(ToString::to_string),
            };
            let mut found = client.list_resources(request).await?;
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
            let request = v1::ListSubjectsRequest {
                tenant: String::new(),
                permission,
                resource: resource.to_string(),
                subject_type,
                consistency: consistency(client, given).await?,
                context: context.unwrap_or_default(),
                page_size: limit.map_or(0, Into::into),
                page_token: cursor.unwrap_or_default(),
                relationships: with,
                strict,
            };
            let mut found = client.list_subjects(request).await?;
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
