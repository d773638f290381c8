//! Checks.

use portcullis_eval::TraceStep;
use portcullis_model::{Contextual, TenantId, limit};
use portcullis_schema::Schema;
use portcullis_service::{
    Answer, Basis, Call, CheckError, CheckQuery, Decision, Error, Guarded, Service, error as native, size,
};
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::{FieldError, Message, wire_timestamp};
use tonic::Status;
use v1::check_bulk_permissions_pair::Response as Pair;
use v1::check_permission_response::Permissionship;

use super::{error, freshness, token, trace};

pub(super) async fn one(
    service: &Service,
    call: &Call<v1::CheckPermissionRequest>,
    tenant: TenantId,
) -> Result<Guarded<v1::CheckPermissionResponse>, Error> {
    let message = &call.message;
    let question = CheckQuery {
        subject: field(wire::subject("subject", message.subject.as_ref()))?,
        permission: field(portcullis_wire::field("permission", &message.permission))?,
        resource: field(wire::object("resource", message.resource.as_ref()))?,
        context: field(wire::context("context", message.context.as_ref()))?,
        contextual: Contextual::default(),
    };
    let freshness = freshness(call, &tenant, message.consistency.as_ref()).await?;
    let respond = |basis: Basis<'_>, question: &CheckQuery, answer: &Answer, step: Option<&TraceStep>| {
        check_known(basis.schema(), question)?;
        let expires = if answer.is_guarded() { step.and_then(|step| step.expires) } else { None };
        let traced = if message.with_tracing { step } else { None };
        Ok(trace::fitted(v1::CheckPermissionResponse {
            checked_at: token(basis.token()),
            permissionship: permissionship(answer).into(),
            partial_caveat_info: missing(answer),
            debug_trace: traced.map(|step| trace::debug(basis.schema(), message.subject.as_ref(), step)),
            optional_expires_at: expires.map(wire_timestamp),
        }))
    };
    service.decide_traced(call, tenant, question, freshness, message.with_tracing, respond).await
}

pub(super) async fn many(
    call: Call<v1::CheckBulkPermissionsRequest>,
    tenant: TenantId,
) -> Result<Guarded<v1::CheckBulkPermissionsResponse>, Error> {
    let items = &call.message.items;
    let parse = |(index, item)| self::item(item).map_err(|error| error.within(&format!("items[{index}]")));
    let questions: Vec<CheckQuery> = field(items.iter().enumerate().map(parse).collect())?;
    let freshness = freshness(&call, &tenant, call.message.consistency.as_ref()).await?;
    let query = (tenant, questions, freshness);
    if !call.message.with_tracing {
        return call.decide_all(query, |basis, questions, answers| bulk(basis, items, questions, answers)).await;
    }
    let decided = call.decide_all_traced(query, |basis, questions, answers, steps| {
        let mut response = bulk(basis, items, questions, answers);
        let mut bytes = response.encoded_len();
        for ((pair, item), step) in response.pairs.iter_mut().zip(items).zip(steps) {
            if let (Some(Pair::Item(result)), Some(step)) = (&mut pair.response, step) {
                let debug = trace::debug(basis.schema(), item.subject.as_ref(), step);
                bytes += size::of_item(&debug);
                if bytes > limit::MESSAGE_BYTES_MAX {
                    return None;
                }
                result.debug_trace = Some(debug);
            }
        }
        Some(response)
    });
    decided.await
}

fn bulk(
    basis: Basis<'_>,
    items: &[v1::CheckBulkPermissionsRequestItem],
    questions: &[CheckQuery],
    answers: &[Result<Answer, CheckError>],
) -> v1::CheckBulkPermissionsResponse {
    let results = items.iter().zip(questions).zip(answers);
    let pairs = results.map(|((item, question), answer)| v1::CheckBulkPermissionsPair {
        request: Some(item.clone()),
        response: Some(pair(basis, question, answer)),
    });
    let mut response = v1::CheckBulkPermissionsResponse { checked_at: token(basis.token()), pairs: pairs.collect() };
    // Pairs are in the order of the request, so its copies are dispensable.
    if !size::fits(&response) {
        for pair in &mut response.pairs {
            pair.request = None;
        }
    }
    if !size::fits(&response) {
        for pair in &mut response.pairs {
            if let Some(Pair::Error(error)) = &mut pair.response {
                error.details.clear();
                error.message.truncate(error.message.floor_char_boundary(size::BATCH_ERROR_BYTES_MAX));
            }
        }
    }
    response
}

fn pair(basis: Basis<'_>, question: &CheckQuery, answer: &Result<Answer, CheckError>) -> Pair {
    let answer = answer.as_ref().map_err(|error| basis.error(error));
    match answer.and_then(|answer| check_known(basis.schema(), question).map(|()| answer)) {
        Ok(answer) => Pair::Item(v1::CheckBulkPermissionsResponseItem {
            permissionship: permissionship(answer).into(),
            partial_caveat_info: missing(answer),
            debug_trace: None,
        }),
        Err(problem) => failed(&error::status(problem)),
    }
}

fn item(item: &v1::CheckBulkPermissionsRequestItem) -> Result<CheckQuery, FieldError> {
    Ok(CheckQuery {
        subject: wire::subject("subject", item.subject.as_ref())?,
        permission: portcullis_wire::field("permission", &item.permission)?,
        resource: wire::object("resource", item.resource.as_ref())?,
        context: wire::context("context", item.context.as_ref())?,
        contextual: Contextual::default(),
    })
}

/// Rejects types and permissions that are not in the schema. A successful check implies that the permission is in the
/// schema, unless only a role names it.
fn check_known(schema: Option<&Schema>, question: &CheckQuery) -> Result<(), Error> {
    error::check_member(schema, &question.resource.object_type, question.permission.as_str())?;
    error::check_subject(schema, &question.subject)
}

fn field<T>(field: Result<T, FieldError>) -> Result<T, Error> {
    field.map_err(native::field)
}

fn permissionship(answer: &Answer) -> Permissionship {
    match answer.decision {
        Decision::Allow => Permissionship::HasPermission,
        Decision::Deny => Permissionship::NoPermission,
        Decision::Conditional(_) => Permissionship::ConditionalPermission,
    }
}

fn missing(answer: &Answer) -> Option<v1::PartialCaveatInfo> {
    match &answer.decision {
        Decision::Conditional(missing) => wire::partial(missing.iter()),
        Decision::Allow | Decision::Deny => None,
    }
}

/// Converts the error of one item of a bulk check.
#[expect(clippy::default_trait_access, reason = "the type cannot be named outside the crate that defines the messages")]
fn failed(status: &Status) -> Pair {
    let mut answered = Pair::Error(Default::default());
    if let Pair::Error(error) = &mut answered {
        error.merge(status.details()).expect("INVARIANT: the details are an encoded `google.rpc.Status`");
        error.code = status.code() as i32;
        status.message().clone_into(&mut error.message);
    }
    answered
}
