//! `portcullis.v1.Authorization`.

pub(crate) mod contextual;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portcullis_eval::ExplainedStep;
use portcullis_model::{Contextual, PermissionName, TenantId};
use portcullis_node::{self as node, Answer, CheckError, CheckQuery, ExplainedDecision, Node, Pair, Served, ServedBy};
use portcullis_wire::v1::{self, Decision};
use portcullis_wire::{self as wire, FieldError};

use crate::call::{self, Call};
use crate::check::Basis;
use crate::explanations::use_stored_names;
use crate::lookup::lookback;
use crate::{Error, Guarded, Request, Service, Stream, error, lookup, size};

impl Service {
    pub async fn lookup_resources(
        &self,
        request: Request<v1::LookupResourcesRequest>,
    ) -> Result<Stream<Guarded<v1::LookupResourcesResponse>>, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        lookup::resources(self, call.with(message.into()), lookup::LastToken::Kept).await
    }

    pub async fn lookup_subjects(
        &self,
        request: Request<v1::LookupSubjectsRequest>,
    ) -> Result<Stream<Guarded<v1::LookupSubjectsResponse>>, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        lookup::subjects(self, call.with(message.into()), lookup::LastToken::Kept).await
    }

    pub async fn lookup_past_subjects(
        &self,
        request: Request<v1::LookupPastSubjectsRequest>,
    ) -> Result<Stream<v1::LookupPastSubjectsResponse>, Error> {
        let call = Call::streamed(self, request).await?;
        if call.message.include_grants {
            return lookup::provenance::with_grants(self, call).await;
        }
        let caller = call.context();
        let found = lookback::past_subjects(self, call).await?;
        Ok(caller.while_admitted(found))
    }

    pub async fn check(&self, request: Request<v1::CheckRequest>) -> Result<Guarded<v1::CheckResponse>, Error> {
        self.check_admitted(&Call::new(self, request).await?).await
    }

    pub async fn batch_check(
        &self,
        request: Request<v1::BatchCheckRequest>,
    ) -> Result<Guarded<v1::BatchCheckResponse>, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let checks = call.message.items.len();
        self.run_batch(call, tenant, checks, |call, tenant| batch(call, tenant, Contextual::default())).await
    }

    pub async fn lookup_permissions(
        &self,
        request: Request<v1::LookupPermissionsRequest>,
    ) -> Result<Guarded<v1::LookupPermissionsResponse>, Error> {
        permissions(Call::new(self, request).await?).await
    }

    pub async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Guarded<v1::ExplainResponse>, Error> {
        Ok(explain_in_steps(&Call::new(self, request).await?).await?.map(|(response, _)| response))
    }
}

impl Service {
    pub(crate) async fn check_admitted(
        &self,
        call: &Call<v1::CheckRequest>,
    ) -> Result<Guarded<v1::CheckResponse>, Error> {
        let tenant = wire::tenant(&call.message.tenant)?;
        let question = question(call.message.item.as_ref())?;
        let freshness = call::freshness(call.message.consistency.as_ref())?;
        self.decide(call, tenant, question, freshness, response).await
    }
}

pub(crate) fn response(basis: Basis<'_>, answer: &Answer) -> v1::CheckResponse {
    v1::CheckResponse {
        decision: decision(answer).into(),
        evaluation: Some(evaluation(basis)),
        visited: answer.visited,
        missing: missing(answer),
        grant_id: grant_id(answer),
    }
}

async fn permissions(
    call: Call<v1::LookupPermissionsRequest>,
) -> Result<Guarded<v1::LookupPermissionsResponse>, Error> {
    let tenant = wire::tenant(&call.message.tenant)?;
    let pair = pair(&call.message, contextual::parse(&call.message.relationships)?)?;
    let freshness = call::freshness(call.message.consistency.as_ref())?;
    let found = call.node.checks().permissions(freshness, &tenant, &pair, call.deadline).await;
    let (found, served) = found.map_err(|error| call.record_failure(error::decide(&error)))?;
    let response = v1::LookupPermissionsResponse {
        permissions: found.names.iter().map(ToString::to_string).collect(),
        conditional: found.conditional.iter().map(conditional).collect(),
        all: found.all,
        evaluation: Some(evaluation(call.basis(&tenant, &served))),
    };
    Ok(call.guard(response, move |node, deadline| {
        node.checks().revalidate_permissions(&served, &tenant, &pair, &found, deadline)
    }))
}

/// Returns the explanation of a check, and its steps as values.
pub(crate) async fn explain_in_steps(
    call: &Call<v1::ExplainRequest>,
) -> Result<Guarded<(v1::ExplainResponse, Vec<ExplainedStep>)>, Error> {
    let tenant = wire::tenant(&call.message.tenant)?;
    let contextual = contextual::parse(&call.message.relationships)?;
    let question = CheckQuery { contextual, ..question(call.message.item.as_ref())? };
    let freshness = call::freshness(call.message.consistency.as_ref())?;
    let why = call.node.checks().explain(freshness, &tenant, &question, call.deadline).await;
    let (mut why, served) = why.map_err(|error| call.record_failure(error::decide(&error)))?;
    call.confirm_rights_at(served.view.revision).await?;
    use_stored_names(call.published_schema(&tenant).as_ref(), &mut why.steps);
    let evaluation =
        v1::Evaluation { lease: Some(lease_used(&call.node, &served)), ..evaluation(call.basis(&tenant, &served)) };
    let response = v1::ExplainResponse { evaluation: Some(evaluation), ..explanation(&why) };
    let mut call = call.context();
    call.purpose = Some(portcullis_decisions::Purpose::Explain);
    Ok(call.record_and_guard((response, why.steps), tenant, question, why.answer, served))
}

/// Converts an explanation to its wire form, without the evaluation.
pub(crate) fn explanation(why: &ExplainedDecision) -> v1::ExplainResponse {
    let (steps, is_cut) = step_texts(&why.steps);
    v1::ExplainResponse {
        decision: decision(&why.answer).into(),
        evaluation: None,
        steps,
        truncated: why.truncated || is_cut,
        missing: missing(&why.answer),
    }
}

/// Returns the text of the steps that fit in a message, and whether any do not.
pub(crate) fn step_texts(steps: &[ExplainedStep]) -> (Vec<String>, bool) {
    let mut texts: Vec<String> = steps.iter().map(ToString::to_string).collect();
    let is_cut = size::truncate(&mut texts, size::PART_BYTES_MAX) > 0;
    (texts, is_cut)
}

async fn batch(
    call: Call<v1::BatchCheckRequest>,
    tenant: TenantId,
    contextual: Contextual,
) -> Result<Guarded<v1::BatchCheckResponse>, Error> {
    let items = &call.message.items;
    let mut questions = Vec::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        let question = question(Some(item)).map_err(|error| error::field(error.within(&format!("items[{index}]"))))?;
        questions.push(CheckQuery { contextual: contextual.clone(), ..question });
    }
    let freshness = call::freshness(call.message.consistency.as_ref())?;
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
    let decided = call.decide_all((tenant, questions, freshness), |basis, _, answers| {
        let results = answers.iter().map(result).collect();
        fitted(v1::BatchCheckResponse { results, evaluation: Some(evaluation(basis)) })
    });
    decided.await
}

/// Shortens the parts of a batch that no decision depends on, if a stock client could not receive it otherwise.
fn fitted(mut response: v1::BatchCheckResponse) -> v1::BatchCheckResponse {
    if !size::fits(&response) {
        for v1::BatchCheckResult { error_message, .. } in &mut response.results {
            error_message.truncate(error_message.floor_char_boundary(size::BATCH_ERROR_BYTES_MAX));
        }
    }
    if !size::fits(&response) {
        for result in &mut response.results {
            result.grant_id.clear();
        }
    }
    response
}

pub(crate) fn question(item: Option<&v1::CheckItem>) -> Result<CheckQuery, FieldError> {
    let item =
        item.ok_or_else(|| FieldError::new("item", "a value is required: specify subject, permission and resource"))?;
    Ok(CheckQuery {
        subject: wire::field("item.subject", &item.subject)?,
        permission: wire::field("item.permission", &item.permission)?,
        resource: wire::field("item.resource", &item.resource)?,
        context: wire::context("item.context", &item.context)?,
        contextual: Contextual::default(),
    })
}

fn pair(request: &v1::LookupPermissionsRequest, contextual: Contextual) -> Result<Pair, FieldError> {
    Ok(Pair {
        subject: wire::field("subject", &request.subject)?,
        resource: wire::field("resource", &request.resource)?,
        context: wire::context("context", &request.context)?,
        contextual,
    })
}

fn decision(answer: &Answer) -> Decision {
    match answer.decision {
        node::Decision::Allow => Decision::Allow,
        node::Decision::Deny => Decision::Deny,
        node::Decision::Conditional(_) => Decision::Conditional,
    }
}

fn missing(answer: &Answer) -> Vec<String> {
    match &answer.decision {
        node::Decision::Conditional(missing) => missing.iter().map(ToString::to_string).collect(),
        node::Decision::Allow | node::Decision::Deny => Vec::new(),
    }
}

/// Returns the id of the grant that the decision is based on, or an empty string.
fn grant_id(answer: &Answer) -> String {
    answer.grant.as_ref().map_or_default(ToString::to_string)
}

fn conditional((permission, missing): &(PermissionName, BTreeSet<Arc<str>>)) -> v1::ConditionalPermission {
    v1::ConditionalPermission {
        permission: permission.to_string(),
        missing: missing.iter().map(ToString::to_string).collect(),
    }
}

pub(crate) fn evaluation(Basis { node, served, .. }: Basis<'_>) -> v1::Evaluation {
    v1::Evaluation {
        position: Some(wire::read_position(node.group_id(), served.view.revision, served.token)),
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
        epoch: if is_leased { lease.epoch.unwrap_or(0) } else { 0 },
        left_ms: if is_leased { millis(lease.left) } else { 0 },
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
