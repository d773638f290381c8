//! Lookups of resources and subjects: [`ActiveLookup`] for every API, and the messages of `portcullis.v1.Authorization`.

pub(crate) mod lookback;

use std::collections::{BTreeSet, VecDeque};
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
    rest: Option<(VecDeque<Found>, LookupGuard)>,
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
    let resource = move |found: &Found, id: &ObjectKey| v1::FoundResource {
        resource: [object_type.as_str(), id.as_str()].join(":"),
        missing: if found.missing.is_empty() { Vec::new() } else { names(found.missing.iter()) },
    };
    Ok(under.messages(move |under, found| {
        let mut resources = Vec::with_capacity(found.len());
        for found in found {
            if let Who::One(id) = &found.who {
                resources.push(resource(found, id));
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

    /// Returns up to `max` results that fit into one message, and their guard. They are revalidated when the connection
    /// polls for them (R7).
    async fn found(&mut self, max: usize) -> Result<Option<(Vec<Found>, LookupGuard)>, Error> {
        let is_new = self.rest.as_ref().is_none_or(|(rest, _)| rest.is_empty());
        if is_new {
            let next = self.call.node.found(&mut self.lookup).await.map_err(|error| error::decide(&error))?;
            self.rest = next.map(|(found, guard)| (found.into(), guard));
        }
        let Some((rest, guard)) = &mut self.rest else { return Ok(None) };
        let count = size::count_within(rest.iter().take(max).map(unbounded_bytes), size::PART_BYTES_MAX);
        let count = count.max(1).min(max).min(rest.len());
        let (found, mut guard): (Vec<Found>, _) = (rest.drain(..count).collect(), guard.clone());
        if !is_new {
            self.call.node.confirm_lookup(&mut guard, &found).await.map_err(|error| error::decide(&error))?;
        }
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
            let Some((found, guard)) = under.found(usize::MAX).await? else { return Ok(None) };
            let text = under.guard(message(&under, &found), found, guard);
            Ok(Some((text, (under, message))))
        };
        caller.while_admitted(stream::try_unfold((Box::new(self), message), next).boxed())
    }

    /// Streams the results, one per message, without those for which `message` returns `None`. A slow reader may delay
    /// them, so each is revalidated when it is polled (R7).
    pub fn each<T: Send + 'static, F>(self, message: F) -> Stream<Guarded<T>>
    where
        F: Fn(&Self, &Found) -> Option<T> + Send + 'static,
    {
        let caller = self.call.with(());
        let next = async |(mut under, message): (Box<Self>, F)| {
            while let Some((found, guard)) = under.found(1).await? {
                if let Some(text) = message(&under, &found[0]) {
                    return Ok(Some((under.guard(text, found, guard), (under, message))));
                }
            }
            Ok::<_, Error>(None)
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
