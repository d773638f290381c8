//! The evaluations that a lookup consists of.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_eval::{self as eval, Budget, DependencySet, EvaluationContext, ResourceQuery, SubjectQuery, Verdict};
use portcullis_model::{Clock, Contextual, ObjectKey, TenantId, limit};
use portcullis_storage::resident::TenantOverlay;
use portcullis_storage::state::{Stored, View};
use tokio::time::Instant;

use super::prepared::Candidates;
use super::{Found, LookupQuery, Who, cursor};
use crate::read::check::CheckError;
use crate::read::contextual;
use crate::read::decide::DecideError;
use crate::read::over::over;
use crate::read::worker_pool::WorkerPool;

/// A tenant's data, and its pending-write overlay if that applies.
pub(super) type Rows<'a> = (Stored<'a>, Option<&'a TenantOverlay>);
/// A subject that a wildcard excludes, with the missing parameters if it may have access after all.
pub(super) type Exclusion = (ObjectKey, BTreeSet<Arc<str>>);

/// A query in a tenant.
#[derive(PartialEq, Eq)]
pub(super) struct Request {
    pub(super) tenant: TenantId,
    pub(super) sought: LookupQuery,
    /// The text that binds a cursor to this request.
    pub(super) binding: String,
}

impl Request {
    pub(super) fn new(tenant: &TenantId, sought: LookupQuery) -> Arc<Self> {
        Arc::new(Self { binding: cursor::binding(tenant, &sought), tenant: tenant.clone(), sought })
    }

    /// Runs an evaluation of a version on the worker pool.
    pub(super) async fn evaluate<T: Send + 'static>(
        self: &Arc<Self>,
        (pool, deadline): (&WorkerPool, Instant),
        (view, now): (&Arc<View>, Clock),
        evaluate: impl FnOnce(&LookupQuery, Stored<'_>, Clock, &Budget<'_>) -> Result<T, CheckError> + Send + 'static,
    ) -> Result<T, DecideError> {
        let (view, request) = (Arc::clone(view), Arc::clone(self));
        let evaluate = async move {
            let Self { tenant, sought, .. } = &*request;
            let stored = view.tenant(tenant).ok_or_else(|| CheckError::unusable(&view, tenant))?;
            evaluate(sought, stored, now, &Budget::new(&|| Instant::now() >= deadline))
        };
        Ok(pool.run(&self.tenant, deadline, evaluate).await??)
    }
}

/// A query as the evaluator takes it.
enum Query<'a> {
    Resources(ResourceQuery<'a>),
    Subjects(SubjectQuery<'a>),
}

impl LookupQuery {
    pub(super) fn candidates(&self, rows: Rows<'_>, budget: &Budget<'_>) -> Result<Candidates, CheckError> {
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..*budget };
        match self.query() {
            Query::Resources(query) => {
                let found = over!(rows.0, rows.1, |snapshot| eval::resource_candidates(snapshot, query, &budget))?;
                Ok(Candidates { ids: found.ids, hints: found.hints, wildcard: false })
            }
            Query::Subjects(query) => {
                let found = over!(rows.0, rows.1, |snapshot| eval::subject_candidates(snapshot, query, &budget))?;
                Ok(Candidates { ids: found.ids, hints: Vec::new(), wildcard: found.wildcard })
            }
        }
    }

    pub(super) fn check(
        &self,
        rows: Rows<'_>,
        (ids, hints): (&[ObjectKey], &[eval::ObjectKey]),
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<Verdict>, CheckError> {
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        let now = self.eval_context(now);
        match self.query() {
            Query::Resources(query) => {
                over!(rows.0, rows.1, |snapshot| eval::check_resources(snapshot, query, (ids, hints), now, budget))
            }
            Query::Subjects(query) => {
                over!(rows.0, rows.1, |snapshot| eval::check_subjects(snapshot, query, ids, now, budget))
            }
        }
    }

    /// Checks a subject that no stored data mentions.
    pub(super) fn anyone(&self, rows: Rows<'_>, now: Clock, budget: &Budget<'_>) -> Result<Verdict, CheckError> {
        let (Query::Subjects(query), now) = (self.query(), self.eval_context(now)) else { return Ok(Verdict::No) };
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        over!(rows.0, rows.1, |snapshot| eval::check_anyone(snapshot, query, now, budget))
    }

    /// Returns whether results that were found in another version give no more access than `rows` do. The exceptions to
    /// a wildcard may take `visited` visits to collect.
    pub(super) fn holds(
        &self,
        rows: Rows<'_>,
        found: &[Found],
        now: Clock,
        (budget, visited): (&Budget<'_>, u64),
    ) -> Result<bool, CheckError> {
        let (mut ids, mut said) = (Vec::new(), Vec::new());
        for Found { who, missing } in found {
            match (who, self.query()) {
                (Who::One(id), _) => {
                    ids.push(id.clone());
                    said.push(missing);
                }
                (Who::Anyone { excluded }, Query::Subjects(query))
                    if keeps(&self.anyone(rows, now, budget)?, missing) =>
                {
                    let budget = Budget { visited, ..*budget };
                    let extended = contextual::overlay(rows, self.contextual())?;
                    let rows = (rows.0, extended.as_ref().or(rows.1));
                    for id in over!(rows.0, rows.1, |snapshot| eval::wildcard_exceptions(snapshot, query, &budget))? {
                        let known =
                            excluded.binary_search_by(|(known, _)| known.cmp(&id)).ok().map(|at| &excluded[at].1);
                        // Nothing can be taken from a subject that is excluded unconditionally.
                        if known.is_none_or(|missing| !missing.is_empty()) {
                            ids.push(id);
                            said.push(known.unwrap_or(missing));
                        }
                    }
                }
                (Who::Anyone { .. }, _) => return Ok(false),
            }
        }
        Ok(self
            .check(rows, (&ids, &[]), now, budget)?
            .iter()
            .zip(said)
            .all(|(verdict, missing)| keeps(verdict, missing)))
    }

    /// Returns the data that the subjects of the resource depend on, unless collecting it exceeds the budget.
    pub(super) fn dependencies(&self, rows: Rows<'_>, budget: &Budget<'_>) -> Option<DependencySet> {
        let Query::Subjects(query) = self.query() else { return None };
        let extended = contextual::overlay(rows, self.contextual()).ok()?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        over!(rows.0, rows.1, |snapshot| DependencySet::of(snapshot, query.resource, budget)).ok()
    }

    fn query(&self) -> Query<'_> {
        match self {
            Self::Resources { subject, permission, object_type, .. } => {
                Query::Resources(ResourceQuery { subject, permission, object_type })
            }
            Self::Subjects { permission, resource, subject_type, subject_relation, .. } => {
                let subject_relation = subject_relation.as_ref();
                Query::Subjects(SubjectQuery { permission, resource, subject_type, subject_relation })
            }
        }
    }

    pub(super) fn contextual(&self) -> &Contextual {
        let (Self::Resources { contextual, .. } | Self::Subjects { contextual, .. }) = self;
        contextual
    }

    fn eval_context(&self, now: Clock) -> EvaluationContext<'_> {
        let (Self::Resources { context, .. } | Self::Subjects { context, .. }) = self;
        EvaluationContext { clock: Some(now), context: Some(context) }
    }
}

/// Returns whether a verdict gives at least the access of a result that lacked these parameters.
fn keeps(verdict: &Verdict, missing: &BTreeSet<Arc<str>>) -> bool {
    match verdict {
        Verdict::Yes => true,
        Verdict::Conditional(now) => now == missing,
        Verdict::No => false,
    }
}
