//! Conversions of deactivations to messages.

use portcullis_model::{Deactivation, Object};

use crate::{v1, wire_actor, wire_timestamp};

/// Converts a deactivation to its message.
pub fn wire_deactivation(deactivation: &Deactivation) -> v1::Deactivation {
    v1::Deactivation {
        subject: deactivation.subject.to_string(),
        reason: deactivation.reason.as_ref().map_or_default(ToString::to_string),
        deactivated_by: Some(wire_actor(&deactivation.deactivated_by)),
        deactivated_at: Some(wire_timestamp(deactivation.deactivated_at)),
        created_revision: deactivation.created.0,
    }
}

/// Returns the lock as which watchers and webhooks receive a deactivation, so that consumers that react to locks also react to it.
pub fn deactivation_as_lock(deactivation: &Deactivation) -> v1::Lock {
    let v1::Deactivation { subject, reason, deactivated_by, deactivated_at, created_revision } =
        wire_deactivation(deactivation);
    v1::Lock {
        id: deactivation_lock_id(&deactivation.subject),
        target: subject,
        end: None,
        reason,
        locked_by: deactivated_by,
        locked_at: deactivated_at,
        created_revision,
    }
}

/// Returns the ID of [`deactivation_as_lock`]. No real lock has it, because lock IDs contain no colon.
pub fn deactivation_lock_id(subject: &Object) -> String {
    format!("deactivation:{subject}")
}
