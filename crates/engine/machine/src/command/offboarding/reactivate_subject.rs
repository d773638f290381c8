use portcullis_model::{Object, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Lifts a deactivation, which restores the access that it denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactivateSubject {
    pub subject: Object,
}

impl ReactivateSubject {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: vec![Touch::Deactivation(tenant.clone(), self.subject.clone())], may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let tenant = context.tenant.clone();
        let subject = self.subject.clone();
        if context.state.deactivation(&tenant, &subject)?.is_none() {
            return Err(Refusal::DeactivationMissing(subject).into());
        }
        let mut effects = Vec::from_iter(crate::idp::reactivate_user(context, &subject)?);
        effects.push(Effect::DeleteDeactivation { tenant, subject });
        Ok(((), effects))
    }
}
