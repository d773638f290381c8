use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{State, WriteSet};

/// Makes its own stamp the time of the log, even if earlier commands have later stamps. It changes nothing else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetTime;

#[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "every command has these methods")]
impl ResetTime {
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok(((), Vec::new()))
    }
}
