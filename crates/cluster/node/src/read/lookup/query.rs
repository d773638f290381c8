//! The evaluations that a lookup consists of.

use std::collections::{BTreeMap, BTreeSet};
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
pub(crate) type Rows<'a> = (Stored<'a>, Option<&'a TenantOverlay>);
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
        pool: &WorkerPool,
        deadline: Instant,
        view: &Arc<View>,
        now: Clock,
        evaluate: impl FnOnce(&LookupQuery, Stored<'_>, Clock, &Budget<'_>) -> Result<T, CheckError> + Send + 'static,
    ) -> Result<T, DecideError> {
        let view = Arc::clone(view);
        let request = Arc::clone(self);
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
    pub(super) fn candidates(&self, rows: Rows<'_>, now: Clock, budget: &Budget<'_>) -> Result<Candidates, CheckError> {
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..*budget };
        match self.query() {
            Query::Resources(query) => {
                let found = over!(rows.0, rows.1, |snapshot| eval::resource_candidates(snapshot, query, &budget))?;
                Ok(Candidates { ids: found.ids, hints: found.hints, wildcard: false })
            }
            Query::Subjects(query) => {
                if matches!(self, Self::Subjects { needs_whole_context: true, .. }) {
                    let now = self.eval_context(now);
                    let missing =
                        over!(rows.0, rows.1, |snapshot| eval::missing_on_the_way(snapshot, query, now, &budget))?;
                    if !missing.is_empty() {
                        return Err(CheckError::ContextMissing(missing));
                    }
                }
                let found = over!(rows.0, rows.1, |snapshot| eval::subject_candidates(
                    snapshot,
                    query,
                    self.eval_context(now),
                    &budget
                ))?;
                Ok(Candidates { ids: found.ids, hints: Vec::new(), wildcard: found.wildcard })
            }
        }
    }

    /// Checks candidates. An error names the one that caused it.
    pub(super) fn check(
        &self,
        rows: Rows<'_>,
        ids: &[ObjectKey],
        hints: &[eval::Hint],
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<Verdict>, CheckError> {
        let error = match self.check_together(rows, ids, hints, now, budget) {
            Err(error) if error.is_local() => error,
            checked => return checked,
        };
        let fails = |id: &&ObjectKey| {
            self.check_together(rows, std::slice::from_ref(id), &[], now, budget)
                .is_err_and(|own| own.reason() == error.reason())
        };
        let candidate = match (ids.iter().find(fails), self.query()) {
            (None, _) => return Err(error),
            (Some(id), Query::Resources(query)) => format!("{}:{id}", query.object_type),
            (Some(id), Query::Subjects(query)) => query.subject(id).to_string(),
        };
        Err(CheckError::Candidate { candidate, error: Box::new(error) })
    }

    /// Checks candidates. One whose check fails is [marked](CheckError::into_mark).
    pub(crate) fn check_marking(
        &self,
        rows: Rows<'_>,
        ids: &[ObjectKey],
        hints: &[eval::Hint],
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<Verdict>, CheckError> {
        match self.check_together(rows, ids, hints, now, budget) {
            Err(error) if error.is_local() => {}
            checked => return checked,
        }
        let mut verdicts = Vec::with_capacity(ids.len());
        for id in ids {
            // A short check does not look at the deadline itself.
            if (budget.is_late)() {
                return Err(CheckError::DeadlineExceeded);
            }
            match self.check_together(rows, std::slice::from_ref(id), &[], now, budget) {
                Ok(verdict) => verdicts.extend(verdict),
                Err(error) => verdicts.push(Verdict::Conditional(error.into_mark()?)),
            }
        }
        Ok(verdicts)
    }

    fn check_together(
        &self,
        rows: Rows<'_>,
        ids: &[ObjectKey],
        hints: &[eval::Hint],
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<Verdict>, CheckError> {
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        let now = self.eval_context(now);
        match self.query() {
            Query::Resources(query) => {
                over!(rows.0, rows.1, |snapshot| eval::check_resources(snapshot, query, ids, hints, now, budget))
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

    /// Reduces results from another version to the access that `rows` give. Uncertain access is dropped too. The exceptions to a
    /// wildcard may take `visited` visits to collect.
    pub(super) fn narrow(
        &self,
        rows: Rows<'_>,
        found: &[Found],
        now: Clock,
        budget: &Budget<'_>,
        visited: u64,
    ) -> Result<Vec<Found>, CheckError> {
        let ids: Vec<ObjectKey> = found.iter().filter_map(|found| found.who.one().cloned()).collect();
        let verdicts = self.check(rows, &ids, &[], now, budget)?;
        // The wildcard is always last, so the verdicts are in step with the results.
        let narrowed = |(found, verdict): (&Found, _)| {
            Some(Found { missing: lesser(verdict, &found.missing)?, who: found.who.clone() })
        };
        let mut kept: Vec<Found> = found.iter().zip(verdicts).filter_map(narrowed).collect();
        if let Some(Found { who: Who::Anyone { excluded }, missing }) = found.last()
            && let Some(missing) = lesser(self.anyone(rows, now, budget)?, missing)
        {
            let mut excluded: BTreeMap<_, _> = excluded.iter().cloned().collect();
            let mut ids = self.wildcard_exceptions(rows, now, &Budget { visited, ..*budget })?;
            // Nothing can be taken from a subject that is excluded unconditionally.
            ids.retain(|id| excluded.get(id).is_none_or(|missing| !missing.is_empty()));
            for (verdict, id) in self.check(rows, &ids, &[], now, budget)?.into_iter().zip(ids) {
                let before = excluded.get(&id).unwrap_or(&missing);
                let after = lesser(verdict, before);
                if after.as_ref() != Some(before) {
                    excluded.insert(id, after.unwrap_or_default());
                }
            }
            kept.push(Found { who: Who::Anyone { excluded: excluded.into_iter().collect() }, missing });
        }
        Ok(kept)
    }

    fn wildcard_exceptions(
        &self,
        rows: Rows<'_>,
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<ObjectKey>, CheckError> {
        let Query::Subjects(query) = self.query() else { return Ok(Vec::new()) };
        let extended = contextual::overlay(rows, self.contextual())?;
        let rows = (rows.0, extended.as_ref().or(rows.1));
        over!(rows.0, rows.1, |snapshot| eval::wildcard_exceptions(snapshot, query, self.eval_context(now), budget))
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
            Self::Resources { subject, permission, object_type, within, .. } => {
                Query::Resources(ResourceQuery { subject, permission, object_type, within: within.as_ref() })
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

/// Returns the parameters that a result lacks after a newer verdict, or `None` if it is no result any more. It never gains access.
fn lesser(verdict: Verdict, missing: &BTreeSet<Arc<str>>) -> Option<BTreeSet<Arc<str>>> {
    match verdict {
        Verdict::Yes => Some(missing.clone()),
        Verdict::Conditional(now) => Some(now),
        Verdict::No => None,
    }
}
