use portcullis_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Raises the active version, once every member reports that it supports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseVersion {
    /// The version that gates commands from here on.
    pub version: u32,
}

impl RaiseVersion {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let active = context.state.active_version()?;
        if self.version <= active {
            return Err(Refusal::VersionNotAbove { asked: self.version, active }.into());
        }
        Ok(((), vec![Effect::ActiveVersion(self.version)]))
    }
}
