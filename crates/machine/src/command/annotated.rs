use portcullis_model::{Context as Metadata, TenantId};
use serde::{Deserialize, Serialize};

use super::{Command, Context, Decided, Stop};
use crate::{State, WriteSet};

/// Wraps a command with metadata for watchers, without changing its behaviour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotated {
    /// The metadata that watchers receive.
    pub metadata: Metadata,
    /// The wrapped command.
    pub command: Box<Command>,
}

impl Annotated {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.command.write_set(tenant)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        self.command.decide(context)
    }
}
