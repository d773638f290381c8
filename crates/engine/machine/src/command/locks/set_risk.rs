use portcullis_model::{Object, Risk, RiskScore, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Sets or clears a subject's risk score.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRisk {
    pub subject: Object,
    /// The score; `None` clears it.
    pub score: Option<RiskScore>,
}

impl SetRisk {
    /// A score can both add and remove access through conditions.
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touch = Touch::Risk(tenant.clone(), self.subject.clone());
        WriteSet { may_add: vec![touch.clone()], may_remove: vec![touch] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let tenant = context.tenant.clone();
        let subject = self.subject.clone();
        let effect = match self.score {
            Some(score) => {
                let risk = Risk { subject, score, scored_at: context.clock.reading };
                Effect::PutRisk { tenant, risk: Box::new(risk) }
            }
            None if context.state.risk(&tenant, &subject)?.is_none() => {
                return Err(Refusal::RiskMissing(subject).into());
            }
            None => Effect::DeleteRisk { tenant, subject },
        };
        Ok(((), vec![effect]))
    }
}
