//! Evaluation traces of checks.

use portcullis_eval::{self as eval, Budget, Step};
use portcullis_model::TenantId;
use tokio::time::Instant;

use crate::node::Node;
use crate::quotas::quota::Load;
use crate::read::check::{Answer, CheckQuery, answer, circumstances, query};
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served};

/// A decision with its evaluation trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    /// The decision.
    pub answer: Answer,
    /// The root of the trace: the check, with its subchecks below it.
    pub step: Step,
    /// Whether steps were left out.
    pub truncated: bool,
}

impl Node {
    /// Evaluates one check like [`Node::check`], and returns its trace.
    pub async fn trace(
        &self,
        freshness: Freshness,
        tenant: &TenantId,
        question: &CheckQuery,
        deadline: Instant,
    ) -> Result<(Traced, Served), DecideError> {
        self.charge(tenant, Load::Checks(1))?;
        let judge = |ground: &ReadContext<'_>| {
            let (stored, doubts) = ground.tenant(tenant)?;
            let is_late = || Instant::now() >= deadline;
            let (now, budget) = (circumstances(ground.now(self), &question.context), Budget::new(&is_late));
            let traced = over!(stored, doubts, |snapshot| eval::trace(snapshot, query(question), now, &budget));
            let eval::Traced { outcome, step, truncated } = traced?;
            let answer = answer(ground, outcome)?;
            let allows = answer.is_guarded();
            Ok(Evaluated { value: Traced { answer, step, truncated }, allows })
        };
        self.decide(freshness, tenant, deadline, judge).await
    }
}
