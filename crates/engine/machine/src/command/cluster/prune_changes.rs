use portcullis_model::{Revision, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Deletes old change records, but not their audit leaves. Proposed by the leader in the `system` tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneChanges {
    /// The last revision to prune.
    pub upto: Revision,
    /// The records that webhooks may still read, which are not deleted. See also [`Self::RELEASED`].
    pub kept: Vec<Revision>,
}

impl PruneChanges {
    /// No record has this revision. The entries of `kept` after it are records that an earlier command spared, and that this one
    /// deletes. They are named because the cluster version may rise after the leader has decided on a command.
    pub const RELEASED: Revision = Revision(0);

    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // Historical reads and the next compaction need the records from the start of history on.
        let floor = context.state.history_floor()?;
        if self.upto >= floor {
            return Err(Refusal::HistoryFloorOutOfRange { asked: self.upto, floor, revision: context.revision }.into());
        }
        Ok(((), vec![Effect::PruneChanges { upto: self.upto, kept: self.kept.clone() }]))
    }
}
