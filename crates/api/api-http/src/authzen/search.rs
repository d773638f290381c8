//! Searches for subjects, resources and actions. Conditional results are left out, because they evaluate to `false`.

use axum::response::{IntoResponse, Response};
use futures::{TryFutureExt, TryStreamExt};
use portcullis_model::ObjectKey;
use portcullis_service::error::Cause;
use portcullis_service::{Error, Guarded, Service, Stream};
use portcullis_wire::v1;
use serde_json::{Value, json};

use super::page::Page;
use super::query::{self, Problem, Query};
use super::{Caller, with};
use crate::failure::Failure;

/// Naming the mode keeps the cursor of a historical lookup from giving the past.
const LINEARIZABLE: v1::Consistency = v1::Consistency { mode: Some(v1::consistency::Mode::Linearizable(true)) };

/// The lookup that answers a search, or `None` if the search has a name that nothing here can have.
type Lookup<T> = Option<(T, Page)>;

pub(super) fn subject_lookup(query: &Query) -> Result<Lookup<v1::ListSubjectsRequest>, Failure> {
    let parts = query.parts();
    let fields = known(query, [parts.subject_type(), parts.permission(), parts.resource(), parts.context()])?;
    Ok(fields.map(|([subject_type, permission, resource, context], page)| {
        let page_size = page.size;
        let page_token = page.after.clone();
        let lookup = v1::ListSubjectsRequest { permission, resource, subject_type, context, ..Default::default() };
        (v1::ListSubjectsRequest { page_size, page_token, consistency: Some(LINEARIZABLE), ..lookup }, page)
    }))
}

pub(super) fn resource_lookup(query: &Query) -> Result<Lookup<v1::ListResourcesRequest>, Failure> {
    let parts = query.parts();
    let fields = known(query, [parts.subject(), parts.permission(), parts.resource_type(), parts.context()])?;
    Ok(fields.map(|([subject, permission, resource_type, context], page)| {
        let page_size = page.size;
        let page_token = page.after.clone();
        let lookup = v1::ListResourcesRequest { subject, permission, resource_type, context, ..Default::default() };
        (v1::ListResourcesRequest { page_size, page_token, consistency: Some(LINEARIZABLE), ..lookup }, page)
    }))
}

pub(super) fn action_lookup(query: &Query) -> Result<Lookup<v1::LookupPermissionsRequest>, Failure> {
    let parts = query.parts();
    let fields = known(query, [parts.subject(), parts.resource(), parts.context()])?;
    Ok(fields.map(|([subject, resource, context], page)| {
        (v1::LookupPermissionsRequest { subject, resource, context, ..Default::default() }, page)
    }))
}

pub(super) async fn subjects(
    service: &Service,
    caller: Caller,
    lookup: Lookup<v1::ListSubjectsRequest>,
) -> Result<Response, Failure> {
    let Some((lookup, page)) = lookup else { return nothing(service, caller).await };
    let found = service.list_subjects(with(caller, lookup));
    collect(found, &page, |batch| (batch.subjects.iter().map(subject).collect(), batch.next_page_token)).await
}

pub(super) async fn resources(
    service: &Service,
    caller: Caller,
    lookup: Lookup<v1::ListResourcesRequest>,
) -> Result<Response, Failure> {
    let Some((lookup, page)) = lookup else { return nothing(service, caller).await };
    let resource = |found: &v1::FoundResource| found.missing.is_empty().then(|| entity(&found.resource));
    let found = service.list_resources(with(caller, lookup));
    collect(found, &page, |batch| (batch.resources.iter().map(resource).collect(), batch.next_page_token)).await
}

pub(super) async fn actions(
    service: &Service,
    caller: Caller,
    lookup: Lookup<v1::LookupPermissionsRequest>,
) -> Result<Response, Failure> {
    let Some((lookup, page)) = lookup else { return nothing(service, caller).await };
    let respond = |found: v1::LookupPermissionsResponse| {
        // The names are sorted, so the last name of a page is its token.
        let later: Vec<&String> = found.permissions.iter().filter(|name| **name > page.after).collect();
        let (names, rest) = later.split_at(later.len().min(page.size as usize));
        let token = if rest.is_empty() { "" } else { names.last().map_or("", |last| last.as_str()) };
        results(&names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>(), &page.token(token))
    };
    match service.lookup_permissions(with(caller, lookup)).await {
        Ok(found) => Ok(found.map(respond).into_response()),
        Err(error) => empty_if_unknown(error),
    }
}

/// Joins the batches of a lookup into a page. `convert` returns a batch's results, or `None` for a conditional one, and
/// its token.
async fn collect<T>(
    look_up: impl Future<Output = Result<Stream<Guarded<T>>, Error>>,
    page: &Page,
    convert: impl Fn(T) -> (Vec<Option<Value>>, String),
) -> Result<Response, Failure> {
    let respond = |batches: Vec<T>| {
        let mut found = Vec::new();
        let mut token = String::new();
        for (more, next) in batches.into_iter().map(&convert) {
            found.extend(more);
            token = next;
        }
        let token = if found.len() < page.size as usize { "" } else { &token };
        results(&found.into_iter().flatten().collect::<Vec<_>>(), &page.token(token))
    };
    match look_up.and_then(TryStreamExt::try_collect).await {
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

/// Returns the fields of a search and its page, unless a field has an unknown name.
fn known<const N: usize>(query: &Query, fields: [Result<String, Problem>; N]) -> Result<Lookup<[String; N]>, Failure> {
    match query::all(fields) {
        Ok(fields) => Page::of(query, &fields).map(|page| Some((fields, page))),
        // No token was issued for such a search.
        Err(Problem::Unknown(_)) => Page::of(query, &[]).map(|_| None),
        Err(problem @ Problem::Malformed(_)) => Err(problem.into_failure()),
    }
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
