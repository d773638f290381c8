//! `portcullis.v1.Authorization`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portcullis_model::{PermissionName, TenantId, limit};
use portcullis_node::{self as node, Answer, CheckError, CheckQuery, Node, Pair, Served, ServedBy};
use portcullis_wire::v1::authorization_server::Authorization;
use portcullis_wire::v1::{self, Decision};
use portcullis_wire::{self as wire, FieldError};
use tonic::{Request, Response, Status};

use crate::call::{self, Call};
use crate::callers::AuthGate;
use crate::{error, lookback, lookup, meter, response_guard};

pub(crate) struct Service {
    pub(crate) gate: AuthGate,
}

#[tonic::async_trait]
impl Authorization for Service {
    type LookupResourcesStream = lookup::Stream<v1::LookupResourcesResponse>;
    type LookupSubjectsStream = lookup::Stream<v1::LookupSubjectsResponse>;
    type LookupPastSubjectsStream = lookup::Stream<v1::LookupPastSubjectsResponse>;

    async fn lookup_resources(
        &self,
        request: Request<v1::LookupResourcesRequest>,
    ) -> Result<Response<Self::LookupResourcesStream>, Status> {
        let call = Call::streamed(&self.gate, request).await?;
        let caller = call.with(());
        let found = lookup::resources(call).await?;
        Ok(found.map(|found| caller.while_admitted(found)))
    }

    async fn lookup_subjects(
        &self,
        request: Request<v1::LookupSubjectsRequest>,
    ) -> Result<Response<Self::LookupSubjectsStream>, Status> {
        let call = Call::streamed(&self.gate, request).await?;
        let caller = call.with(());
        let found = lookup::subjects(call).await?;
        Ok(found.map(|found| caller.while_admitted(found)))
    }

    async fn lookup_past_subjects(
        &self,
        request: Request<v1::LookupPastSubjectsRequest>,
    ) -> Result<Response<Self::LookupPastSubjectsStream>, Status> {
        let call = Call::streamed(&self.gate, request).await?;
        let caller = call.with(());
        let found = lookback::past_subjects(call).await?;
        Ok(Response::new(caller.while_admitted(found)))
    }

    async fn check(&self, request: Request<v1::CheckRequest>) -> Result<Response<v1::CheckResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let question = question(call.message.item.as_ref()).map_err(error::field)?;
        let freshness = call::freshness(call.message.consistency.as_ref())?;
        let answered = call.node.check(freshness, &tenant, &question, call.deadline).await;
        meter::decided(&answered);
        let (answer, served) = answered.map_err(|error| call.hinted(error::decide(&error)))?;
        call.record(&tenant, &question, &answer, &served);
        self.gate.signals.note(&tenant, &question, &answer, &served);
        let admits = call.revalidate_admission();
        let mut response = Response::new(v1::CheckResponse {
            decision: decision(&answer).into(),
            evaluation: Some(evaluation(&call.node, &served)),
            visited: answer.visited,
            missing: missing(&answer),
            grant_id: grant_id(&answer),
        });
        if answer.is_guarded() {
            let (node, deadline, decided) = (call.node, call.deadline, [(question, answer.decision)]);
            response_guard::guard(&mut response, move || {
                admits() && node.revalidate_decisions(&served, &tenant, &decided, deadline)
            });
        }
        Ok(response)
    }

    async fn batch_check(
        &self,
        request: Request<v1::BatchCheckRequest>,
    ) -> Result<Response<v1::BatchCheckResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let (deadline, checks) = (call.deadline, call.message.items.len());
        if checks > limit::BATCH_CHECKS_MAX {
            return Err(error::too_many("checks", checks, limit::BATCH_CHECKS_MAX));
        }
        let answered = self.gate.node.run_on_worker_pool(&tenant, deadline, checks, batch(call, tenant.clone())).await;
        answered.map_err(|problem| error::crowded(&problem))?
    }

    async fn lookup_permissions(
        &self,
        request: Request<v1::LookupPermissionsRequest>,
    ) -> Result<Response<v1::LookupPermissionsResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let pair = pair(&call.message).map_err(error::field)?;
        let freshness = call::freshness(call.message.consistency.as_ref())?;
        let found = call.node.permissions(freshness, &tenant, &pair, call.deadline).await;
        let (found, served) = found.map_err(|error| call.hinted(error::decide(&error)))?;
        let admits = call.revalidate_admission();
        let mut response = Response::new(v1::LookupPermissionsResponse {
            permissions: found.names.iter().map(ToString::to_string).collect(),
            conditional: found.conditional.iter().map(conditional).collect(),
            all: found.all,
            evaluation: Some(evaluation(&call.node, &served)),
        });
        let (node, deadline) = (call.node, call.deadline);
        let holds = move || admits() && node.revalidate_permissions(&served, &tenant, &pair, &found, deadline);
        response_guard::guard(&mut response, holds);
        Ok(response)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let question = question(call.message.item.as_ref()).map_err(error::field)?;
        let freshness = call::freshness(call.message.consistency.as_ref())?;
        let why = call.node.explain(freshness, &tenant, &question, call.deadline).await;
        let (why, served) = why.map_err(|error| call.hinted(error::decide(&error)))?;
        call.record(&tenant, &question, &why.answer, &served);
        let admits = call.revalidate_admission();
        let mut response = Response::new(v1::ExplainResponse {
            decision: decision(&why.answer).into(),
            evaluation: Some(v1::Evaluation {
                lease: Some(lease_used(&call.node, &served)),
                ..evaluation(&call.node, &served)
            }),
            steps: why.steps,
            truncated: why.truncated,
            missing: missing(&why.answer),
        });
        if why.answer.is_guarded() {
            let (node, deadline, decided) = (call.node, call.deadline, [(question, why.answer.decision)]);
            response_guard::guard(&mut response, move || {
                admits() && node.revalidate_decisions(&served, &tenant, &decided, deadline)
            });
        }
        Ok(response)
    }
}

/// Evaluates a batch of checks.
async fn batch(
    call: Call<v1::BatchCheckRequest>,
    tenant: TenantId,
) -> Result<Response<v1::BatchCheckResponse>, Status> {
    let items = &call.message.items;
    let parse = |(nth, item)| question(Some(item)).map_err(|error| error.within(&format!("items[{nth}]")));
    let questions: Vec<_> = items.iter().enumerate().map(parse).collect::<Result<_, _>>().map_err(error::field)?;
    let freshness = call::freshness(call.message.consistency.as_ref())?;
    let answered = call.node.check_all(freshness, &tenant, &questions, call.deadline).await;
    let (answers, served) = answered.map_err(|error| call.hinted(error::decide(&error)))?;
    meter::served(served.by);
    answers.iter().for_each(meter::checked);
    call.record_all(&tenant, questions.iter().zip(&answers), &served);
    let result = |answer: &Result<Answer, CheckError>| match answer {
        Ok(answer) => v1::BatchCheckResult {
            decision: decision(answer).into(),
            visited: answer.visited,
            missing: missing(answer),
            grant_id: grant_id(answer),
            ..v1::BatchCheckResult::default()
        },
        Err(error) => v1::BatchCheckResult {
            error_reason: error.reason().to_owned(),
            error_message: error.to_string(),
            ..v1::BatchCheckResult::default()
        },
    };
    let results = answers.iter().map(result).collect();
    let evaluation = Some(evaluation(&call.node, &served));
    let admits = call.revalidate_admission();
    let mut response = Response::new(v1::BatchCheckResponse { results, evaluation });
    let decided = questions.into_iter().zip(answers);
    let decided = decided.filter_map(|(question, answer)| Some((question, answer.ok()?)));
    let decided = decided.filter(|(_, answer)| answer.is_guarded());
    let decided: Vec<_> = decided.map(|(question, answer)| (question, answer.decision)).collect();
    let (node, deadline) = (call.node, call.deadline);
    response_guard::guard(&mut response, move || {
        admits() && node.revalidate_decisions(&served, &tenant, &decided, deadline)
    });
    Ok(response)
}

fn question(item: Option<&v1::CheckItem>) -> Result<CheckQuery, FieldError> {
    let item =
        item.ok_or_else(|| FieldError::new("item", "a value is required: specify subject, permission and resource"))?;
    Ok(CheckQuery {
        subject: wire::field("item.subject", &item.subject)?,
        permission: wire::field("item.permission", &item.permission)?,
        resource: wire::field("item.resource", &item.resource)?,
        context: wire::context("item.context", &item.context)?,
    })
}

fn pair(request: &v1::LookupPermissionsRequest) -> Result<Pair, FieldError> {
    Ok(Pair {
        subject: wire::field("subject", &request.subject)?,
        resource: wire::field("resource", &request.resource)?,
        context: wire::context("context", &request.context)?,
    })
}

fn decision(answer: &Answer) -> Decision {
    match answer.decision {
        node::Decision::Allow => Decision::Allow,
        node::Decision::Deny => Decision::Deny,
        node::Decision::Conditional(_) => Decision::Conditional,
    }
}

/// Returns the missing caveat parameters of a conditional decision.
fn missing(answer: &Answer) -> Vec<String> {
    match &answer.decision {
        node::Decision::Conditional(missing) => missing.iter().map(ToString::to_string).collect(),
        node::Decision::Allow | node::Decision::Deny => Vec::new(),
    }
}

/// Returns the id of the grant that the decision is based on, or an empty string.
fn grant_id(answer: &Answer) -> String {
    answer.grant.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn conditional((permission, missing): &(PermissionName, BTreeSet<Arc<str>>)) -> v1::ConditionalPermission {
    v1::ConditionalPermission {
        permission: permission.to_string(),
        missing: missing.iter().map(ToString::to_string).collect(),
    }
}

pub(crate) fn evaluation(node: &Node, served: &Served) -> v1::Evaluation {
    v1::Evaluation {
        position: Some(wire::shown(node.group_id(), served.view.revision, served.token)),
        node: node.id().0,
        age_ms: served.age.map_or(0, millis),
        lease: None,
        as_of: served.as_of().map(wire::wire_timestamp),
    }
}

/// Describes how the freshness of an explained decision was established.
fn lease_used(node: &Node, served: &Served) -> v1::LeaseUsed {
    let lease = node.lease();
    let is_leased = matches!(served.by, ServedBy::Lease | ServedBy::Waiting);
    v1::LeaseUsed {
        by: served.by.to_string(),
        epoch: lease.epoch.filter(|_| is_leased).unwrap_or(0),
        left_ms: if is_leased { millis(lease.left) } else { 0 },
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
