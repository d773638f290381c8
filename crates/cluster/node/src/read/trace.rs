//! Evaluation traces of checks.

use portcullis_eval::{self as eval, Budget, TraceStep};
use portcullis_model::TenantId;
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::{Answer, CheckError, CheckQuery, answer, eval_context, query};
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

/// Maximum number of steps in all the traces of one batch.
const BATCH_STEPS_MAX: usize = 50_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    pub answer: Answer,
    /// The root of the trace: the check, with its subchecks below it.
    pub step: TraceStep,
    pub truncated: bool,
}

impl Checks<'_> {
    /// Evaluates one check like [`Checks::check`], and returns its trace.
    pub async fn trace(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(Traced, Served), DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let traced = self.evaluate_traced(read_context, tenant, question, deadline)?;
            Ok(Evaluated { allows: traced.answer.is_guarded(), value: traced })
        };
        self.decide(freshness, tenant, deadline, evaluate).await
    }

    /// Evaluates a batch like [`Checks::check_all`], and returns the trace of each check that succeeded. Returns `None`
    /// if a trace is incomplete, or if all together are too large.
    pub async fn trace_all(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        questions: &[CheckQuery],
        deadline: Instant,
    ) -> Result<Option<(Vec<Result<Answer, CheckError>>, Vec<Option<TraceStep>>, Served)>, DecideError> {
        self.node.metering().charge(tenant, Load::Checks(questions.len() as u64))?;
        let evaluate = |read_context: &ReadContext<'_>| {
            let mut answers = Vec::new();
            let mut steps = Vec::new();
            let mut count = 0;
            for question in questions {
                let (answer, step) = match self.evaluate_traced(read_context, tenant, question, deadline) {
                    Ok(Traced { truncated: true, .. }) => return (Vec::new(), None),
                    Ok(Traced { answer, step, .. }) => (Ok(answer), Some(step)),
                    Err(error) => (Err(error), None),
                };
                count += step.as_ref().map_or(0, count_steps);
                if count > BATCH_STEPS_MAX {
                    return (Vec::new(), None);
                }
                answers.push(answer);
                steps.push(step);
            }
            (answers, Some(steps))
        };
        let ((answers, steps), served) = self.decide_batch(freshness, tenant, deadline, evaluate).await?;
        Ok(steps.map(|steps| (answers, steps, served)))
    }

    fn evaluate_traced(
        self,
        read_context: &ReadContext<'_>,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<Traced, CheckError> {
        let (stored, overlay) = read_context.tenant(tenant)?;
        let extended = read_context.contextual.overlay((stored, overlay), &question.contextual)?;
        let overlay = extended.as_deref().or(overlay);
        let is_late = || Instant::now() >= deadline;
        let now = eval_context(read_context.now(self.node), &question.context);
        let budget = Budget::new(&is_late);
        let traced = over!(stored, overlay, |snapshot| eval::trace(snapshot, query(question), now, &budget));
        let eval::Traced { outcome, step, truncated } = traced?;
        Ok(Traced { answer: answer(read_context, outcome)?, step, truncated })
    }
}

fn count_steps(step: &TraceStep) -> usize {
    1 + step.steps.iter().map(count_steps).sum::<usize>()
}
