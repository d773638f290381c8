use portcullis_lease::Configuration;
use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Records that all leases of the previous configuration have expired. The leader proposes it after waiting for their
/// duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettleLeases {
    /// The log index of the configuration that the leader waited for, which may have been replaced since.
    pub changed_at: u64,
}

impl SettleLeases {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Configuration>>, Stop> {
        let leases = context.state.leases()?;
        if leases.changed_at() != self.changed_at {
            return Err(Refusal::LeasesChanged { waited_for: self.changed_at, changed_at: leases.changed_at() }.into());
        }
        let settled = Box::new(leases.settled());
        Ok((settled.clone(), vec![Effect::Leases(settled)]))
    }
}
