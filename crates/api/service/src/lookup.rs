//! Lookups of resources and subjects: [`ActiveLookup`] for every API, and the messages of `portcullis.v1`.

pub(crate) mod definite;
mod each;
pub(crate) mod lookback;
pub(crate) mod provenance;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures::stream::{self, StreamExt};
use portcullis_model::{ObjectKey, RelationName, Subject, TenantId, TypeName};
use portcullis_node::{
    Beginning, CheckError, Cursor, CursorError, CursorKey, DecideError, Found, Lookup, LookupGuard, LookupQuery, Who,
};
use portcullis_pki::ClusterKey;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::authorization::{contextual, evaluation};
use crate::call::{self, Call, CallContext};
use crate::check::Basis;
use crate::{Error, Guarded, Request, Service, Stream, error, reason, size};

/// A lookup in progress. Its results come out only as guarded messages.
pub struct ActiveLookup {
    call: CallContext,
    lookup: Lookup,
    tenant: TenantId,
    key: CursorKey,
    /// Results that have been evaluated but not sent, and their guard.
    rest: Option<(Vec<Found>, LookupGuard)>,
    /// Whether a conditional result is an error.
    is_definite: bool,
}

/// Whether the message with a lookup's last result has a page token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastToken {
    Empty,
    /// Clients of the older methods may read until a page is empty, and an empty token would start them again.
    Kept,
}

/// What the results of a lookup are for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Decision,
    /// A candidate whose check fails is marked, instead of ending the lookup.
    Report,
}

impl Service {
    pub async fn list_resources(
        &self,
        request: Request<v1::ListResourcesRequest>,
    ) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
        resources(self, Call::streamed(self, request).await?, LastToken::Empty).await
    }

    pub async fn list_subjects(
        &self,
        request: Request<v1::ListSubjectsRequest>,
    ) -> Result<Stream<Guarded<v1::LookupSubjectsResponse>>, Error> {
        subjects(self, Call::streamed(self, request).await?, LastToken::Empty).await
    }

    pub fn cursor_key(&self) -> CursorKey {
        // A node outside a cluster has nothing to look up, and must accept no cursor.
        let Some(cluster) = self.node.history().original_cluster() else {
            return CursorKey::new(&self.node.process().secret::<32>());
        };
        CursorKey::new(&ClusterKey::of(self.credentials.as_ref(), cluster).derive(cluster, "lookup cursors"))
    }
}

pub(crate) async fn resources(
    service: &Service,
    call: Call<v1::ListResourcesRequest>,
    last_token: LastToken,
) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
    resources_for(Use::Decision, service, call, last_token).await
}

pub(crate) async fn resources_for(
    purpose: Use,
    service: &Service,
    call: Call<v1::ListResourcesRequest>,
    last_token: LastToken,
) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let object_type: TypeName = wire::field("resource_type", &message.resource_type)?;
    let sought = LookupQuery::Resources {
        subject: wire::field("subject", &message.subject)?,
        permission: wire::field("permission", &message.permission)?,
        object_type: object_type.clone(),
        within: (!message.within.is_empty()).then(|| wire::field("within", &message.within)).transpose()?,
        context: wire::context("context", &message.context)?,
        contextual: contextual::parse(&message.relationships)?,
    };
    let consistency = message.consistency.as_ref();
    let mut active = ActiveLookup::begin(
        &call,
        service.cursor_key(),
        tenant,
        sought,
        consistency,
        &message.page_token,
        message.page_size,
    )
    .await?;
    if message.strict {
        active.require_known_types()?;
    }
    if purpose == Use::Report {
        active.lookup.mark_failures();
    }
    let prefix = format!("{object_type}:");
    let resource = move |found: &Found, id: &str| {
        let mut resource = String::with_capacity(prefix.len() + id.len());
        resource.push_str(&prefix);
        resource.push_str(id);
        let missing = if found.missing.is_empty() { Vec::new() } else { names(found.missing.iter()) };
        v1::FoundResource { resource, missing }
    };
    Ok(active.messages(move |active, found| {
        let mut resources = Vec::with_capacity(found.len());
        for found in found {
            if let Who::One(id) = &found.who {
                resources.push(resource(found, id.as_str()));
            }
        }
        let evaluation = Some(evaluation(active.basis()));
        let next_page_token = active.cursor(found, last_token);
        v1::LookupResourcesResponse { resources, evaluation, next_page_token }
    }))
}

pub(crate) async fn subjects(
    service: &Service,
    call: Call<v1::ListSubjectsRequest>,
    last_token: LastToken,
) -> Result<Stream<Guarded<v1::LookupSubjectsResponse>>, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let (subject_type, subject_relation) = subject_kind(&message.subject_type)?;
    let sought = LookupQuery::Subjects {
        permission: wire::field("permission", &message.permission)?,
        resource: wire::field("resource", &message.resource)?,
        subject_type: subject_type.clone(),
        subject_relation: subject_relation.clone(),
        needs_whole_context: false,
        context: wire::context("context", &message.context)?,
        contextual: contextual::parse(&message.relationships)?,
    };
    let consistency = message.consistency.as_ref();
    let active = ActiveLookup::begin(
        &call,
        service.cursor_key(),
        tenant,
        sought,
        consistency,
        &message.page_token,
        message.page_size,
    )
    .await?;
    if message.strict {
        active.require_known_types()?;
    }
    let relation = subject_relation.map_or_default(|relation| format!("#{relation}"));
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
    Ok(active.messages(move |active, found| v1::LookupSubjectsResponse {
        subjects: found.iter().map(&subject).collect(),
        evaluation: Some(evaluation(active.basis())),
        next_page_token: active.cursor(found, last_token),
    }))
}

impl ActiveLookup {
    async fn begin(
        call: &CallContext,
        key: CursorKey,
        tenant: TenantId,
        sought: LookupQuery,
        consistency: Option<&v1::Consistency>,
        page_token: &str,
        page_size: u32,
    ) -> Result<Self, Error> {
        let freshness = call::freshness(consistency)?;
        let beginning = if page_token.is_empty() {
            Beginning::First(freshness)
        } else if freshness.is_historical() {
            return Err(error::invalid(
                "consistency",
                "a page token already fixes the revision: omit the exact revision or time (`--at`)",
            ));
        } else {
            let cursor = Cursor::parse(page_token, &tenant, &sought, &key).map_err(|error| invalid_cursor(&error))?;
            Beginning::After(cursor, consistency.is_some_and(|given| given.mode.is_some()).then_some(freshness))
        };
        Self::begin_at(call, key, tenant, sought, beginning, page_size).await
    }

    fn require_known_types(&self) -> Result<(), Error> {
        let Some(schema) = self.lookup.served().schema(&self.tenant) else {
            let message = format!(
                "tenant `{}` has no schema to validate types with: write one, or turn `strict` off",
                self.tenant
            );
            // By default, the clients repeat such a lookup without `strict`.
            let metadata = [("schema".to_owned(), "missing".to_owned())].into();
            return Err(reason::TYPE_NOT_FOUND.error(message).with(|details| details.metadata = metadata));
        };
        let require = |object_type: &TypeName, relation: Option<&RelationName>| {
            let definition = schema.definition(object_type).ok_or_else(|| error::type_unknown(object_type))?;
            let Some(unknown) = relation.filter(|relation| definition.member(relation.as_str()).is_none()) else {
                return Ok(());
            };
            let message =
                format!("`{object_type}#{unknown}` is not in the schema: correct the name, or add the relation");
            Err(reason::RELATION_NOT_FOUND.error(message))
        };
        match self.sought() {
            LookupQuery::Resources { subject, object_type, within, .. } => {
                require(object_type, None)?;
                within.iter().try_for_each(|scope| require(&scope.object_type, None))?;
                match subject {
                    Subject::Object(object) => require(&object.object_type, None),
                    Subject::Userset { object, relation } => require(&object.object_type, Some(relation)),
                    Subject::Wildcard(subject_type) => require(subject_type, None),
                }
            }
            LookupQuery::Subjects { resource, subject_type, subject_relation, .. } => {
                require(&resource.object_type, None)?;
                require(subject_type, subject_relation.as_ref())
            }
        }
    }

    /// Starts a lookup that returns at most `max` results, or all of them if that is 0.
    pub async fn begin_at(
        call: &CallContext,
        key: CursorKey,
        tenant: TenantId,
        sought: LookupQuery,
        beginning: Beginning,
        max: u32,
    ) -> Result<Self, Error> {
        let max = if max == 0 { usize::MAX } else { usize::try_from(max).unwrap_or(usize::MAX) };
        let begun = call.node.checks().lookup(beginning, &tenant, sought, max, call.deadline).await;
        let lookup = begun.map_err(|error| call.undecided(&tenant, &error))?;
        Ok(Self { call: call.context(), lookup, tenant, key, rest: None, is_definite: false })
    }

    pub fn sought(&self) -> &LookupQuery {
        self.lookup.sought()
    }

    pub fn basis(&self) -> Basis<'_> {
        self.call.basis(&self.tenant, self.lookup.served())
    }

    /// Returns the next batch of results, which has just been revalidated, and its guard.
    async fn batch(&mut self) -> Result<Option<(Vec<Found>, LookupGuard)>, Error> {
        let batch = self.call.node.checks().found(&mut self.lookup).await.map_err(|error| match error {
            // A later schema lacks the permission, which adapters report as they would on a first page.
            DecideError::Check(CheckError::PermissionUnknown { .. }) => self.call.undecided(&self.tenant, &error),
            _ => error::decide(&error),
        })?;
        batch.iter().try_for_each(|(found, _)| self.require_definite(found))?;
        Ok(batch)
    }

    /// Removes revoked access from a part of a batch, and returns the guard of what remains.
    async fn confirm(&mut self, mut guard: LookupGuard, found: &mut Vec<Found>) -> Result<LookupGuard, Error> {
        let confirmed = self.call.node.checks().confirm_lookup(&mut self.lookup, &mut guard, found).await;
        confirmed?;
        self.require_definite(found)?;
        Ok(guard)
    }

    /// Returns results that fit into one message, and their guard. They are revalidated when the connection polls for
    /// them (R7).
    async fn found(&mut self) -> Result<Option<(Vec<Found>, LookupGuard)>, Error> {
        loop {
            let is_new = self.rest.is_none();
            let next = if is_new { self.batch().await? } else { self.rest.take() };
            let Some((mut found, guard)) = next else { return Ok(None) };
            let count = size::count_within(found.iter().map(unbounded_bytes), size::PART_BYTES_MAX).max(1);
            if count < found.len() {
                self.rest = Some((found.split_off(count), guard.clone()));
            }
            let guard = if is_new { guard } else { self.confirm(guard, &mut found).await? };
            if !found.is_empty() {
                return Ok(Some((found, guard)));
            }
        }
    }

    /// Returns the cursor after the results that were taken last, or an empty string if none follow.
    fn cursor(&self, found: &[Found], last_token: LastToken) -> String {
        let has_more = self.rest.is_some() || !self.lookup.is_exhausted();
        if !has_more && last_token != LastToken::Kept {
            return String::new();
        }
        let last = found.last().and_then(|found| found.who.one());
        last.map_or_default(|id| self.cursor_after(id))
    }

    pub fn cursor_after(&self, id: &ObjectKey) -> String {
        self.lookup.cursor_after(id, &self.key)
    }

    /// Streams the results, one batch per message.
    fn messages<T: Send + 'static, F>(self, message: F) -> Stream<Guarded<T>>
    where
        F: Fn(&Self, &[Found]) -> T + Send + 'static,
    {
        let caller = self.call.context();
        let next = async |(mut active, message): (Box<Self>, F)| {
            let Some((found, guard)) = active.found().await? else { return Ok(None) };
            let text = active.guard(message(&active, &found), found, guard);
            Ok(Some((text, (active, message))))
        };
        caller.while_admitted(stream::try_unfold((Box::new(self), message), next).boxed())
    }

    fn guard<T>(&self, message: T, found: Vec<Found>, guard: LookupGuard) -> Guarded<T> {
        let guard = Mutex::new(guard);
        self.call.guard(message, move |node, _| {
            guard.lock().is_ok_and(|mut guard| node.checks().revalidate_lookup(&mut guard, &found))
        })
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
    reason::CURSOR_INVALID.error(error.to_string())
}

pub(crate) fn names<'a>(names: impl Iterator<Item = &'a Arc<str>>) -> Vec<String> {
    names.map(ToString::to_string).collect()
}
