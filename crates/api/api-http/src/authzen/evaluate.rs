//! Access evaluations. Only an allow is `true`: a conditional decision and an error of one evaluation are `false`.

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use portcullis_model::limit;
use portcullis_service::{Error, Service, error};
use portcullis_wire::{Message, v1};
use serde_json::{Value, json};

use super::query::{Problem, Query, Semantic};
use super::{Caller, with};
use crate::body;
use crate::failure::Failure;

/// The checks that answer a request.
pub(super) struct Plan {
    items: Vec<v1::CheckItem>,
    /// For each evaluation, why it has no item, if it has none.
    problems: Vec<Option<String>>,
    /// Set if the request has a list of evaluations.
    semantic: Option<Semantic>,
}

impl Plan {
    pub(super) fn of(query: &Query, may_be_batch: bool) -> Result<Self, Failure> {
        let (evaluations, semantic) = if may_be_batch {
            (
                query.evaluations().map_err(Problem::into_failure)?,
                Some(query.semantic().map_err(Problem::into_failure)?),
            )
        } else {
            (&[][..], None)
        };
        let mut plan = Self { items: Vec::new(), problems: Vec::new(), semantic: None };
        if evaluations.is_empty() {
            match query.parts().item() {
                Err(problem @ Problem::Malformed(_)) => return Err(problem.into_failure()),
                item => plan.add(item),
            }
            return Ok(plan);
        }
        if evaluations.len() > limit::BATCH_CHECKS_MAX {
            let problem = format!("there are {}: send at most {}", evaluations.len(), limit::BATCH_CHECKS_MAX);
            return Err(error::invalid("evaluations", &problem).into());
        }
        plan.semantic = semantic;
        let mut bytes = 0;
        let default_bytes = query.default_bytes();
        for evaluation in evaluations {
            let item = Query::of_evaluation(evaluation).and_then(|own| own.or(query).item());
            // Defaults are copied for every item, even one that fails, so a small body can describe a lot of work.
            bytes += item.as_ref().map_or(0, Message::encoded_len).max(default_bytes);
            if bytes > limit::MESSAGE_BYTES_MAX {
                return Err(body::too_large("the list of evaluations, with the defaults filled in,"));
            }
            plan.add(item);
        }
        Ok(plan)
    }

    pub(super) async fn run(mut self, service: &Service, caller: Caller) -> Result<Response, Failure> {
        if self.semantic.is_none()
            && let Some(item) = self.items.pop()
        {
            return single(service, caller, item).await;
        }
        // A batch without items still authorizes the caller and finds the tenant.
        let batch = v1::BatchCheckRequest { items: std::mem::take(&mut self.items), ..Default::default() };
        let checked = Box::pin(service.batch_check(with(caller, batch))).await?;
        Ok(checked.map(|checked| crate::json(self.respond(&checked.results).to_string())).into_response())
    }

    fn add(&mut self, item: Result<v1::CheckItem, Problem>) {
        match item {
            Ok(item) => {
                self.items.push(item);
                self.problems.push(None);
            }
            Err(problem) => self.problems.push(Some(problem.into_failure().message().to_owned())),
        }
    }

    fn respond(&self, results: &[v1::BatchCheckResult]) -> Value {
        let mut results = results.iter();
        let mut decisions = Vec::new();
        for problem in &self.problems {
            let decision = match problem {
                Some(problem) => failed("INVALID_ARGUMENT", problem),
                None => match results.next().expect("INVARIANT: a batch has one result for each item") {
                    result if result.error_reason.is_empty() => decided(result.decision(), &result.missing),
                    result => failed(&result.error_reason, &result.error_message),
                },
            };
            let Some(semantic) = self.semantic else { return decision };
            let is_last = match semantic {
                Semantic::ExecuteAll => false,
                Semantic::DenyOnFirstDeny => decision["decision"] == false,
                Semantic::PermitOnFirstPermit => decision["decision"] == true,
            };
            decisions.push(decision);
            if is_last {
                break;
            }
        }
        json!({"evaluations": decisions})
    }
}

async fn single(service: &Service, caller: Caller, item: v1::CheckItem) -> Result<Response, Failure> {
    match service.check(with(caller, v1::CheckRequest { item: Some(item), ..Default::default() })).await {
        Ok(checked) => {
            let respond = |checked: v1::CheckResponse| match checked.decision() {
                v1::Decision::Allow => Bytes::from(r#"{"decision":true}"#),
                v1::Decision::Deny => Bytes::from(r#"{"decision":false}"#),
                other => decided(other, &checked.missing).to_string().into(),
            };
            Ok(checked.map(respond).map(crate::json).into_response())
        }
        Err(error) if is_of_query(&error) => {
            let reason = error.details().reason.as_deref().unwrap_or_default();
            Ok(crate::json(failed(reason, &error.to_string()).to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns whether the caller was authorized, and the query itself cannot be decided.
fn is_of_query(error: &Error) -> bool {
    error.details().cause.is_some()
}

fn decided(decision: v1::Decision, missing: &[String]) -> Value {
    match decision {
        v1::Decision::Allow => json!({"decision": true}),
        v1::Decision::Deny | v1::Decision::Unspecified => json!({"decision": false}),
        v1::Decision::Conditional => json!({"decision": false, "context": {"missing": missing}}),
    }
}

fn failed(reason: &str, message: &str) -> Value {
    json!({"decision": false, "context": {"error": {"reason": reason, "message": message}}})
}
