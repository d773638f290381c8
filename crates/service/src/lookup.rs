//! Lookups of resources and subjects: [`ActiveLookup`] for every API, and the messages of `portcullis.v1.Authorization`.

mod each;
pub(crate) mod lookback;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{self, StreamExt};
use portcullis_model::{Contextual, ObjectKey, RelationName, TenantId, TypeName};
use portcullis_node::{Beginning, Cursor, CursorError, Found, Lookup, LookupGuard, LookupQuery, Who};
use portcullis_wire::{self as wire, FieldError, v1};

use crate::authorization::evaluation;
use crate::call::{self, Call};
use crate::check::Basis;
use crate::{Code, Error, Guarded, Stream, error, size};

/// A lookup in progress. Its results come out only as guarded messages.
pub struct ActiveLookup {
    call: Call<()>,
    lookup: Lookup,
    tenant: TenantId,
    /// Results that have been evaluated but not sent, and their guard.
    rest: Option<(Vec<Found>, LookupGuard)>,
}

pub(crate) async fn resources(
    call: Call<v1::LookupResourcesRequest>,
    contextual: Contextual,
) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
    let object_type: TypeName = wire::field("resource_type", &message.resource_type).map_err(error::field)?;
    let sought = LookupQuery::Resources {
        subject: wire::field("subject", &message.subject).map_err(error::field)?,
        permission: wire::field("permission", &message.permission).map_err(error::field)?,
        object_type: object_type.clone(),
        context: wire::context("context", &message.context).map_err(error::field)?,
        contextual,
    };
    let from = (message.consistency.as_ref(), message.page_token.as_str());
    let under = ActiveLookup::begin(&call, tenant, sought, from, message.page_size).await?;
    let prefix = format!("{object_type}:");
    let resource = move |found: &Found, id: &str| {
        let mut resource = String::with_capacity(prefix.len() + id.len());
        resource.push_str(&prefix);
        resource.push_str(id);
        let missing = if found.missing.is_empty() { Vec::new() } else { names(found.missing.iter()) };
        v1::FoundResource { resource, missing }
    };
    Ok(under.messages(move |under, found| {
        let mut resources = Vec::with_capacity(found.len());
        for found in found {
            if let Who::One(id) = &found.who {
                resources.push(resource(found, id.as_str()));
            }
        }
        let (evaluation, next_page_token) = (Some(evaluation(under.basis())), under.cursor(found));
        v1::LookupResourcesResponse { resources, evaluation, next_page_token }
    }))
}

pub(crate) async fn subjects(
    call: Call<v1::LookupSubjectsRequest>,
    contextual: Contextual,
) -> Result<Stream<Guarded<v1::LookupSubjectsResponse>>, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
    let (subject_type, subject_relation) = subject_kind(&message.subject_type).map_err(error::field)?;
    let sought = LookupQuery::Subjects {
        permission: wire::field("permission", &message.permission).map_err(error::field)?,
        resource: wire::field("resource", &message.resource).map_err(error::field)?,
        subject_type: subject_type.clone(),
        subject_relation: subject_relation.clone(),
        context: wire::context("context", &message.context).map_err(error::field)?,
        contextual,
    };
    let from = (message.consistency.as_ref(), message.page_token.as_str());
    let under = ActiveLookup::begin(&call, tenant, sought, from, message.page_size).await?;
    let relation = subject_relation.map(|relation| format!("#{relation}")).unwrap_or_default();
    let one = move |id: &str, missing: Vec<String>, excluded: Vec<v1::FoundSubject>| v1::FoundSubject {
        subject: [subject_type.as_str(), ":", id, &relation].concat(),
        missing,
        excluded,
    };
    let subject = move |found: &Found| match &found.who {
        Who::One(id) => one(id.as_str(), names(found.missing.iter()), Vec::new()),
        Who::Anyone { excluded } => {
            let excluded = excluded.iter().map(|(id, missing)| one(id.as_str(), names(missing.iter()), Vec::new()));
            one("*", names(found.missing.iter()), excluded.collect())
        }
    };
    Ok(under.messages(move |under, found| v1::LookupSubjectsResponse {
        subjects: found.iter().map(&subject).collect(),
        evaluation: Some(evaluation(under.basis())),
        next_page_token: under.cursor(found),
    }))
}

impl ActiveLookup {
    async fn begin<T>(
        call: &Call<T>,
        tenant: TenantId,
        sought: LookupQuery,
        (consistency, page_token): (Option<&v1::Consistency>, &str),
        page_size: u32,
    ) -> Result<Self, Error> {
        let beginning = if page_token.is_empty() {
            Beginning::First(call::freshness(consistency)?)
        } else if consistency.is_some_and(|consistency| consistency.mode.is_some()) {
            return Err(error::invalid(
                "consistency",
                "a page token already fixes the revision: omit one of the two fields",
            ));
        } else {
            Beginning::Behind(Cursor::parse(page_token, &tenant, &sought).map_err(|error| invalid_cursor(&error))?)
        };
        Self::begin_at(call, tenant, sought, beginning, page_size).await
    }

    /// Starts a lookup that returns at most `max` results, or all of them if that is 0.
    pub async fn begin_at<T>(
        call: &Call<T>,
        tenant: TenantId,
        sought: LookupQuery,
        beginning: Beginning,
        max: u32,
    ) -> Result<Self, Error> {
        let max = if max == 0 { usize::MAX } else { usize::try_from(max).unwrap_or(usize::MAX) };
        let begun = call.node.lookup(beginning, &tenant, (sought, max), call.deadline).await;
        let lookup = begun.map_err(|error| call.undecided(&tenant, &error))?;
        Ok(Self { call: call.with(()), lookup, tenant, rest: None })
    }

    /// Returns the query.
    pub fn sought(&self) -> &LookupQuery {
        self.lookup.sought()
    }

    /// Returns the state that the lookup is evaluated on.
    pub fn basis(&self) -> Basis<'_> {
        self.call.basis(&self.tenant, self.lookup.served())
    }

    /// Returns the next batch of results, which has just been revalidated, and its guard.
    async fn batch(&mut self) -> Result<Option<(Vec<Found>, LookupGuard)>, Error> {
        self.call.node.found(&mut self.lookup).await.map_err(|error| error::decide(&error))
    }

    /// Revalidates a part of a batch, and returns its guard.
    async fn confirm(&self, mut guard: LookupGuard, found: &[Found]) -> Result<LookupGuard, Error> {
        self.call.node.confirm_lookup(&mut guard, found).await.map_err(|error| error::decide(&error))?;
        Ok(guard)
    }

    /// Returns results that fit into one message, and their guard. They are revalidated when the connection polls for
    /// them (R7).
    async fn found(&mut self) -> Result<Option<(Vec<Found>, LookupGuard)>, Error> {
        let is_new = self.rest.is_none();
        let next = if is_new { self.batch().await? } else { self.rest.take() };
        let Some((mut found, guard)) = next else { return Ok(None) };
        let count = size::count_within(found.iter().map(unbounded_bytes), size::PART_BYTES_MAX).max(1);
        if count < found.len() {
            self.rest = Some((found.split_off(count), guard.clone()));
        }
        let guard = if is_new { guard } else { self.confirm(guard, &found).await? };
        Ok(Some((found, guard)))
    }

    /// Returns the cursor after the last result, or an empty string if that is a wildcard.
    fn cursor(&self, found: &[Found]) -> String {
        let last = found.last().and_then(|found| found.who.one());
        last.map(|id| self.cursor_after(id)).unwrap_or_default()
    }

    /// Returns the cursor that resumes the lookup after `id`.
    pub fn cursor_after(&self, id: &ObjectKey) -> String {
        self.lookup.cursor_after(id)
    }

    /// Streams the results, one batch per message.
    fn messages<T: Send + 'static, F>(self, message: F) -> Stream<Guarded<T>>
    where
        F: Fn(&Self, &[Found]) -> T + Send + 'static,
    {
        let caller = self.call.with(());
        let next = async |(mut under, message): (Box<Self>, F)| {
            let Some((found, guard)) = under.found().await? else { return Ok(None) };
            let text = under.guard(message(&under, &found), found, guard);
            Ok(Some((text, (under, message))))
        };
        caller.while_admitted(stream::try_unfold((Box::new(self), message), next).boxed())
    }

    fn guard<T>(&self, message: T, found: Vec<Found>, guard: LookupGuard) -> Guarded<T> {
        self.call.guard(message, move |node, _| node.revalidate_lookup(&guard, &found))
    }
}

/// Estimates the parts of a result that can outgrow a message. Its id cannot, because a batch has at most 256.
fn unbounded_bytes(found: &Found) -> usize {
    /// The most that an exclusion's type name and framing take.
    const EXCLUSION_BYTES_MAX: usize = 140;
    let bytes = |missing: &BTreeSet<Arc<str>>| missing.iter().map(|name| name.len() + 3).sum::<usize>();
    let excluded: usize = match &found.who {
        Who::One(_) => 0,
        Who::Anyone { excluded } => {
            excluded.iter().map(|(id, missing)| EXCLUSION_BYTES_MAX + id.as_str().len() + bytes(missing)).sum()
        }
    };
    bytes(&found.missing) + excluded
}

/// Parses a subject type with an optional userset relation: `type` or `type#relation`.
pub(crate) fn subject_kind(text: &str) -> Result<(TypeName, Option<RelationName>), FieldError> {
    Ok(match text.split_once('#') {
        None => (wire::field("subject_type", text)?, None),
        Some((object_type, relation)) => {
            (wire::field("subject_type", object_type)?, Some(wire::field("subject_type", relation)?))
        }
    })
}

fn invalid_cursor(error: &CursorError) -> Error {
    Error::new(Code::InvalidArgument, "CURSOR_INVALID", error.to_string())
}

pub(crate) fn names<'a>(names: impl Iterator<Item = &'a Arc<str>>) -> Vec<String> {
    names.map(ToString::to_string).collect()
}
