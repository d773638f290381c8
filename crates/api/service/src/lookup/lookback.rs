//! `LookupPastSubjects` of `portcullis.v1.Authorization`: which subjects had a permission during a past interval, and
//! when.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use portcullis_model::{GroupId, Object, Subject, TenantId};
use portcullis_node::{Access, AccessInterval, Lookback, LookbackQuery, Point, When};
use portcullis_wire::{self as wire, Freshness, v1};

use crate::auth::Handle;
use crate::authorization::step_texts;
use crate::call::Call;
use crate::explanations::use_stored_names;
use crate::lookup::{names, subject_kind};
use crate::{Error, Service, Stream, error, reason, size};

pub(crate) async fn past_subjects(
    service: &Service,
    call: Call<v1::LookupPastSubjectsRequest>,
) -> Result<Stream<v1::LookupPastSubjectsResponse>, Error> {
    let group = call.node.group_id();
    let parts = move |intervals: Vec<AccessInterval>| {
        let parts = size::split(intervals.iter().map(|interval| past_subject(group, interval)).collect());
        stream::iter(parts)
            .map(|subjects| Ok::<_, Error>(v1::LookupPastSubjectsResponse { subjects, access: Vec::new() }))
    };
    Ok(intervals(service, &call).await?.0.map_ok(parts).try_flatten().boxed())
}

/// Returns the access intervals in batches, ordered by their end, and the last point of the period.
pub(super) async fn intervals(
    service: &Service,
    call: &Call<v1::LookupPastSubjectsRequest>,
) -> Result<(Stream<Vec<AccessInterval>>, Point), Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let kind = (!message.subject_type.is_empty()).then(|| subject_kind(&message.subject_type));
    let permission = wire::field("permission", &message.permission)?;
    let resource: Object = wire::field("resource", &message.resource)?;
    let kind = kind.transpose()?;
    let token_groups = match &kind {
        Some((_, Some(_))) => BTreeSet::new(),
        kind => {
            service.token_groups(&tenant, &resource.object_type, kind.as_ref().map(|(subject_type, _)| subject_type))
        }
    };
    let context = wire::context("context", &message.context)?;
    let query = LookbackQuery { permission, resource, kind, token_groups, context };
    let first = message.first.as_ref().map(|first| when("first", Some(first))).transpose()?;
    let last = when("last", message.last.as_ref())?;
    let unknown = unknown_kind(&call.node, &tenant, &query);
    let begun = call.node.checks().start_lookback(&tenant, query, first, last, call.deadline).await;
    let lookback = begun.map_err(|problem| call.record_failure(error::lookback(&problem)))?;
    // History is immutable, so results need no revalidation before they are sent.
    let next = async |(node, mut lookback, unknown): (Handle, Lookback, Option<Error>)| {
        let found = node.checks().intervals(&mut lookback).await?;
        // Grants and earlier schemas may use a type that the schema lacks, so only an empty result is suspect.
        if found.is_none()
            && let Some(unknown) = unknown
        {
            return Err(unknown);
        }
        Ok::<_, Error>(found.map(|intervals| (intervals, (node, lookback, None))))
    };
    let schema = call.published_schema(&tenant);
    let renamed = move |mut intervals: Vec<AccessInterval>| {
        for interval in &mut intervals {
            use_stored_names(schema.as_ref(), &mut interval.access.steps);
        }
        intervals
    };
    let end = lookback.end();
    Ok((stream::try_unfold((call.node.clone(), lookback, unknown), next).map_ok(renamed).boxed(), end))
}

/// Returns the error for a subject type or relation that the tenant's schema lacks.
fn unknown_kind(node: &Handle, tenant: &TenantId, query: &LookbackQuery) -> Option<Error> {
    let (subject_type, relation) = query.kind.as_ref()?;
    let schema = node.published_schema(tenant)?;
    let Some(definition) = schema.definition(subject_type) else { return Some(error::type_unknown(subject_type)) };
    let relation = relation.as_ref().filter(|relation| definition.member(relation.as_str()).is_none())?;
    let message = format!("definition `{subject_type}` has no relation `{relation}`: correct the name, or add it");
    Some(reason::RELATION_NOT_FOUND.error(message))
}

/// Parses an endpoint of the interval: a past revision or time, or the present.
fn when(field: &str, consistency: Option<&v1::Consistency>) -> Result<When, Error> {
    match wire::freshness(consistency).map_err(|problem| error::field(problem.within(field)))? {
        Freshness::Linearizable => Ok(When::Now),
        Freshness::Exactly(token) => Ok(When::Revision(token)),
        Freshness::ExactlyAt(time) => Ok(When::Time(time)),
        Freshness::FailClosed | Freshness::AtLeast(_) | Freshness::MinimizeLatency => Err(error::invalid(
            field,
            "this mode does not identify a point in time: use `at_exact`, `at_exact_time` or `linearizable`",
        )),
    }
}

pub(super) fn past_subject(
    group: GroupId,
    AccessInterval { subject, access, since, until }: &AccessInterval,
) -> v1::PastSubject {
    let found = |subject: &Subject, missing: &BTreeSet<Arc<str>>| v1::FoundSubject {
        subject: subject.to_string(),
        missing: names(missing.iter()),
        excluded: Vec::new(),
    };
    let Access { missing, excluded, steps, truncated } = access;
    let (steps, is_cut) = step_texts(steps);
    let excluded = excluded.iter().map(|(subject, missing)| found(subject, missing)).collect();
    let wire_point = |point: Point| v1::Moment {
        time: Some(wire::wire_timestamp(point.time)),
        position: Some(wire::position(group, point.revision)),
    };
    v1::PastSubject {
        subject: Some(v1::FoundSubject { excluded, ..found(subject, missing) }),
        since: since.map(wire_point),
        until: until.map(wire_point),
        steps,
        truncated: *truncated || is_cut,
    }
}
