//! Change records: the audit record of each command.

use portcullis_model::{Actor, Context, Reason, Revision, TenantId, Timestamp};

use crate::{Command, Effect, Outcome, Refusal};

/// The record of one command and its result. Refused commands have one too. It is written in the same batch as the
/// effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The position in the log.
    pub revision: Revision,
    pub tenant: TenantId,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// The leader's timestamp. Never earlier than the previous change's, unless this change [resets the
    /// time](Self::resets_time).
    pub at: Timestamp,
    /// The salt for the commitments to personal fields.
    pub salt: [u8; 16],
    /// The metadata that the caller attached for watchers.
    pub metadata: Option<Context>,
    pub command: Command,
    /// The result. From cluster version 9, a refusal is stored without diagnostic text.
    pub result: Result<Outcome, Refusal>,
    /// For a retry, the revision of the original call.
    pub repeats: Option<Revision>,
    /// The effects, in order.
    pub effects: Vec<Effect>,
}

crate::encode_with_metadata!(Change { revision, tenant, actor, reason, at, salt, [command], result, repeats, effects });

impl Change {
    /// Returns whether [`Change::blank_secrets`] may modify the change. Much cheaper than copying it.
    pub fn has_secrets(&self) -> bool {
        self.command.has_secrets() || self.effects.iter().any(|effect| effect.describe().has_secrets)
    }

    /// Clears what auditors must not read.
    pub fn blank_secrets(&mut self) {
        self.command.blank_secrets();
        self.effects.iter_mut().for_each(Effect::blank_secrets);
    }

    pub fn drops(&self, tenant: &TenantId) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::DropTenant(gone) if gone == tenant))
    }

    /// Returns whether an erasure has modified the record, which clears its salt.
    pub fn is_altered(&self) -> bool {
        self.salt == [0; 16]
    }

    /// Returns whether this change set the time of the log to its own stamp. `previous` is the time of the log before it.
    pub fn resets_time(&self, previous: Timestamp) -> bool {
        // Before `old_rules::RESET_WITH_METADATA`, a reset with metadata left the time as it was. A record does not have its version.
        self.is_accepted_reset() && (self.metadata.is_none() || self.at < previous)
    }

    pub(crate) fn is_accepted_reset(&self) -> bool {
        matches!(self.command, Command::ResetTime(_)) && self.result.is_ok() && self.repeats.is_none()
    }
}
