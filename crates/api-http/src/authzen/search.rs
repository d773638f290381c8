//! Searches for subjects, resources and actions. Conditional results are left out, because they evaluate to `false`.

use axum::response::{IntoResponse, Response};
use futures::TryStreamExt;
use portcullis_model::ObjectKey;
use portcullis_service::error::Cause;
use portcullis_service::{Error, Guarded, Service, Stream};
use portcullis_wire::v1;
use serde_json::{Value, json};

use super::query::{self, Problem, Query};
use super::{Caller, with};
use crate::failure::Failure;

/// The default and maximum number of results on a page.
const PAGE_SIZE_MAX: u32 = 1_000;

/// The size of a page, and the token after which it begins.
type Page = (u32, String);

pub(super) fn subject_lookup(query: &Query) -> Result<Option<v1::LookupSubjectsRequest>, Failure> {
    let (parts, (page_size, page_token)) = (query.parts(), page(query));
    let fields = known(query::all([parts.subject_type(), parts.permission(), parts.resource(), parts.context()]))?;
    Ok(fields.map(|[subject_type, permission, resource, context]| v1::LookupSubjectsRequest {
        permission,
        resource,
        subject_type,
        context,
        page_size,
        page_token,
        ..Default::default()
    }))
}

pub(super) fn resource_lookup(query: &Query) -> Result<Option<v1::LookupResourcesRequest>, Failure> {
    let (parts, (page_size, page_token)) = (query.parts(), page(query));
    let fields = known(query::all([parts.subject(), parts.permission(), parts.resource_type(), parts.context()]))?;
    Ok(fields.map(|[subject, permission, resource_type, context]| v1::LookupResourcesRequest {
        subject,
        permission,
        resource_type,
        context,
        page_size,
        page_token,
        ..Default::default()
    }))
}

pub(super) fn action_lookup(query: &Query) -> Result<Option<(v1::LookupPermissionsRequest, Page)>, Failure> {
    let parts = query.parts();
    let fields = known(query::all([parts.subject(), parts.resource(), parts.context()]))?;
    Ok(fields.map(|[subject, resource, context]| {
        (v1::LookupPermissionsRequest { subject, resource, context, ..Default::default() }, page(query))
    }))
}

pub(super) async fn subjects(
    service: &Service,
    caller: Caller,
    lookup: Option<v1::LookupSubjectsRequest>,
) -> Result<Response, Failure> {
    let Some(lookup) = lookup else { return nothing(service, caller).await };
    let size = lookup.page_size;
    let found = service.lookup_subjects(with(caller, lookup)).await;
    collect(found, size, |batch| (batch.subjects.iter().map(subject).collect(), batch.next_page_token)).await
}

pub(super) async fn resources(
    service: &Service,
    caller: Caller,
    lookup: Option<v1::LookupResourcesRequest>,
) -> Result<Response, Failure> {
    let Some(lookup) = lookup else { return nothing(service, caller).await };
    let size = lookup.page_size;
    let resource = |found: &v1::FoundResource| found.missing.is_empty().then(|| entity(&found.resource));
    let found = service.lookup_resources(with(caller, lookup)).await;
    collect(found, size, |batch| (batch.resources.iter().map(resource).collect(), batch.next_page_token)).await
}

pub(super) async fn actions(
    service: &Service,
    caller: Caller,
    lookup: Option<(v1::LookupPermissionsRequest, Page)>,
) -> Result<Response, Failure> {
    let Some((lookup, (size, after))) = lookup else { return nothing(service, caller).await };
    let respond = |found: v1::LookupPermissionsResponse| {
        // The names are sorted, so the last name of a page is its token.
        let later: Vec<&String> = found.permissions.iter().filter(|name| **name > after).collect();
        let (names, rest) = later.split_at(later.len().min(size as usize));
        let token = names.last().filter(|_| !rest.is_empty()).map_or("", |last| last.as_str());
        results(&names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>(), token)
    };
    match service.lookup_permissions(with(caller, lookup)).await {
        Ok(found) => Ok(found.map(respond).into_response()),
        Err(error) => empty_if_unknown(error),
    }
}

/// Joins the batches of a lookup into a page. `convert` returns a batch's results, or `None` for a conditional one, and
/// its token.
async fn collect<T>(
    batches: Result<Stream<Guarded<T>>, Error>,
    size: u32,
    convert: impl Fn(T) -> (Vec<Option<Value>>, String),
) -> Result<Response, Failure> {
    let batches = async { batches?.try_collect::<Vec<_>>().await }.await;
    let respond = |batches: Vec<T>| {
        let (mut found, mut token) = (Vec::new(), String::new());
        for (more, next) in batches.into_iter().map(convert) {
            found.extend(more);
            token = next;
        }
        let token = if found.len() < size as usize { "" } else { &token };
        results(&found.into_iter().flatten().collect::<Vec<_>>(), token)
    };
    match batches {
        Ok(batches) => Ok(Guarded::all(batches).map(respond).into_response()),
        Err(error) => empty_if_unknown(error),
    }
}

/// Returns an empty page, if the caller may search.
async fn nothing(service: &Service, caller: Caller) -> Result<Response, Failure> {
    let authorized = service.batch_check(with(caller, v1::BatchCheckRequest::default())).await?;
    Ok(authorized.map(|_| results(&[], "")).into_response())
}

fn empty_if_unknown(error: Error) -> Result<Response, Failure> {
    match error.details().cause {
        Some(Cause::TypeUnknown(_) | Cause::PermissionUnknown(..)) => Ok(results(&[], "")),
        _ => Err(error.into()),
    }
}

fn known<T>(fields: Result<T, Problem>) -> Result<Option<T>, Failure> {
    match fields {
        Ok(fields) => Ok(Some(fields)),
        Err(Problem::Unknown(_)) => Ok(None),
        Err(problem @ Problem::Malformed(_)) => Err(problem.into_failure()),
    }
}

fn page(query: &Query) -> Page {
    let page = query.page.as_ref();
    let limit = page.and_then(|page| page.limit).filter(|limit| *limit > 0).unwrap_or(PAGE_SIZE_MAX);
    (limit.min(PAGE_SIZE_MAX), page.and_then(|page| page.token.clone()).unwrap_or_default())
}

fn subject(found: &v1::FoundSubject) -> Option<Value> {
    found.missing.is_empty().then(|| match found.subject.strip_suffix(":*") {
        None => entity(&found.subject),
        Some(kind) => {
            let excluded: Vec<Value> = found.excluded.iter().map(|one| entity(&one.subject)["id"].take()).collect();
            json!({"type": kind, "id": "*", "properties": {"wildcard": true, "excluded": excluded}})
        }
    })
}

fn entity(object: &str) -> Value {
    let (kind, id) = object.split_once(':').unwrap_or_default();
    // The pseudonym of an erased subject is not a valid id, and stays as it is.
    json!({"type": kind, "id": ObjectKey::new(id).as_ref().map_or(id.into(), ObjectKey::unescape)})
}

fn results(results: &[Value], next_token: &str) -> Response {
    crate::json(json!({"page": {"next_token": next_token, "count": results.len()}, "results": results}).to_string())
}
