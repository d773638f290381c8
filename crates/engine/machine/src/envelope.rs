//! The envelope that wraps each command in the log.

use portcullis_model::{Actor, Clock, Context, IdempotencyKey, Reason, TenantId};
use serde::{Deserialize, Serialize};

use crate::{Command, Precondition, old_rules};

/// The newest cluster version that this build supports.
pub const VERSION_SUPPORTED: u32 = 14;

/// The oldest cluster version at which this build serves, which is that of the previous release. It applies entries of any version.
pub const VERSION_MIN: u32 = 13;

/// Returns the version of a command that is stamped while `active` is the active version.
///
/// Below the minimum, that is the minimum: a binary that is too old stops at the entry, and so cannot serve the state after the raise.
/// The first entries of a Raft group have version 1, because they precede its audit log.
pub fn version_to_stamp(active: u32) -> u32 {
    if active == 1 { active } else { active.max(VERSION_MIN) }
}

/// A command with its caller and reason, and the time and randomness that the leader chose for all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The cluster's active version when the leader stamped the command.
    pub version: u32,
    pub tenant: TenantId,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// Identifies retries of the same call.
    pub idempotency: Option<Idempotency>,
    /// Conditions that must hold for the command to be applied.
    pub preconditions: Vec<Precondition>,
    /// The leader's wall clock and the bound on its error.
    pub stamp: Stamp,
    /// Random bytes from the leader, which salt the commitments to personal fields.
    pub salt: [u8; 16],
    /// The caller's metadata for watchers. It changes no decision.
    pub metadata: Option<Context>,
    pub command: Command,
}

crate::encode_with_metadata!(Envelope { version, tenant, actor, reason, idempotency, preconditions, stamp, salt, [command] });

/// The leading fields of an [`Envelope`], which identify its tenant without decoding the rest.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Head {
    pub(crate) version: u32,
    pub(crate) tenant: TenantId,
}

impl Head {
    /// The only tenant in which the command can change anything; `None` if there may be others.
    pub fn only_tenant(&self) -> Option<&TenantId> {
        // Commands that affect other tenants run only in `system`.
        let is_known = (old_rules::SYSTEM_ONLY..=VERSION_SUPPORTED).contains(&self.version);
        (is_known && self.tenant != TenantId::system()).then_some(&self.tenant)
    }
}

/// The leader's clock, in the form that the log keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Milliseconds since 1970-01-01 UTC.
    pub reading_ms: i64,
    /// The bound on the reading's error, in milliseconds.
    pub error_ms: u64,
}

/// A write's idempotency key and the digest of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The key that the caller chose.
    pub key: IdempotencyKey,
    /// SHA-256 of the request as the caller sent it, before anything was stamped into it.
    pub digest: [u8; 32],
}

impl From<Clock> for Stamp {
    fn from(clock: Clock) -> Self {
        Self { reading_ms: clock.reading.0, error_ms: clock.error_ms }
    }
}

impl From<Stamp> for Clock {
    fn from(stamp: Stamp) -> Self {
        Self { reading: portcullis_model::Timestamp(stamp.reading_ms), error_ms: stamp.error_ms }
    }
}
