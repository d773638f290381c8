//! Permission checks.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portcullis_eval::{self as eval, Bounds, Budget, Error, EvaluationContext, PREFETCH, Query, Scratch, Snapshot};
use portcullis_model::{
    CaveatName, Clock, Context, Contextual, GrantId, Object, PermissionName, Subject, TenantId, TypeName, limit,
};
use portcullis_storage::resident::TenantOverlay;
use portcullis_storage::state::Stored;
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

/// The maximum number of tuples that an inline check visits, which takes a fraction of a millisecond.
pub(crate) const SHORT_VISITED_MAX: u64 = 2_000;
/// How long a batch waits for an expiry to become visible, and how often it is evaluated meanwhile.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(1);
const BATCH_RETRY: Duration = Duration::from_millis(50);

thread_local! {
    /// Scratch memory that checks on this thread reuse. A check runs to completion on one thread.
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// A check request: does `subject` have `permission` on `resource`?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckQuery {
    pub subject: Subject,
    pub permission: PermissionName,
    pub resource: Object,
    /// Values for caveat parameters.
    pub context: Context,
    /// Relationships that hold for this request only.
    pub contextual: Contextual,
}

impl CheckQuery {
    /// Returns the types and IDs of the resource and the subject.
    fn objects(&self) -> impl Iterator<Item = (&str, &str)> {
        let subject = match &self.subject {
            Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
            Subject::Wildcard(_) => None,
        };
        subject.into_iter().chain([&self.resource]).map(|object| (object.object_type.as_str(), object.key.as_str()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Allow,
    Deny,
    /// The result depends on these parameters, which the request did not supply.
    Conditional(BTreeSet<Arc<str>>),
}

/// A decision and its evaluation details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub decision: Decision,
    /// One of the grants that support an allow, if the schema alone does not. The choice is not part of the decision,
    /// which holds as long as any such grant does.
    pub grant: Option<GrantId>,
    /// The other grants that the allow may rest on.
    pub other_grants: Vec<GrantId>,
    /// Whether a lock denied access that would otherwise be allowed.
    pub locked: bool,
    /// Whether this is a denial only because the result was uncertain and the check did not wait.
    pub in_doubt: bool,
    /// How many tuples were visited.
    pub visited: u64,
    /// Whether the evaluation read data that expires.
    pub ends: bool,
}

impl Answer {
    /// Returns whether this is not a denial, and so must be revalidated before it is sent.
    pub fn is_guarded(&self) -> bool {
        self.decision != Decision::Deny
    }
}

/// A subject and a resource, with caveat context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub subject: Subject,
    pub resource: Object,
    /// Values for caveat parameters.
    pub context: Context,
    /// Relationships that hold for this request only.
    pub contextual: Contextual,
}

/// The permissions that a subject has on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permissions {
    /// The permissions held, from the schema and from roles, sorted.
    pub names: Vec<PermissionName>,
    /// The conditional permissions with their missing parameters, sorted.
    pub conditional: Vec<(PermissionName, BTreeSet<Arc<str>>)>,
    /// Whether it holds every permission of the type.
    pub all: bool,
}

/// A decision with its explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainedDecision {
    pub answer: Answer,
    pub steps: Vec<eval::ExplainedStep>,
    pub truncated: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("tenant `{0}` does not exist: create it with `tenant create {0}`, or use another tenant")]
    TenantMissing(TenantId),
    #[error(
        "the import of tenant `{0}` is incomplete at this revision: wait for it, repeat `tenant import`, or discard it \
         with `tenant delete {0}`"
    )]
    TenantImporting(TenantId),
    #[error("{}", portcullis_machine::shard::Refusal::Moving(.0.clone()))]
    TenantMoving(TenantId),
    #[error("the check exceeds the maximum depth of {max}: flatten the group or folder hierarchy")]
    DepthExceeded { max: u32 },
    #[error("the check visits more than {max} tuples: reduce the number of groups or grants involved")]
    VisitedExceeded { max: u64 },
    #[error("the check evaluates more than {max} nested expressions: simplify the permissions in the schema")]
    NestingExceeded { max: u32 },
    #[error("`{object_type}#{permission}` is neither in the schema nor named by a role: correct the name, or add it")]
    PermissionUnknown { object_type: TypeName, permission: PermissionName },
    #[error("the check depends on a cycle through an exclusion: delete one of the relationships in the cycle")]
    ExclusionCycle,
    #[error("the caveat `{caveat}` cannot be evaluated: {problem}")]
    Caveat {
        caveat: CaveatName,
        /// The cause and remedy.
        problem: String,
    },
    /// The tenant could not store one of the contextual relationships.
    #[error("{0}")]
    Contextual(String),
    #[error("{}", portcullis_machine::openfga::Refusal::ModelMissing(.0.clone()))]
    ModelMissing(portcullis_model::Ulid),
    /// Parameters are missing, in an API that has no conditional results.
    #[error(
        "a condition is missing context parameters: add `{}` to the context",
        .0.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join("`, `")
    )]
    ContextMissing(std::collections::BTreeSet<std::sync::Arc<str>>),
    #[error("the deadline expired before the check completed")]
    DeadlineExceeded,
    /// The decision is changing: a grant is expiring, and its expiry is not visible yet.
    #[error(
        "the decision is changing because a grant that it depends on is about to expire, or the time is \
         unconfirmed: retry the request"
    )]
    Undecided,
    #[error("this node cannot read its state: try another node")]
    Unreadable,
    /// The lease expired, or writes kept overtaking a lookup, before its results were sent.
    #[error(
        "access kept changing or the node's read lease expired before the results were sent: resume from the last \
         cursor, or repeat the lookup"
    )]
    Overtaken,
    #[error("cannot check `{candidate}`: {error}")]
    Candidate {
        /// The resource or subject.
        candidate: String,
        error: Box<CheckError>,
    },
}

impl CheckError {
    /// Returns why a view has no data to evaluate for a tenant.
    pub(crate) fn unusable(view: &portcullis_storage::state::View, tenant: &TenantId) -> Self {
        match view.resident.tenant(tenant) {
            Some(_) if view.resident.is_held(tenant) => Self::TenantMoving(tenant.clone()),
            Some(_) => Self::TenantImporting(tenant.clone()),
            None => Self::TenantMissing(tenant.clone()),
        }
    }

    /// Returns the machine-readable reason, documented in `docs/reference/errors.md`.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::TenantMissing(_) => "TENANT_NOT_FOUND",
            Self::TenantImporting(_) => "TENANT_IMPORTING",
            Self::TenantMoving(_) => "TENANT_MOVING",
            Self::DepthExceeded { .. } => "DEPTH_EXCEEDED",
            Self::VisitedExceeded { .. } => "VISITED_EXCEEDED",
            Self::NestingExceeded { .. } => "NESTING_EXCEEDED",
            Self::ExclusionCycle => "EXCLUSION_CYCLE",
            Self::PermissionUnknown { .. } => "PERMISSION_NOT_FOUND",
            Self::Caveat { .. } => "CAVEAT_EVALUATION_FAILED",
            Self::Contextual(_) => "CONTEXTUAL_RELATIONSHIP_INVALID",
            Self::ModelMissing(_) => "MODEL_NOT_FOUND",
            Self::ContextMissing(_) => "CONTEXT_MISSING",
            Self::DeadlineExceeded => "DEADLINE_EXCEEDED",
            Self::Undecided | Self::Overtaken => "ANSWER_CHANGING",
            Self::Unreadable => "NODE_FAILED",
            Self::Candidate { error, .. } => error.reason(),
        }
    }

    /// Returns whether the data on the way to one answer causes the error, so that other answers are not affected.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            Self::DepthExceeded { .. }
                | Self::VisitedExceeded { .. }
                | Self::NestingExceeded { .. }
                | Self::ExclusionCycle
                | Self::Caveat { .. }
        )
    }

    /// Turns a [local](Self::is_local) error into the missing parameters of a row of a report, which then claims no access.
    pub(crate) fn into_mark(self) -> Result<BTreeSet<Arc<str>>, Self> {
        if self.is_local() { Ok([portcullis_model::failure_parameter(self.reason()).into()].into()) } else { Err(self) }
    }

    /// Returns the answer for an evaluation that failed. A pending write may remove the cause, or be the cause, so the error stands
    /// only once that write is visible.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a pending write may remove the cause of any other error")]
    pub(crate) fn under(self, overlay: Option<&TenantOverlay>) -> Self {
        match self {
            // A check that exceeds the short limit starts again with the full one.
            Self::DeadlineExceeded | Self::Unreadable | Self::VisitedExceeded { max: SHORT_VISITED_MAX } => self,
            _ if overlay.is_some_and(TenantOverlay::is_pending) => Self::Undecided,
            _ => self,
        }
    }

    /// Logs a storage error and returns the error that callers see.
    pub(crate) fn unreadable(error: &(dyn std::error::Error + 'static)) -> Self {
        tracing::error!(error, "the state cannot be read");
        Self::Unreadable
    }
}

impl From<Error> for CheckError {
    fn from(error: Error) -> Self {
        match error {
            Error::DepthExceeded { max } => Self::DepthExceeded { max },
            Error::VisitedExceeded { max } => Self::VisitedExceeded { max },
            Error::NestingExceeded { max } => Self::NestingExceeded { max },
            Error::PermissionUnknown { object_type, permission } => Self::PermissionUnknown { object_type, permission },
            Error::CaveatMissing { caveat } => {
                Self::Caveat { caveat, problem: "it is not defined in the schema".to_owned() }
            }
            Error::Caveat { caveat, source } => Self::Caveat { caveat, problem: source.to_string() },
            Error::ExclusionCycle => Self::ExclusionCycle,
            Error::DeadlineExceeded => Self::DeadlineExceeded,
        }
    }
}

impl Checks<'_> {
    /// Evaluates one check. An expensive check is restarted on the worker pool so that it does not delay others.
    pub async fn check(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(Answer, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        self.check_unmetered(freshness, tenant, question, deadline).await
    }

    /// Like [`Self::check`], for one that has already been counted against the tenant's quota.
    pub async fn check_unmetered(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(Answer, Served), DecideError> {
        match self.check_within(SHORT_VISITED_MAX, freshness, tenant, question, deadline).await {
            Err(DecideError::Check(CheckError::VisitedExceeded { max: SHORT_VISITED_MAX })) => {
                let node = self.node.shared();
                let of = tenant.clone();
                let question = question.clone();
                let whole = async move {
                    node.checks().check_within(limit::VISITED_MAX, freshness, &of, &question, deadline).await
                };
                // Boxed so that it does not enlarge the future of every check.
                Box::pin(self.node.process.pool.run(tenant, deadline, whole)).await?
            }
            answered => answered,
        }
    }

    async fn check_within(
        self,
        visited_max: u64,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(Answer, Served), DecideError> {
        let evaluate = |read_context: &ReadContext<'_>| {
            let answer = self.evaluate_check_with_limit(visited_max, read_context, tenant, question, deadline)?;
            let allows = answer.is_guarded();
            Ok(Evaluated { value: answer, allows })
        };
        self.decide(freshness, tenant, deadline, evaluate).await
    }

    /// Loads objects, given by type and ID, into the CPU cache for the checks that follow.
    pub fn prefetch<'a>(self, tenant: &TenantId, objects: impl Iterator<Item = (&'a str, &'a str)>) {
        if let Some(index) = self.node.group.newest().state.resident.tenant(tenant) {
            index.prefetch(objects);
        }
    }

    /// Evaluates a batch of checks against one version of the state.
    pub async fn check_all(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        questions: &[CheckQuery],
        deadline: Instant,
    ) -> Result<(Vec<Result<Answer, CheckError>>, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(questions.len() as u64))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let is_late = || Instant::now() >= deadline;
            let rows = read_context.tenant(tenant).ok();
            let now = read_context.now(self.node);
            let budget = Budget::new(&is_late);
            let mut answers = Vec::with_capacity(questions.len());
            for questions in questions.chunks(PREFETCH / 2) {
                if let Some((Stored::Resident(index), _)) = rows {
                    index.prefetch(questions.iter().flat_map(CheckQuery::objects));
                }
                answers.extend(questions.iter().map(|question| match rows {
                    Some(rows) => evaluate_rows(read_context, rows, question, now, &budget),
                    None => self.evaluate_on(read_context, tenant, question, deadline),
                }));
            }
            (answers, ())
        };
        let ((answers, ()), served) = self.decide_batch(freshness, tenant, deadline, evaluate).await?;
        // The checks of a batch share their contextual relationships, so this is an error of the whole request.
        if let Some(Err(CheckError::Contextual(problem))) = answers.first() {
            return Err(CheckError::Contextual(problem.clone()).into());
        }
        Ok((answers, served))
    }

    /// Decides a batch. If a result depends on an expiry that is about to become visible, waits briefly for it; after
    /// that, only the undecided checks fail.
    pub(crate) async fn decide_batch<T>(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        deadline: Instant,
        evaluate: impl Fn(&ReadContext<'_>) -> (Vec<Result<Answer, CheckError>>, T),
    ) -> Result<((Vec<Result<Answer, CheckError>>, T), Served), DecideError> {
        let decide = |read_context: &ReadContext<'_>| {
            let (answers, extra) = evaluate(read_context);
            if !read_context.is_certain() && answers.iter().any(is_undecided) {
                return Err(CheckError::Undecided);
            }
            let allows = answers.iter().any(|answer| answer.as_ref().is_ok_and(Answer::is_guarded));
            Ok(Evaluated { value: (answers, extra), allows })
        };
        let now = Instant::now();
        let wait_until = now + BATCH_WAIT_MAX.min(deadline.saturating_duration_since(now) / 2);
        loop {
            let (value, served) = self.decide(freshness, tenant, deadline, decide).await?;
            if !value.0.iter().any(is_undecided) || Instant::now() + BATCH_RETRY >= wait_until {
                return Ok((value, served));
            }
            tokio::time::sleep(BATCH_RETRY).await;
        }
    }

    /// Evaluates one check and explains the decision.
    pub async fn explain(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(ExplainedDecision, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let (stored, overlay) = read_context.tenant(tenant)?;
            let extended = read_context.contextual.overlay((stored, overlay), &question.contextual)?;
            let overlay = extended.as_deref().or(overlay);
            let is_late = || Instant::now() >= deadline;
            let now = eval_context(read_context.now(self.node), &question.context);
            let budget = Budget::new(&is_late);
            let explained = over!(stored, overlay, |snapshot| eval::explain(snapshot, query(question), now, &budget))?;
            let answer = answer(read_context, explained.outcome)?;
            let allows = answer.is_guarded();
            let why = ExplainedDecision { answer, steps: explained.steps, truncated: explained.truncated };
            Ok(Evaluated { value: why, allows })
        };
        self.decide(freshness, tenant, deadline, evaluate).await
    }

    /// Lists a subject's permissions on a resource. The list is undecided if any permission is.
    pub async fn permissions(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        pair: &Pair,
        deadline: Instant,
    ) -> Result<(Permissions, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let listed = self.list(read_context, tenant, pair, deadline)?;
            let allows = listed.all || !listed.names.is_empty() || !listed.conditional.is_empty();
            Ok(Evaluated { value: listed, allows })
        };
        self.decide(freshness, tenant, deadline, evaluate).await
    }

    /// Revalidates allows and conditional decisions just before they are sent: the lease must be valid, and no newer
    /// entry may revoke any of them.
    pub fn revalidate_decisions(
        self,
        served: &Served,
        tenant: &TenantId,
        decided: &[(CheckQuery, Decision)],
        deadline: Instant,
    ) -> bool {
        self.revalidate(served, tenant, |read_context| {
            let holds = |(question, decision): &(CheckQuery, Decision)| {
                let again = self.evaluate_on(read_context, tenant, question, deadline);
                again.is_ok_and(|again| again.decision == *decision)
            };
            decided.iter().all(holds)
        })
    }

    /// Like [`Checks::revalidate_decisions`], for a list of permissions.
    pub fn revalidate_permissions(
        self,
        served: &Served,
        tenant: &TenantId,
        pair: &Pair,
        listed: &Permissions,
        deadline: Instant,
    ) -> bool {
        self.revalidate(served, tenant, |read_context| {
            let again = self.list(read_context, tenant, pair, deadline);
            again.is_ok_and(|again| again == *listed)
        })
    }

    fn list(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        pair: &Pair,
        deadline: Instant,
    ) -> Result<Permissions, CheckError> {
        let (stored, overlay) = read_context.tenant(tenant)?;
        // A pending role may introduce new permission names.
        if overlay.is_some_and(TenantOverlay::touches_roles) && !read_context.fails_closed() {
            return Err(CheckError::Undecided);
        }
        let is_late = || Instant::now() >= deadline;
        let Pair { subject, resource, context, .. } = pair;
        let extended = read_context.contextual.overlay((stored, overlay), &pair.contextual)?;
        let overlay = extended.as_deref().or(overlay);
        let now = eval_context(read_context.now(self.node), context);
        let budget = Budget::new(&is_late);
        let granted = over!(stored, overlay, |snapshot| eval::permissions(snapshot, subject, resource, now, &budget))?;
        let all = decided(read_context, granted.all)?;
        let mut names = Vec::new();
        for (name, bounds) in granted.permissions {
            if decided(read_context, bounds)? {
                names.push(name);
            }
        }
        Ok(Permissions { names, conditional: granted.conditional, all })
    }

    pub(crate) fn evaluate_on(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<Answer, CheckError> {
        self.evaluate_check_with_limit(limit::VISITED_MAX, read_context, tenant, question, deadline)
    }

    fn evaluate_check_with_limit(
        self,
        visited_max: u64,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<Answer, CheckError> {
        let is_late = || Instant::now() >= deadline;
        let budget = Budget { visited: visited_max, ..Budget::new(&is_late) };
        evaluate_rows(
            read_context,
            read_context.tenant_for(tenant, &question.contextual)?,
            question,
            read_context.now(self.node),
            &budget,
        )
    }
}

/// Evaluates a check on the data of a tenant. A batch looks up the tenant and reads the clock only once.
pub(crate) fn evaluate_rows(
    read_context: &ReadContext<'_>,
    (stored, overlay): (Stored<'_>, Option<&TenantOverlay>),
    question: &CheckQuery,
    now: Clock,
    budget: &Budget<'_>,
) -> Result<Answer, CheckError> {
    let extended = read_context.contextual.overlay((stored, overlay), &question.contextual)?;
    let overlay = extended.as_deref().or(overlay);
    let now = eval_context(now, &question.context);
    let outcome = SCRATCH.with_borrow_mut(|scratch| {
        over!(stored, overlay, |snapshot| eval::check_with(scratch, snapshot, query(question), now, budget))
    })?;
    answer(read_context, settled(outcome, overlay))
}

/// Turns a result that waiting cannot make certain into a denial.
#[inline]
pub(crate) fn settled(mut outcome: eval::Outcome, overlay: Option<&TenantOverlay>) -> eval::Outcome {
    if overlay.is_some_and(TenantOverlay::stays_uncertain) {
        outcome.bounds.upper = outcome.bounds.lower;
    }
    outcome
}

fn is_undecided(answer: &Result<Answer, CheckError>) -> bool {
    matches!(answer, Err(CheckError::Undecided))
}

pub(crate) fn query(question: &CheckQuery) -> Query<'_> {
    Query { subject: &question.subject, permission: &question.permission, resource: &question.resource }
}

pub(crate) fn eval_context(now: Clock, context: &Context) -> EvaluationContext<'_> {
    EvaluationContext { clock: Some(now), context: Some(context) }
}

pub(crate) fn answer(read_context: &ReadContext<'_>, outcome: eval::Outcome) -> Result<Answer, CheckError> {
    let eval::Outcome { bounds, missing, grant, other_grants, locked, visited, ends } = outcome;
    let is_certain = !missing.is_empty() || bounds.decided().is_some();
    let decision = match missing.is_empty() {
        false => Decision::Conditional(missing),
        true if decided(read_context, bounds)? => Decision::Allow,
        true => Decision::Deny,
    };
    Ok(Answer { decision, grant, other_grants, locked, in_doubt: !is_certain, visited, ends })
}

fn decided(read_context: &ReadContext<'_>, bounds: Bounds) -> Result<bool, CheckError> {
    match bounds.decided() {
        None if read_context.fails_closed() => Ok(false),
        decided => decided.ok_or(CheckError::Undecided),
    }
}
