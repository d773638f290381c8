//! Lookups.

use portcullis_model::{ObjectKey, TenantId};
use portcullis_schema::Schema;
use portcullis_service::{
    ActiveLookup, Beginning, Call, CallContext, Contextual, Cursor, CursorKey, Error, Guarded, LookupQuery, Service,
    Stream, Who, error as native,
};
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::{FieldError, field as parse};
use v1::LookupPermissionship;
use v1::lookup_subjects_request::WildcardOption;

use super::{error, freshness, token};

pub(super) async fn resources(
    service: &Service,
    call: Call<v1::LookupResourcesRequest>,
    tenant: TenantId,
) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
    let message = &call.message;
    let sought = LookupQuery::Resources {
        subject: field(wire::subject("subject", message.subject.as_ref()))?,
        permission: field(parse("permission", &message.permission))?,
        object_type: field(parse("resource_object_type", &message.resource_object_type))?,
        within: None,
        context: field(wire::context("context", message.context.as_ref()))?,
        contextual: Contextual::default(),
    };
    let consistency = message.consistency.as_ref();
    let cursor = message.optional_cursor.as_ref();
    let under = begin(&call, service.cursor_key(), tenant, sought, consistency, cursor, message.optional_limit).await?;
    let looked_up_at = token(under.basis().token());
    Ok(under.each(move |under, found| {
        let id = found.who.one()?;
        let (permissionship, partial_caveat_info) = permissionship_of(found.missing.iter());
        Some(v1::LookupResourcesResponse {
            looked_up_at: looked_up_at.clone(),
            resource_object_id: id.as_str().to_owned(),
            permissionship: permissionship.into(),
            partial_caveat_info,
            after_result_cursor: Some(wire::cursor(under.cursor_after(id))),
        })
    }))
}

pub(super) async fn subjects(
    service: &Service,
    call: Call<v1::LookupSubjectsRequest>,
    tenant: TenantId,
) -> Result<Stream<Guarded<v1::LookupSubjectsResponse>>, Error> {
    let message = &call.message;
    let relation = wire::subject_relation("optional_subject_relation", &message.optional_subject_relation);
    let sought = LookupQuery::Subjects {
        permission: field(parse("permission", &message.permission))?,
        resource: field(wire::object("resource", message.resource.as_ref()))?,
        subject_type: field(parse("subject_object_type", &message.subject_object_type))?,
        subject_relation: field(relation)?,
        needs_whole_context: false,
        context: field(wire::context("context", message.context.as_ref()))?,
        contextual: Contextual::default(),
    };
    let Ok(wildcards) = WildcardOption::try_from(message.wildcard_option) else {
        let problem = format!("unknown value `{}`: see `WildcardOption`", message.wildcard_option);
        return Err(native::invalid("wildcard_option", &problem));
    };
    let with_wildcards = wildcards != WildcardOption::ExcludeWildcards;
    let consistency = message.consistency.as_ref();
    let cursor = message.optional_cursor.as_ref();
    let under =
        begin(&call, service.cursor_key(), tenant, sought, consistency, cursor, message.optional_concrete_limit)
            .await?;
    Ok(under.each(move |under, found| match &found.who {
        Who::One(id) => Some(subject(under, resolved(id.as_str(), found.missing.iter()), Vec::new(), Some(id))),
        Who::Anyone { .. } if !with_wildcards => None,
        Who::Anyone { excluded } => {
            let excluded = excluded.iter().map(|(id, missing)| resolved(id.as_str(), missing.iter())).collect();
            Some(subject(under, resolved("*", found.missing.iter()), excluded, None))
        }
    }))
}

/// Builds a response with both the current fields and the deprecated ones that older clients read.
#[expect(deprecated, reason = "older clients read them")]
fn subject(
    under: &ActiveLookup,
    subject: v1::ResolvedSubject,
    excluded: Vec<v1::ResolvedSubject>,
    after: Option<&ObjectKey>,
) -> v1::LookupSubjectsResponse {
    v1::LookupSubjectsResponse {
        looked_up_at: token(under.basis().token()),
        subject_object_id: subject.subject_object_id.clone(),
        excluded_subject_ids: excluded.iter().map(|one| one.subject_object_id.clone()).collect(),
        permissionship: subject.permissionship,
        partial_caveat_info: subject.partial_caveat_info.clone(),
        subject: Some(subject),
        excluded_subjects: excluded,
        after_result_cursor: after.map(|id| wire::cursor(under.cursor_after(id))),
    }
}

fn resolved(id: &str, missing: impl Iterator<Item = impl ToString>) -> v1::ResolvedSubject {
    let (permissionship, partial_caveat_info) = permissionship_of(missing);
    v1::ResolvedSubject { subject_object_id: id.to_owned(), permissionship: permissionship.into(), partial_caveat_info }
}

fn permissionship_of(
    missing: impl Iterator<Item = impl ToString>,
) -> (LookupPermissionship, Option<v1::PartialCaveatInfo>) {
    let partial = wire::partial(missing);
    match partial {
        None => (LookupPermissionship::HasPermission, None),
        Some(partial) => (LookupPermissionship::ConditionalPermission, Some(partial)),
    }
}

async fn begin(
    call: &CallContext,
    key: CursorKey,
    tenant: TenantId,
    sought: LookupQuery,
    consistency: Option<&v1::Consistency>,
    cursor: Option<&v1::Cursor>,
    max: u32,
) -> Result<ActiveLookup, Error> {
    let freshness = freshness(call, &tenant, consistency).await?;
    let beginning = match cursor {
        None => Beginning::First(freshness),
        Some(cursor) => {
            let cursor = Cursor::parse(&cursor.token, &tenant, &sought, &key).map_err(|error| error::cursor(&error))?;
            Beginning::After(cursor, consistency.is_some_and(|given| given.requirement.is_some()).then_some(freshness))
        }
    };
    let under = ActiveLookup::begin_at(call, key, tenant, sought, beginning, max).await?;
    check_known(under.basis().schema(), under.sought())?;
    Ok(under)
}

fn check_known(schema: Option<&Schema>, sought: &LookupQuery) -> Result<(), Error> {
    match sought {
        LookupQuery::Resources { subject, permission, object_type, .. } => {
            error::check_member(schema, object_type, permission.as_str())?;
            error::check_subject(schema, subject)
        }
        LookupQuery::Subjects { permission, resource, subject_type, subject_relation, .. } => {
            error::check_member(schema, &resource.object_type, permission.as_str())?;
            error::check_kind(schema, subject_type, subject_relation.as_ref())
        }
    }
}

fn field<T>(field: Result<T, FieldError>) -> Result<T, Error> {
    field.map_err(native::field)
}
