//! Checks for every API: evaluate, meter, record, guard.
//!
//! Each function takes a `respond` closure that builds the API's message from borrowed results. The results then move
//! into the guard, so nothing is copied for the revalidation. If `respond` fails, the decision is not recorded.

mod decisions;
pub(crate) mod delegated;
pub(crate) mod denials;
pub(crate) mod purpose;
mod stream;
mod watch;

use std::borrow::Borrow;

use portcullis_decisions::Purpose;
use portcullis_eval::{Expanded, TraceStep};
use portcullis_model::{ConsistencyToken, Object, PermissionName, TenantId, limit};
use portcullis_node::{Answer, CheckError, CheckQuery, DecideError, Decision, Freshness, Node, Served, Traced};
use portcullis_schema::Schema;

use crate::call::CallContext;
use crate::error::Cause;
use crate::{Error, Guarded, Service, error, meter, reason};

/// The state that a result was evaluated on.
#[derive(Clone, Copy)]
pub struct Basis<'a> {
    pub(crate) node: &'a Node,
    pub(crate) tenant: &'a TenantId,
    pub(crate) served: &'a Served,
}

impl<'a> Basis<'a> {
    /// Returns the consistency token that keeps later reads at least as fresh.
    pub fn token(self) -> ConsistencyToken {
        ConsistencyToken { group: self.node.group_id(), revision: self.served.token }
    }

    pub fn schema(self) -> Option<&'a Schema> {
        self.served.schema(self.tenant)
    }

    pub fn error(self, error: &CheckError) -> Error {
        check_error(self.node, self.tenant, error)
    }
}

impl Service {
    pub async fn decide<R>(
        &self,
        call: &CallContext,
        tenant: TenantId,
        query: CheckQuery,
        freshness: Freshness,
        respond: impl FnOnce(Basis<'_>, &Answer) -> R,
    ) -> Result<Guarded<R>, Error> {
        let answered = call.node.checks().check(freshness, &tenant, &query, call.deadline).await;
        let (answer, served) = call.metered(&tenant, answered)?;
        let response = respond(call.basis(&tenant, &served), &answer);
        call.note_denial(&tenant, &query, &answer, &served);
        Ok(call.record_and_guard(response, tenant, query, answer, served))
    }

    /// Decides one check, and traces it if `with_tracing` is set or the trace is needed to tell when an allow expires.
    pub async fn decide_traced<R>(
        &self,
        call: &CallContext,
        tenant: TenantId,
        query: CheckQuery,
        freshness: Freshness,
        with_tracing: bool,
        respond: impl FnOnce(Basis<'_>, &CheckQuery, &Answer, Option<&TraceStep>) -> Result<R, Error>,
    ) -> Result<Guarded<R>, Error> {
        let (answer, served, step) = 'decided: {
            if !with_tracing {
                let answered = call.node.checks().check(freshness, &tenant, &query, call.deadline).await;
                let (answer, served) = call.metered(&tenant, answered)?;
                if !answer.ends || !answer.is_guarded() {
                    break 'decided (answer, served, None);
                }
            }
            let traced = call.node.checks().trace(freshness, &tenant, &query, call.deadline).await;
            let (Traced { answer, step, truncated }, served) =
                traced.map_err(|error| call.undecided(&tenant, &error))?;
            if with_tracing {
                Box::pin(call.confirm_rights_at(served.view.revision)).await?;
                if truncated {
                    return Err(trace_too_large());
                }
            }
            (answer, served, (!truncated).then_some(step))
        };
        let response = respond(call.basis(&tenant, &served), &query, &answer, step.as_ref())?;
        call.note_denial(&tenant, &query, &answer, &served);
        Ok(call.record_and_guard(response, tenant, query, answer, served))
    }

    /// Runs `batch`, which parses and decides `checks` checks. A long batch runs in the worker pool, so that it does not
    /// delay single checks.
    pub async fn run_batch<
        C: Borrow<CallContext>,
        R: Send + 'static,
        F: Future<Output = Result<R, Error>> + Send + 'static,
    >(
        &self,
        call: C,
        tenant: TenantId,
        checks: usize,
        batch: impl FnOnce(C, TenantId) -> F,
    ) -> Result<R, Error> {
        if checks > limit::BATCH_CHECKS_MAX {
            return Err(error::too_many("checks", checks, limit::BATCH_CHECKS_MAX));
        }
        let deadline = call.borrow().deadline;
        self.node.process().run_on_worker_pool(&tenant, deadline, checks, batch(call, tenant.clone())).await?
    }
}

impl CallContext {
    /// Decides a batch of checks on one state. Call it from [`Service::run_batch`].
    pub async fn decide_all<R>(
        &self,
        (tenant, queries, freshness): (TenantId, Vec<CheckQuery>, Freshness),
        respond: impl FnOnce(Basis<'_>, &[CheckQuery], &[Result<Answer, CheckError>]) -> R,
    ) -> Result<Guarded<R>, Error> {
        let answered = self.node.checks().check_all(freshness, &tenant, &queries, self.deadline).await;
        let (answers, served) = answered.map_err(|error| self.undecided(&tenant, &error))?;
        let response = respond(self.basis(&tenant, &served), &queries, &answers);
        Ok(self.record_and_guard_all(response, tenant, queries, answers, served))
    }

    /// Like [`CallContext::decide_all`], with the trace of each check. `respond` returns `None` if the traces are too large.
    pub async fn decide_all_traced<R>(
        &self,
        (tenant, queries, freshness): (TenantId, Vec<CheckQuery>, Freshness),
        respond: impl FnOnce(Basis<'_>, &[CheckQuery], &[Result<Answer, CheckError>], &[Option<TraceStep>]) -> Option<R>,
    ) -> Result<Guarded<R>, Error> {
        let too_large = || {
            let message = "the traces of this batch are too large: omit `with_tracing`, or send fewer checks";
            reason::TRACE_TOO_LARGE.error(message.to_owned())
        };
        let traced = self.node.checks().trace_all(freshness, &tenant, &queries, self.deadline).await;
        let (answers, steps, served) =
            traced.map_err(|error| self.undecided(&tenant, &error))?.ok_or_else(too_large)?;
        self.confirm_rights_at(served.view.revision).await?;
        let response = respond(self.basis(&tenant, &served), &queries, &answers, &steps).ok_or_else(too_large)?;
        Ok(self.record_and_guard_all(response, tenant, queries, answers, served))
    }

    fn record_and_guard_all<R>(
        &self,
        response: R,
        tenant: TenantId,
        queries: Vec<CheckQuery>,
        answers: Vec<Result<Answer, CheckError>>,
        served: Served,
    ) -> Guarded<R> {
        meter::served(served.by);
        answers.iter().for_each(meter::checked);
        self.record_all(&tenant, queries.iter().zip(&answers), &served);
        for (query, answer) in queries.iter().zip(&answers) {
            if let Ok(answer) = answer {
                self.note_denial(&tenant, query, answer, &served);
            }
        }
        let decided = queries.into_iter().zip(answers).filter_map(|(query, answer)| Some((query, answer.ok()?)));
        let decided = decided.filter(|(_, answer)| answer.is_guarded());
        let decided: Vec<_> = decided.map(|(query, answer)| (query, answer.decision)).collect();
        self.guard(response, move |node, deadline| {
            node.checks().revalidate_decisions(&served, &tenant, &decided, deadline)
        })
    }

    /// Expands a permission on a resource into the tree of its subjects.
    pub async fn expand<R>(
        &self,
        tenant: TenantId,
        freshness: Freshness,
        resource: &Object,
        permission: &PermissionName,
        respond: impl FnOnce(Basis<'_>, Option<&Expanded>) -> Result<R, Error>,
    ) -> Result<Guarded<R>, Error> {
        let expanded = self.node.checks().expand(freshness, &tenant, resource, permission, self.deadline).await;
        let (expanded, served) = expanded.map_err(|error| self.undecided(&tenant, &error))?;
        let response = respond(self.basis(&tenant, &served), expanded.as_ref())?;
        Ok(self.guard(response, move |node, _| node.checks().revalidate_expansion(&served, &tenant)))
    }

    /// Queues a denial for the detection rules. Never blocks, and costs one comparison for an allow.
    pub(crate) fn note_denial(&self, tenant: &TenantId, query: &CheckQuery, answer: &Answer, served: &Served) {
        if answer.decision == Decision::Deny
            && let Some(denials) = &self.denials
            && served.as_of().is_none()
        {
            if self.purpose == Some(Purpose::Filter) {
                meter::filter_denied();
            } else {
                denials.note(tenant, served.view.revision, &query.subject, &query.resource);
            }
        }
    }

    /// Records a decision in the decision log, and guards its response unless it is a denial.
    pub(crate) fn record_and_guard<R>(
        &self,
        response: R,
        tenant: TenantId,
        query: CheckQuery,
        answer: Answer,
        served: Served,
    ) -> Guarded<R> {
        self.record(&tenant, &query, &answer, &served);
        self.guard_decision(response, tenant, query, answer, served)
    }

    /// Guards the response of a decision unless it is a denial.
    fn guard_decision<R>(
        &self,
        response: R,
        tenant: TenantId,
        query: CheckQuery,
        answer: Answer,
        served: Served,
    ) -> Guarded<R> {
        if !answer.is_guarded() {
            return Guarded::denial(response);
        }
        let decided = [(query, answer.decision)];
        self.guard(response, move |node, deadline| {
            node.checks().revalidate_decisions(&served, &tenant, &decided, deadline)
        })
    }

    pub(crate) fn basis<'a>(&'a self, tenant: &'a TenantId, served: &'a Served) -> Basis<'a> {
        Basis { node: &self.node, tenant, served }
    }

    pub(crate) fn undecided(&self, tenant: &TenantId, error: &DecideError) -> Error {
        self.record_failure(match error {
            DecideError::Check(error) => check_error(&self.node, tenant, error),
            DecideError::View(_) | DecideError::OverQuota(_) | DecideError::Crowded(_) => error::decide(error),
        })
    }

    fn metered(
        &self,
        tenant: &TenantId,
        answered: Result<(Answer, Served), DecideError>,
    ) -> Result<(Answer, Served), Error> {
        meter::decided(&answered);
        answered.map_err(|error| self.undecided(tenant, &error))
    }
}

fn check_error(node: &Node, tenant: &TenantId, error: &CheckError) -> Error {
    let cause = match error {
        CheckError::PermissionUnknown { object_type, permission } => {
            let schema = node.published_schema(tenant);
            Some(match schema.as_ref().and_then(|schema| schema.definition(object_type)) {
                Some(_) => Cause::PermissionUnknown(object_type.clone(), permission.as_str().to_owned()),
                None => Cause::TypeUnknown(object_type.clone()),
            })
        }
        CheckError::DepthExceeded { .. } | CheckError::NestingExceeded { .. } => Some(Cause::TooDeep),
        CheckError::Candidate { error, .. } => check_error(node, tenant, error).into_details().cause,
        CheckError::Caveat { .. } => Some(Cause::Caveat),
        CheckError::TenantMissing(_)
        | CheckError::TenantImporting(_)
        | CheckError::TenantMoving(_)
        | CheckError::VisitedExceeded { .. }
        | CheckError::ExclusionCycle
        | CheckError::Contextual(_)
        | CheckError::ModelMissing(_)
        | CheckError::ContextMissing(_)
        | CheckError::DeadlineExceeded
        | CheckError::Undecided
        | CheckError::Overtaken
        | CheckError::Unreadable => None,
    };
    error::check(error).with(|details| details.cause = cause)
}

fn trace_too_large() -> Error {
    let message = "the trace has more than 1,000 steps or is more than 45 levels deep: omit `with_tracing`, or check a part \
     of the permission";
    reason::TRACE_TOO_LARGE.error(message.to_owned())
}
