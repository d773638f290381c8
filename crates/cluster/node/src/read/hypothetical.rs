//! Evaluations on a state that does not exist: with a draft of the schema, or without locks.
//!
//! INVARIANT: these results describe access and never decide it. They bypass the caches of lookups, which are keyed by revisions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use portcullis_eval::{self as eval, Budget, ExplainedStep, Query, ResourceQuery, Statement, Verdict};
use portcullis_model::{Clock, Context, Contextual, Object, Permission, Subject, TenantId, limit};
use portcullis_schema::Schema;
use portcullis_storage::state::{Stored, View};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::{CheckError, CheckQuery, ExplainedDecision, answer, eval_context, query};
use crate::read::decide::{DecideError, ReadContext};
use crate::read::lookup::LookupQuery;
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

/// The number of candidates that are checked at a time.
const CANDIDATES_PER_STEP: usize = 64;

/// A permission that a subject has on a resource, or would have without locks and deactivations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAccess {
    pub resource: Object,
    pub permission: Permission,
    /// The caveat parameters that it depends on.
    pub missing: BTreeSet<Arc<str>>,
    /// The path that gives it.
    pub steps: Vec<ExplainedStep>,
    /// Whether steps were omitted.
    pub truncated: bool,
    /// Whether a lock or a deactivation denies it.
    pub is_locked: bool,
    /// The targets of the locks that deny it, or may.
    pub locks: Vec<Arc<str>>,
}

impl Checks<'_> {
    /// Explains a check on the current data, as if the tenant had another schema, which must allow its relationships.
    pub async fn explain_with_schema(
        self,
        tenant: &TenantId,
        schema: Schema,
        question: CheckQuery,
        deadline: Instant,
    ) -> Result<ExplainedDecision, DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let served = self.prove_fresh_with_watermark(Freshness::Linearizable, tenant, deadline).await?;
        let now = self.node.wall();
        let of = tenant.clone();
        let evaluation = async move {
            let served = Served { view: Arc::new(served.view.with_schema(&of, &schema)), then: Some(now), ..served };
            let stored = stored(&served.view, &of)?;
            let is_late = || Instant::now() >= deadline;
            let budget = Budget::new(&is_late);
            let now = eval_context(now, &question.context);
            let why = over!(stored, None, |snapshot| eval::explain(snapshot, query(&question), now, &budget))?;
            let answer = answer(&ReadContext::served(&served), why.outcome)?;
            Ok::<_, CheckError>(ExplainedDecision { answer, steps: why.steps, truncated: why.truncated })
        };
        Ok(self.node.process.pool.run(tenant, deadline, evaluation).await??)
    }

    /// Lists a range of a subject's current access, in the order of `permissions` and then of the resources' IDs.
    pub async fn held_access(
        self,
        tenant: &TenantId,
        subject: Subject,
        permissions: Vec<Permission>,
        range: Range<usize>,
        deadline: Instant,
    ) -> Result<Vec<HeldAccess>, DecideError> {
        self.node.metering().charge(tenant, Load::Checks(permissions.len() as u64))?;
        let served = self.prove_fresh_with_watermark(Freshness::Linearizable, tenant, deadline).await?;
        let now = self.node.wall();
        let of = tenant.clone();
        let evaluation = async move {
            let unlocked = served.view.without_locks(&of);
            let actual = stored(&served.view, &of)?;
            let unlocked = stored(&unlocked, &of)?;
            let search = Search { actual, unlocked, subject: &subject, now, context: Context::default(), deadline };
            search.run(&permissions, range)
        };
        Ok(self.node.process.pool.run(tenant, deadline, evaluation).await??)
    }
}

fn stored<'a>(view: &'a View, tenant: &'a TenantId) -> Result<Stored<'a>, CheckError> {
    view.tenant(tenant).ok_or_else(|| CheckError::unusable(view, tenant))
}

/// A search for the access of one subject.
struct Search<'a> {
    actual: Stored<'a>,
    unlocked: Stored<'a>,
    subject: &'a Subject,
    now: Clock,
    context: Context,
    deadline: Instant,
}

impl Search<'_> {
    fn run(&self, permissions: &[Permission], range: Range<usize>) -> Result<Vec<HeldAccess>, CheckError> {
        let is_late = || Instant::now() >= self.deadline;
        let budget = Budget::new(&is_late);
        let whole = Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&is_late) };
        let mut found = Vec::new();
        let mut position = 0;
        for permission in permissions {
            let Permission { object_type, name } = permission;
            let sought = ResourceQuery { subject: self.subject, permission: name, object_type, within: None };
            let ids = over!(self.unlocked, None, |snapshot| eval::resource_candidates(snapshot, sought, &whole))?.ids;
            let lookup = LookupQuery::Resources {
                subject: self.subject.clone(),
                permission: name.clone(),
                object_type: object_type.clone(),
                within: None,
                context: Context::default(),
                contextual: Contextual::default(),
            };
            for first in (0..ids.len()).step_by(CANDIDATES_PER_STEP) {
                let keys = ids.slice(first..ids.len().min(first + CANDIDATES_PER_STEP));
                let verdicts = lookup.check_marking((self.unlocked, None), &keys, &[], self.now, &budget)?;
                for (key, _) in keys.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict != Verdict::No) {
                    if range.contains(&position) {
                        let resource = Object { object_type: object_type.clone(), key };
                        found.push(match self.describe(resource.clone(), permission, &budget) {
                            Ok(access) => access,
                            Err(error) => HeldAccess {
                                resource,
                                permission: permission.clone(),
                                missing: error.into_mark()?,
                                steps: Vec::new(),
                                truncated: false,
                                is_locked: false,
                                locks: Vec::new(),
                            },
                        });
                    }
                    position += 1;
                    if position >= range.end {
                        return Ok(found);
                    }
                }
            }
        }
        Ok(found)
    }

    fn describe(
        &self,
        resource: Object,
        permission: &Permission,
        budget: &Budget<'_>,
    ) -> Result<HeldAccess, CheckError> {
        let now = eval_context(self.now, &self.context);
        let query = Query { subject: self.subject, permission: &permission.name, resource: &resource };
        let why = over!(self.unlocked, None, |snapshot| eval::explain_all(snapshot, query, now, budget))?;
        let pair = (self.subject, &resource);
        let mut locked = over!(self.actual, None, |snapshot| eval::locked(snapshot, pair, now, budget))?;
        // A lock on an object on the way stops the access too.
        let bounds = over!(self.actual, None, |snapshot| eval::check(snapshot, query, now, budget))?.bounds;
        locked.lower |= why.outcome.bounds.upper && !bounds.upper;
        locked.upper |= bounds != why.outcome.bounds;
        let mut missing = why.outcome.missing;
        let mut locks = Vec::new();
        if locked.upper {
            let actual = over!(self.actual, None, |snapshot| eval::explain_all(snapshot, query, now, budget))?;
            // A lock on a group covers a conditional member only if the condition holds.
            missing.extend(actual.outcome.missing);
            for step in actual.steps {
                if let Statement::Lock { target, .. } = step.statement {
                    locks.push(target);
                }
            }
        }
        let permission = permission.clone();
        Ok(HeldAccess {
            resource,
            permission,
            missing,
            steps: why.steps,
            truncated: why.truncated,
            is_locked: locked.lower,
            locks,
        })
    }
}
