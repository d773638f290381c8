use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

/// Stores the leader's history retention, so that it outlives a restore and a start without the setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetHistoryRetention {
    /// How long history stays readable.
    pub seconds: u64,
}

impl SetHistoryRetention {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    #[expect(clippy::unnecessary_wraps, reason = "every command has this method")]
    pub(crate) fn decide<S: State>(&self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok(((), vec![Effect::HistoryRetention { seconds: self.seconds }]))
    }
}
