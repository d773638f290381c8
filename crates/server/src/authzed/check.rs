//! Checks.

use std::sync::Arc;

use portcullis_eval::Step;
use portcullis_model::{TenantId, limit};
use portcullis_node::{Answer, CheckError, CheckQuery, DecideError, Decision, Freshness, Served, Traced};
use portcullis_schema::Schema;
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::{FieldError, wire_timestamp};
use tonic::{Code, Response, Status};
use v1::check_bulk_permissions_pair::Response as Pair;
use v1::check_permission_response::Permissionship;

use super::{error, freshness, token, trace};
use crate::call::Call;
use crate::signals::Signals;
use crate::{meter, response_guard};

pub(super) async fn one(
    call: Call<v1::CheckPermissionRequest>,
    tenant: TenantId,
    signals: &Signals,
) -> Result<Response<v1::CheckPermissionResponse>, Status> {
    let message = &call.message;
    let question = CheckQuery {
        subject: field(wire::subject("subject", message.subject.as_ref()))?,
        permission: field(portcullis_wire::field("permission", &message.permission))?,
        resource: field(wire::object("resource", message.resource.as_ref()))?,
        context: field(wire::context("context", message.context.as_ref()))?,
    };
    let freshness = freshness(message.consistency.as_ref())?;
    let Answered { answer, served, step } = decide(&call, freshness, &tenant, &question, message.with_tracing).await?;
    check_known(served.schema(&tenant), &question)?;
    call.record(&tenant, &question, &answer, &served);
    signals.note(&tenant, &question, &answer, &served);
    let expires = step.as_ref().filter(|_| answer.is_guarded()).and_then(|step| step.expires);
    let traced = step.filter(|_| message.with_tracing);
    let admits = call.revalidate_admission();
    let mut response = Response::new(v1::CheckPermissionResponse {
        checked_at: token(&call.node, &served),
        permissionship: permissionship(&answer).into(),
        partial_caveat_info: missing(&answer),
        debug_trace: traced.map(|step| trace::debug(served.schema(&tenant), message.subject.as_ref(), &step)),
        optional_expires_at: expires.map(wire_timestamp),
    });
    if answer.is_guarded() {
        let (node, deadline, decided) = (call.node, call.deadline, [(question, answer.decision)]);
        response_guard::guard(&mut response, move || {
            admits() && node.revalidate_decisions(&served, &tenant, &decided, deadline)
        });
    }
    Ok(response)
}

/// A decision, with its trace if one was requested or is needed to compute the expiry.
struct Answered {
    answer: Answer,
    served: Served,
    step: Option<Step>,
}

async fn decide<T>(
    call: &Call<T>,
    freshness: Freshness,
    tenant: &TenantId,
    question: &CheckQuery,
    with_tracing: bool,
) -> Result<Answered, Status> {
    let told = |error: &DecideError| call.hinted(error::decide(&call.node, tenant, error));
    if !with_tracing {
        let answered = call.node.check(freshness, tenant, question, call.deadline).await;
        meter::decided(&answered);
        let (answer, served) = answered.map_err(|error| told(&error))?;
        if !answer.ends || !answer.is_guarded() {
            return Ok(Answered { answer, served, step: None });
        }
    }
    let traced = call.node.trace(freshness, tenant, question, call.deadline).await;
    let (Traced { answer, step, truncated }, served) = traced.map_err(|error| told(&error))?;
    if truncated && with_tracing {
        return Err(too_large());
    }
    Ok(Answered { answer, served, step: Some(step).filter(|_| !truncated) })
}

fn too_large() -> Status {
    let message = "the trace has more than 1,000 steps or is more than 45 levels deep: omit `with_tracing`, or check a part \
     of the permission";
    crate::error::status(Code::ResourceExhausted, "TRACE_TOO_LARGE", message.to_owned())
}

pub(super) async fn many(
    call: Call<v1::CheckBulkPermissionsRequest>,
    tenant: TenantId,
) -> Result<Response<v1::CheckBulkPermissionsResponse>, Status> {
    let items = &call.message.items;
    if items.len() > limit::BATCH_CHECKS_MAX {
        return Err(crate::error::too_many("checks", items.len(), limit::BATCH_CHECKS_MAX));
    }
    if call.message.with_tracing {
        return Err(crate::error::invalid("with_tracing", "bulk checks cannot be traced: call `CheckPermission`"));
    }
    let parse = |(nth, item)| self::item(item).map_err(|error| error.within(&format!("items[{nth}]")));
    let questions: Vec<CheckQuery> = field(items.iter().enumerate().map(parse).collect())?;
    let freshness = freshness(call.message.consistency.as_ref())?;
    let answered = call.node.check_all(freshness, &tenant, &questions, call.deadline).await;
    let (answers, served) = answered.map_err(|error| call.hinted(error::decide(&call.node, &tenant, &error)))?;
    meter::served(served.by);
    answers.iter().for_each(meter::checked);
    call.record_all(&tenant, questions.iter().zip(&answers), &served);
    let schema = served.schema(&tenant);
    let pair = |(item, (question, answer)): (&v1::CheckBulkPermissionsRequestItem, _)| {
        let answer: &Result<Answer, CheckError> = answer;
        let answer = answer.as_ref().map_err(|error| error::check(&call.node, &tenant, error));
        let answer = answer.and_then(|answer| check_known(schema, question).map(|()| answer));
        let response = match answer {
            Ok(answer) => Pair::Item(v1::CheckBulkPermissionsResponseItem {
                permissionship: permissionship(answer).into(),
                partial_caveat_info: missing(answer),
                debug_trace: None,
            }),
            Err(status) => failed(&status),
        };
        v1::CheckBulkPermissionsPair { request: Some(item.clone()), response: Some(response) }
    };
    let pairs = items.iter().zip(questions.iter().zip(&answers)).map(pair).collect();
    let checked_at = token(&call.node, &served);
    let admits = call.revalidate_admission();
    let mut response = Response::new(v1::CheckBulkPermissionsResponse { checked_at, pairs });
    let decided = questions.into_iter().zip(answers).filter_map(|(question, answer)| Some((question, answer.ok()?)));
    let decided = decided.filter(|(_, answer)| answer.is_guarded());
    let decided: Arc<[_]> = decided.map(|(question, answer)| (question, answer.decision)).collect();
    let (node, deadline) = (call.node, call.deadline);
    response_guard::guard(&mut response, move || {
        admits() && node.revalidate_decisions(&served, &tenant, &decided, deadline)
    });
    Ok(response)
}

fn item(item: &v1::CheckBulkPermissionsRequestItem) -> Result<CheckQuery, FieldError> {
    Ok(CheckQuery {
        subject: wire::subject("subject", item.subject.as_ref())?,
        permission: portcullis_wire::field("permission", &item.permission)?,
        resource: wire::object("resource", item.resource.as_ref())?,
        context: wire::context("context", item.context.as_ref())?,
    })
}

/// Rejects types and permissions that are not in the schema. A successful check implies that the permission is in the
/// schema, unless only a role names it.
fn check_known(schema: Option<&Schema>, question: &CheckQuery) -> Result<(), Status> {
    error::check_member(schema, &question.resource.object_type, question.permission.as_str())?;
    error::check_subject(schema, &question.subject)
}

fn field<T>(field: Result<T, FieldError>) -> Result<T, Status> {
    field.map_err(crate::error::field)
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
        error.code = status.code() as i32;
        status.message().clone_into(&mut error.message);
    }
    answered
}
