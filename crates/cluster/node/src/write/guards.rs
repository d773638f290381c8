//! Evaluates the guards of a write at the leader, for the revision just before the write's own.
//!
//! The evaluation holds no lock. It uses the pending-write overlay of all that may precede the write, so an allow holds whatever those
//! entries do. If a proposal that may revoke it arrives meanwhile, it is repeated. A slow guard could lose that race for ever, so after
//! a few rounds it gets its dependency set, and proposals outside that set are skipped.
//!
//! A refusal need only be right at some moment of the call, like a denied check. It is proposed too, because `apply` looks for
//! an idempotency record first, so a retry of "leave this group" gets its first success.

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::{Ack, Lookahead, ProposalBasis, ProposeError, Proposed, ReadError, Ticket};
use portcullis_eval::{Budget, DependencySet};
use portcullis_fault::{Fault, Point};
use portcullis_machine::{Envelope, FailedGuard, GuardResult, GuardVerdict, Guards, Precondition, Touch};
use portcullis_model::{Clock, Contextual, Guard, NodeId, TenantId, limit};
use portcullis_storage::resident::PendingOverlay;
use portcullis_storage::state;
use tokio::time::Instant;

use crate::facets::Writes;
use crate::read::check::{CheckError, CheckQuery, Decision, SHORT_VISITED_MAX, evaluate_rows};
use crate::read::decide::ReadContext;
use crate::read::lookup::guard::affects;
use crate::read::over::over;
use crate::write::permits::HeldPermits;

/// How long the leader waits for pending entries before it hands an undecided write back.
pub(super) const UNDECIDED_WAIT: Duration = Duration::from_millis(250);
/// The evaluations after which dependency sets are built, and after which the write is handed back.
const PLAIN_ROUNDS: u32 = 3;
const ROUNDS_MAX: u32 = 8;
/// How far into the future an allow must hold. It doubles for a guard whose evaluation takes longer.
const VALIDITY: Duration = Duration::from_millis(100);

/// The input of one round.
#[derive(Clone)]
struct Evaluation {
    tenant: TenantId,
    checks: Arc<[CheckQuery]>,
    state: Arc<state::View>,
    overlay: Option<Arc<PendingOverlay>>,
    clock: Clock,
    deadline: Instant,
    /// The mutant that takes an undecided check for an allow.
    uses_upper_bound: bool,
}

struct Evaluated {
    verdict: GuardVerdict,
    /// Whether an allow may end with time.
    ends: bool,
}

impl From<&Guard> for CheckQuery {
    fn from(guard: &Guard) -> Self {
        Self {
            subject: guard.subject.clone(),
            permission: guard.permission.clone(),
            resource: guard.resource.clone(),
            context: guard.context.clone(),
            contextual: Contextual::default(),
        }
    }
}

impl Writes<'_> {
    /// Like [`Self::replicate`], and first gives the entry's guards their verdict. Fails with `Outdated` if they are undecided.
    pub(super) async fn replicate_guarded(
        self,
        mut envelope: Envelope,
        ack: Ack,
        taken_by: Option<(NodeId, Ticket)>,
        held: &HeldPermits<'_>,
    ) -> Result<Proposed, ProposeError> {
        let faults = self.node.process.faults;
        let guards = Guards::among(&envelope.preconditions).into_iter().flat_map(|guards| &guards.checks);
        let checks: Arc<[CheckQuery]> = guards.map(CheckQuery::from).collect();
        let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
        let when_delayed = |index| held.hold_until_visible(index);
        let (mut validity, mut overtaken, mut waits_until) = (VALIDITY, 0, None);
        while overtaken < ROUNDS_MAX {
            let valid_until = Instant::now() + validity;
            let mut lookahead = self.node.group.look_ahead(&envelope.tenant);
            let evaluation = Evaluation {
                tenant: envelope.tenant.clone(),
                checks: Arc::clone(&checks),
                state: Arc::clone(lookahead.state()),
                overlay: lookahead.overlay(),
                clock: self.clock_after(&envelope, validity),
                deadline,
                uses_upper_bound: faults.has(Fault::GuardByUpperBound),
            };
            let mut evaluated = self.evaluate(&evaluation, held).await;
            if evaluated.is_none() && waits_until.is_some() {
                // The state now has all that preceded the call. A busy tenant always has pending writes, which hide every error.
                let applied = self.evaluate(&Evaluation { overlay: None, ..evaluation.clone() }, held).await;
                evaluated = applied.filter(|applied| applied.verdict != GuardVerdict::Allowed);
            }
            let Some(Evaluated { verdict, ends }) = evaluated else {
                // Other writes must not wait behind this one.
                drop(held.take());
                let until = *waits_until.get_or_insert(Instant::now() + UNDECIDED_WAIT);
                let last = lookahead.last_registered().max(evaluation.state.revision.0 + 1);
                match self.node.group.wait_published(last, until).await {
                    Ok(()) if Instant::now() < until => continue,
                    Err(ReadError::Stopped) => return Err(ProposeError::NotLeader { leader: None }),
                    Ok(()) | Err(_) => break,
                }
            };
            let allows = verdict == GuardVerdict::Allowed;
            if !allows && faults.has(Fault::GuardRefusesEarly) {
                envelope.idempotency = None;
            }
            let dependencies = if allows && overtaken >= PLAIN_ROUNDS {
                drop(held.take());
                self.dependencies(evaluation).await
            } else {
                None
            };
            for precondition in &mut envelope.preconditions {
                if let Precondition::Guards(guards) = precondition {
                    guards.verdict = verdict.clone();
                }
            }
            self.node.process.points.wait(Point::WriteGuardsEvaluated).await;
            let is_strict = is_strict(&lookahead, &envelope.tenant);
            let matters = |touch: &Touch, is_removed| {
                let is_affected = |set| affects(touch, is_removed, set, is_strict);
                allows && dependencies.as_ref().is_none_or(|sets| sets.iter().any(is_affected))
            };
            let is_recent = || !ends || Instant::now() < valid_until || faults.has(Fault::GuardByOldClock);
            let basis = ProposalBasis { lookahead: &mut lookahead, matters: &matters, is_recent: &is_recent };
            match self.replicate(&envelope, ack, taken_by, Some(basis), &when_delayed).await {
                Err(ProposeError::Outdated) if is_recent() => {}
                Err(ProposeError::Outdated) => validity *= 2,
                proposed => return proposed,
            }
            overtaken += 1;
        }
        Err(ProposeError::Outdated)
    }

    /// Returns a time that is at least `validity` after now, and after the time that `apply` will give the entry.
    fn clock_after(self, envelope: &Envelope, validity: Duration) -> Clock {
        let (now, stamp) = (self.node.wall(), Clock::from(envelope.stamp));
        let reading = now.reading.max(stamp.reading).max(self.node.last_stamp().unwrap_or(now.reading));
        let validity_ms = u64::try_from(validity.as_millis()).unwrap_or(u64::MAX);
        Clock { reading: reading.plus_ms(validity_ms), error_ms: now.error_ms.max(stamp.error_ms) }
    }

    /// Returns `None` if the guards are undecided. A long evaluation first returns the write's permits.
    async fn evaluate(self, evaluation: &Evaluation, held: &HeldPermits<'_>) -> Option<Evaluated> {
        match evaluation.verdict(SHORT_VISITED_MAX) {
            Err(CheckError::VisitedExceeded { .. }) => {
                drop(held.take());
                let whole = evaluation.clone();
                let whole = async move { whole.verdict(limit::VISITED_MAX) };
                self.node.process.pool.run(&evaluation.tenant, evaluation.deadline, whole).await.ok()?.ok()
            }
            evaluated => evaluated.ok(),
        }
    }

    async fn dependencies(self, mut evaluation: Evaluation) -> Option<Vec<DependencySet>> {
        if self.node.process.faults.has(Fault::GuardDependenciesWithoutOverlay) {
            evaluation.overlay = None;
        }
        let (tenant, deadline) = (evaluation.tenant.clone(), evaluation.deadline);
        self.node.process.pool.run(&tenant, deadline, async move { evaluation.dependencies() }).await.ok()?.ok()
    }
}

fn is_strict(lookahead: &Lookahead, tenant: &TenantId) -> bool {
    lookahead.state().resident.tenant(tenant).is_none_or(|index| index.has_strict_roles())
}

impl Evaluation {
    /// Fails if another attempt may give a verdict.
    fn verdict(&self, visited: u64) -> Result<Evaluated, CheckError> {
        let context = ReadContext::over(&self.state, self.overlay.clone());
        let is_late = || Instant::now() >= self.deadline;
        let budget = Budget { visited, ..Budget::new(&is_late) };
        let mut ends = false;
        for (position, check) in self.checks.iter().enumerate() {
            let rows = context.tenant(&self.tenant);
            let result = match rows.and_then(|rows| evaluate_rows(&context, rows, check, self.clock, &budget)) {
                Ok(answer) => match answer.decision {
                    Decision::Allow => {
                        ends |= answer.ends;
                        continue;
                    }
                    Decision::Deny => GuardResult::Denied,
                    Decision::Conditional(_) => GuardResult::Conditional,
                },
                Err(CheckError::Undecided) if self.uses_upper_bound => continue,
                // `apply` refuses the write with the move's own error, after which it is routed again.
                Err(CheckError::TenantMoving(_)) => {
                    return Ok(Evaluated { verdict: GuardVerdict::Unevaluated, ends: false });
                }
                Err(
                    error @ (CheckError::Undecided
                    | CheckError::DeadlineExceeded
                    | CheckError::Unreadable
                    | CheckError::VisitedExceeded { max: SHORT_VISITED_MAX }),
                ) => return Err(error),
                Err(error) => GuardResult::Failed(error.reason().to_owned()),
            };
            return Ok(Evaluated { verdict: GuardVerdict::Refused(FailedGuard { position, result }), ends: false });
        }
        Ok(Evaluated { verdict: GuardVerdict::Allowed, ends })
    }

    fn dependencies(&self) -> Result<Vec<DependencySet>, CheckError> {
        let context = ReadContext::over(&self.state, self.overlay.clone());
        let (stored, overlay) = context.tenant(&self.tenant)?;
        let is_late = || Instant::now() >= self.deadline;
        let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&is_late) };
        let of = |check: &CheckQuery| {
            over!(stored, overlay, |snapshot| DependencySet::of(snapshot, &check.resource, &budget))
        };
        self.checks.iter().map(of).collect()
    }
}
