use portcullis_model::{Alert, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

/// Records an alert from a detection rule in the affected tenant. Nodes propose it on their own. They derive the same
/// idempotency key for the same finding, so it is recorded once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseAlert {
    pub alert: Alert,
}

impl RaiseAlert {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    #[expect(clippy::unnecessary_wraps, reason = "every command has this method")]
    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let effect = Effect::Alert { tenant: context.tenant.clone(), alert: Box::new(self.alert.clone()) };
        Ok(((), vec![effect]))
    }
}
