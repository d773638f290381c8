use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use super::{Context, Decided, Stop};
use crate::{Footprint, Outcome, State};

/// Makes its own stamp the time of the log, even if earlier commands have later stamps. It changes nothing else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetTime;

#[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "every command has these methods")]
impl ResetTime {
    pub(super) fn footprint(&self, _tenant: &TenantId) -> Footprint {
        Footprint::default()
    }

    pub(super) fn decide<S: State>(&self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok((Outcome::Done, Vec::new()))
    }
}
