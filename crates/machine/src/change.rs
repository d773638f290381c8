//! Change records: the audit record of each command.

use portcullis_model::{Actor, Context, Reason, Revision, TenantId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Command, Effect, Outcome, Refusal};

/// The record of one command and its result. Refused commands have one too. It is written in the same batch as the
/// effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The position in the log.
    pub revision: Revision,
    /// The command's tenant.
    pub tenant: TenantId,
    /// The caller.
    pub actor: Actor,
    /// The caller's reason.
    pub reason: Option<Reason>,
    /// The leader's timestamp. Never earlier than the previous change's, unless this change [resets the
    /// time](Self::resets_time).
    pub at: Timestamp,
    /// The salt for the commitments to personal fields.
    pub salt: [u8; 16],
    /// The command.
    pub command: Command,
    /// The result. From cluster version 9, a refusal is stored without diagnostic text.
    pub result: Result<Outcome, Refusal>,
    /// For a retry, the revision of the original call.
    pub repeats: Option<Revision>,
    /// The effects, in order.
    pub effects: Vec<Effect>,
}

impl Change {
    /// Returns the metadata that the caller attached for watchers.
    pub fn metadata(&self) -> Option<&Context> {
        match &self.command {
            Command::Annotated(annotated) => Some(&annotated.metadata),
            _ => None,
        }
    }
}

impl Change {
    /// Returns whether this change set the time of the log to its own stamp.
    pub fn resets_time(&self) -> bool {
        matches!(self.command, Command::ResetTime(_)) && self.result.is_ok() && self.repeats.is_none()
    }
}
