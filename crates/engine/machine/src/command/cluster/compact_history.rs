use portcullis_model::{Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Compacts history: versions replaced at or before `floor` become unreadable. Proposed by the leader in the `system`
/// tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactHistory {
    /// The oldest revision that can still be read.
    pub floor: Revision,
}

impl CompactHistory {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let floor = context.state.history_floor()?;
        if self.floor <= floor || self.floor >= context.revision {
            return Err(Refusal::HistoryFloorOutOfRange { asked: self.floor, floor, revision: context.revision }.into());
        }
        Ok(((), vec![Effect::HistoryFloor(self.floor)]))
    }
}
