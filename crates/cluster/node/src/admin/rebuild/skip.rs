//! Finds and replaces a log entry that stops every replica.
//!
//! The entry is rewritten in the log instead of being listed as an exception, so that the replacement also reaches nodes that
//! catch up or join later.
//!
//! INVARIANT: the replacement depends only on the entry, so it is the same on every replica.

use std::path::Path;

use portcullis_consensus::offline;
use portcullis_lease::Faults;
use portcullis_machine::command::SkipEntry;
use portcullis_machine::{Command, Envelope};
use portcullis_model::{Actor, GroupId, Revision, TenantId, Verified};
use portcullis_storage::codec;
use portcullis_storage::log::Log;
use sha2::{Digest, Sha256};

use super::{RebuildError, Stopped, failed, open_state};

/// The caller of the replacement in the audit log.
const CALLER: &str = "node:skip-entry";

/// Applies the rest of a stopped node's log to a copy of its state, and calls `before` ahead of each entry. A defect may end the
/// process, so this needs a process of its own.
pub fn probe_log(data_dir: &Path, faults: Faults, before: &mut dyn FnMut(Revision)) -> Result<(), RebuildError> {
    let Stopped { log, mut store, staging, .. } = Stopped::copy(data_dir, faults)?;
    let applied = offline::apply_remaining(&log, &mut store, &mut |index| before(Revision(index)));
    drop((store, staging));
    applied.map_err(failed)
}

/// A command in a stopped node's log that its state has not applied. The node cannot start while this exists.
pub struct UnappliedEntry {
    log: Log,
    revision: Revision,
    envelope: Envelope,
}

impl UnappliedEntry {
    /// Reads the entry. Returns `None` if it is applied already, or is not a command.
    pub fn read(data_dir: &Path, revision: Revision) -> Result<Option<Self>, RebuildError> {
        let (owner, log) = Stopped::log(data_dir)?;
        if open_state(data_dir, GroupId(owner.group), Faults::default())?
            .applied()
            .is_some_and(|applied| applied.index >= revision.0)
        {
            return Ok(None);
        }
        let envelope = offline::command_at(&log, revision.0).map_err(failed)?;
        Ok(envelope.map(|envelope| Self { log, revision, envelope }))
    }

    pub fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    /// Returns the SHA-256 of the entry, which is the same on every replica.
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(codec::encode(&self.envelope)).into()
    }

    /// Durably replaces the entry with a record that it was skipped.
    pub fn skip(self) -> Result<(), RebuildError> {
        let digest = self.digest();
        let Envelope { version, tenant, actor, idempotency, stamp, salt, command, .. } = self.envelope;
        let skip = SkipEntry { tenant, caller: actor.caller, command: command.name().to_owned(), idempotency, digest };
        let caller = CALLER.parse().expect("INVARIANT: the name matches the grammar");
        let replacement = Envelope {
            version,
            tenant: TenantId::system(),
            actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp,
            salt,
            metadata: None,
            command: Command::SkipEntry(Box::new(skip)),
        };
        offline::replace_command(self.log, self.revision.0, &replacement).map_err(failed)
    }
}
