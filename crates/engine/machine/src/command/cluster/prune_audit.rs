use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, WriteSet};

/// Takes one step towards deleting the audit leaves before an index, and the pseudonyms that no later leaf uses.
///
/// The proposer has verified an export of those leaves. They never change, so that stays true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneAudit {
    pub before: u64,
}

impl PruneAudit {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    #[expect(clippy::unnecessary_wraps, reason = "every command has this method")]
    pub(crate) fn decide<S>(&self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok(((), vec![Effect::PruneAudit { before: self.before }]))
    }
}
