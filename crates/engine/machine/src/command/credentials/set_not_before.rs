use portcullis_model::{Object, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Invalidates a caller's certificates and tokens issued before a given time. Runs in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNotBefore {
    /// The caller.
    pub subject: Object,
    /// The not-before time; `None` means the leader's current time.
    pub time: Option<Timestamp>,
}

impl SetNotBefore {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::NotBefore(tenant.clone(), self.subject.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let now = context.clock.latest();
        let time = self.time.unwrap_or(now);
        // A future time would also reject newly issued credentials.
        if time > now {
            return Err(Refusal::NotBeforeAhead { time, now }.into());
        }
        if context.state.not_before(&self.subject)? == Some(time) {
            return Ok(((), Vec::new()));
        }
        Ok(((), vec![Effect::PutNotBefore { subject: self.subject.clone(), time }]))
    }
}
