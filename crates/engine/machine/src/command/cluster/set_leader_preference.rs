use portcullis_model::{Region, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Maximum number of preferred regions.
const REGIONS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLeaderPreference {
    /// The regions, best first. Empty means no preference. A region need not have a node yet.
    pub regions: Vec<Region>,
}

impl SetLeaderPreference {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        if self.regions.len() > REGIONS_MAX {
            let given = self.regions.len() as u64;
            let max = REGIONS_MAX as u64;
            return Err(Refusal::TooMany { what: "preferred regions".to_owned(), given, max }.into());
        }
        Ok(((), vec![Effect::LeaderPreference(self.regions.clone())]))
    }
}
