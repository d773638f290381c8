//! Conversions from the model to messages.

use data_encoding::HEXLOWER;
use portcullis_model::{
    Actor, Alert, ConsistencyToken, DeadLetter, Grant, GrantState, GroupId, Lock, Quota, Quotas, Reason, Revision,
    Risk, Role, SubjectIdSelector, Tenant, Timestamp, TupleFilter, Webhook, WebhookProgress,
};

use crate::v1;

/// Returns the position message for a revision.
pub fn position(group: GroupId, revision: Revision) -> v1::Position {
    v1::Position {
        revision: revision.0,
        token: ConsistencyToken { group, revision }.to_string(),
        ..v1::Position::default()
    }
}

/// Returns the position of a read: the revision at which it was served, and the consistency token that makes a later
/// read at least as fresh.
pub fn read_position(group: GroupId, revision: Revision, token: Revision) -> v1::Position {
    v1::Position {
        revision: revision.0,
        token: ConsistencyToken { group, revision: token }.to_string(),
        ..v1::Position::default()
    }
}

/// Encodes a cursor as a page token. `None` becomes an empty string.
pub fn page_token(next: Option<&[u8]>) -> String {
    HEXLOWER.encode(next.unwrap_or_default())
}

/// Converts a timestamp to its message.
pub fn wire_timestamp(time: Timestamp) -> prost_types::Timestamp {
    let nanos = i32::try_from(time.0.rem_euclid(1_000) * 1_000_000).expect("INVARIANT: below a second");
    prost_types::Timestamp { seconds: time.0.div_euclid(1_000), nanos }
}

/// Converts a tenant to its message.
pub fn wire_tenant(tenant: &Tenant) -> v1::Tenant {
    v1::Tenant { id: tenant.id.to_string(), created_revision: tenant.created.0, ..v1::Tenant::default() }
}

/// Converts a tenant's quotas to their message.
pub fn wire_quotas(quotas: &Quotas) -> v1::Quotas {
    let most = |quota| quotas.get(&quota).copied();
    v1::Quotas {
        grants: most(Quota::Grants),
        relationships: most(Quota::Relationships),
        storage_bytes: most(Quota::StorageBytes),
        writes_per_second: most(Quota::WritesPerSecond),
        checks_per_second: most(Quota::ChecksPerSecond),
        watchers: most(Quota::Watchers),
    }
}

/// Converts a relationship filter to its message.
pub fn wire_tuple_filter(filter: &TupleFilter) -> v1::RelationshipFilter {
    let TupleFilter { resource_type, resource_key, resource_prefix, relation, subject } = filter;
    v1::RelationshipFilter {
        resource_type: resource_type.as_ref().map_or_default(ToString::to_string),
        resource_id: resource_key.as_ref().map_or_default(ToString::to_string),
        resource_id_prefix: resource_prefix.as_ref().map_or_default(|prefix| prefix.as_str().to_owned()),
        relation: relation.as_ref().map_or_default(ToString::to_string),
        subject: String::new(),
        subject_filter: subject.as_ref().map(|subject| v1::SubjectFilter {
            subject_type: subject.object_type.to_string(),
            subject_id: match &subject.which {
                None => String::new(),
                Some(SubjectIdSelector::Wildcard) => "*".to_owned(),
                Some(SubjectIdSelector::One(key)) => key.to_string(),
            },
            relation: subject.relation.as_ref().map(|relation| relation.as_ref().map_or_default(ToString::to_string)),
        }),
    }
}

/// Converts a role to its message. `elevated_only` means that the role applies only if it was obtained through an
/// access request.
pub fn wire_role(role: &Role, elevated_only: bool) -> v1::Role {
    v1::Role {
        id: role.id.to_string(),
        permissions: role.permissions.iter().map(ToString::to_string).collect(),
        inherits: role.inherits.iter().map(ToString::to_string).collect(),
        created_revision: role.created.0,
        modified_revision: role.modified.0,
        elevated_only,
    }
}

/// Converts a grant to its message.
pub fn wire_grant(grant: &Grant) -> v1::Grant {
    let (ended_at, revoked_by, revoke_reason) = match &grant.state {
        GrantState::Scheduled | GrantState::Active | GrantState::Dormant => (None, None, None),
        GrantState::Ended { at }
        | GrantState::Relinquished { at }
        | GrantState::Lapsed { at }
        | GrantState::Consumed { at } => (Some(*at), None, None),
        GrantState::Revoked { at, by, reason } => (Some(*at), Some(wire_actor(by)), reason.as_ref()),
    };
    let text = |reason: Option<&Reason>| reason.map_or_default(ToString::to_string);
    v1::Grant {
        id: grant.id.to_string(),
        subject: grant.subject.to_string(),
        role: grant.role.to_string(),
        scope: grant.scope.to_string(),
        start: grant.window.start.map(wire_timestamp),
        end: grant.window.end.map(wire_timestamp),
        state: grant_state(&grant.state).into(),
        reason: text(grant.reason.as_ref()),
        granted_by: Some(wire_actor(&grant.granted_by)),
        granted_at: Some(wire_timestamp(grant.granted_at)),
        ended_at: ended_at.map(wire_timestamp),
        revoked_by,
        revoke_reason: text(revoke_reason),
        created_revision: grant.created.0,
        modified_revision: grant.modified.0,
        ..v1::Grant::default()
    }
}

fn grant_state(state: &GrantState) -> v1::grant::State {
    match state {
        GrantState::Scheduled => v1::grant::State::Scheduled,
        GrantState::Active => v1::grant::State::Active,
        GrantState::Dormant => v1::grant::State::Dormant,
        GrantState::Ended { .. } => v1::grant::State::Ended,
        GrantState::Revoked { .. } => v1::grant::State::Revoked,
        GrantState::Relinquished { .. } => v1::grant::State::Relinquished,
        GrantState::Lapsed { .. } => v1::grant::State::Lapsed,
        GrantState::Consumed { .. } => v1::grant::State::Consumed,
    }
}

/// Converts a subject's risk score to its message.
pub fn wire_risk(risk: &Risk) -> v1::RiskScore {
    v1::RiskScore {
        subject: risk.subject.to_string(),
        score: risk.score.into(),
        scored_at: Some(wire_timestamp(risk.scored_at)),
    }
}

/// Converts a lock to its message.
pub fn wire_lock(lock: &Lock) -> v1::Lock {
    v1::Lock {
        id: lock.id.to_string(),
        target: lock.target.to_string(),
        end: lock.end.map(wire_timestamp),
        reason: lock.reason.as_ref().map_or_default(ToString::to_string),
        locked_by: Some(wire_actor(&lock.locked_by)),
        locked_at: Some(wire_timestamp(lock.locked_at)),
        created_revision: lock.created.0,
    }
}

/// Converts an alert to its message.
pub fn wire_alert(alert: &Alert) -> v1::Alert {
    let Alert { rule, subject, with, times } = alert;
    v1::Alert {
        rule: rule.to_string(),
        subject: subject.to_string(),
        with: with.as_ref().map_or_default(ToString::to_string),
        times: *times,
    }
}

/// Converts a webhook and its delivery progress to a message, without the secret.
pub fn wire_webhook(webhook: &Webhook, progress: WebhookProgress, dead_letters: usize) -> v1::Webhook {
    v1::Webhook {
        id: webhook.id.to_string(),
        url: webhook.url.to_string(),
        events: webhook.events.iter().map(ToString::to_string).collect(),
        created_revision: webhook.created.0,
        // If progress stops within a revision, only the previous revision is known to be fully delivered.
        told_revision: progress.upto.revision.0 - u64::from(progress.upto.effect != u32::MAX),
        dead_letters: dead_letters as u64,
        dead_letters_forgotten: progress.forgotten,
        confirms: webhook.confirms,
    }
}

/// Converts a dead letter to its message. `event_id` is the ID under which the event was sent.
pub fn wire_dead_letter(letter: &DeadLetter, event_id: String) -> v1::DeadLetter {
    v1::DeadLetter {
        revision: letter.place.revision.0,
        event: letter.kind.to_string(),
        event_id,
        attempts: letter.attempts,
        last_error: letter.error.clone(),
        given_up_at: Some(wire_timestamp(letter.at)),
        is_due: letter.is_due,
    }
}

/// Converts an actor to its message.
pub fn wire_actor(actor: &Actor) -> v1::Actor {
    v1::Actor {
        caller: actor.caller.to_string(),
        on_behalf_of: actor.on_behalf_of.as_ref().map_or_default(ToString::to_string),
        verified: actor.verified.to_string(),
    }
}
