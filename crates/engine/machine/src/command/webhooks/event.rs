//! Defines which effects are webhook events. No other module does this.

use portcullis_model::{
    AccessRequest, Actor, Alert, Deactivation, EventKind, EventPlace, Grant, GrantState, GroupId, Lock, LockId, Object,
    Reason, RequestState, Role, RoleId, TenantId, Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::elevation::is_elevated_only;
use crate::shard::moves::Put;
use crate::{Change, Command, Effect, Item, StoredSchema};

pub struct Event<'a> {
    pub tenant: &'a TenantId,
    pub kind: EventKind,
    pub about: About<'a>,
    /// Set if it happened in another shard, before its tenant moved.
    pub carried: Option<&'a PendingEvent>,
}

/// An event that has moved with its tenant. Its id and content stay the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingEvent {
    /// The shard in which it happened.
    pub shard: GroupId,
    /// Its position there.
    pub place: EventPlace,
    pub kind: EventKind,
    pub at: Timestamp,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// Its effect, followed by the mark of an elevated-only role.
    pub effects: Vec<Effect>,
}

pub enum About<'a> {
    Grant(&'a Grant),
    /// A role, and whether it is elevated-only.
    Role(&'a Role, bool),
    RoleDeleted(&'a RoleId),
    Schema(&'a StoredSchema),
    Request(&'a AccessRequest),
    Lock(&'a Lock),
    LockDeleted(&'a LockId),
    Deactivation(&'a Deactivation),
    Reactivated(&'a Object),
    Alert(&'a Alert),
}

/// Returns the event for the effect at index `effect`, or `None` if there is no such effect or it is not an event.
pub fn event(change: &Change, effect: u32) -> Option<Event<'_>> {
    let effect = change.effects.get(usize::try_from(effect).ok()?)?;
    let Effect::Move { put: Put::Event(carried), .. } = effect else {
        return classify(effect, &change.effects, &change.command);
    };
    let event = classify(carried.effects.first()?, &carried.effects, &change.command)?;
    Some(Event { kind: carried.kind, carried: Some(carried), ..event })
}

/// Returns an event of a shard in the form that moves with its tenant.
pub fn carry(change: &Change, effect: u32, shard: GroupId) -> Option<PendingEvent> {
    let Event { tenant, kind, about, carried } = event(change, effect)?;
    if carried.is_some() {
        return carried.cloned();
    }
    let mut effects = vec![change.effects.get(usize::try_from(effect).ok()?)?.clone()];
    if let About::Role(role, true) = about {
        effects.push(Effect::Elevation {
            tenant: tenant.clone(),
            put: crate::elevation::Put::ElevatedOnly(role.id.clone()),
        });
    }
    let place = EventPlace { revision: change.revision, effect };
    Some(PendingEvent {
        shard,
        place,
        kind,
        at: change.at,
        actor: change.actor.clone(),
        reason: change.reason.clone(),
        effects,
    })
}

/// `all` has every effect of the command.
fn classify<'a>(effect: &'a Effect, all: &[Effect], command: &Command) -> Option<Event<'a>> {
    let (tenant, item) = effect.item()?;
    let (kind, about) = match item {
        Item::Grant(grant) => (grant_kind(grant, command), About::Grant(grant)),
        Item::Role(id, Some(role)) => (EventKind::RoleChanged, About::Role(role, is_elevated_only(all, id))),
        Item::Role(id, None) => (EventKind::RoleDeleted, About::RoleDeleted(id)),
        Item::Schema(schema) => (EventKind::SchemaChanged, About::Schema(schema)),
        Item::Request(request) => {
            (request_kind(&request.state, request.created == request.modified), About::Request(request))
        }
        Item::Lock(.., Some(lock)) => (EventKind::LockCreated, About::Lock(lock)),
        Item::Lock(id, _, None) => (EventKind::LockDeleted, About::LockDeleted(id)),
        Item::Deactivation(_, Some(deactivation)) => (EventKind::LockCreated, About::Deactivation(deactivation)),
        Item::Deactivation(subject, None) => (EventKind::LockDeleted, About::Reactivated(subject)),
        Item::Alert(alert) => (EventKind::AlertRaised, About::Alert(alert)),
        Item::Relationship(..)
        | Item::Risk(..)
        | Item::Contract(..)
        | Item::ElevatedOnly
        | Item::Import(_)
        | Item::TenantDeleted
        | Item::Moved => {
            return None;
        }
    };
    Some(Event { tenant, kind, about, carried: None })
}

/// Classifies a write of a grant, which happens on creation and on every state change.
fn grant_kind(grant: &Grant, by: &Command) -> EventKind {
    match &grant.state {
        GrantState::Scheduled | GrantState::Active if grant.created == grant.modified => EventKind::GrantCreated,
        GrantState::Active if matches!(by, Command::StartGrants(_)) => EventKind::GrantStarted,
        GrantState::Scheduled | GrantState::Active | GrantState::Dormant => EventKind::GrantChanged,
        GrantState::Ended { .. }
        | GrantState::Relinquished { .. }
        | GrantState::Lapsed { .. }
        | GrantState::Consumed { .. } => EventKind::GrantEnded,
        GrantState::Revoked { .. } => EventKind::GrantRevoked,
    }
}

/// Classifies a write of an access request, which happens on creation, on each review and on every state change. A
/// request that needs no approval is approved on creation.
fn request_kind(state: &RequestState, is_new: bool) -> EventKind {
    match state {
        RequestState::Pending if is_new => EventKind::RequestCreated,
        RequestState::Pending => EventKind::RequestReviewed,
        RequestState::Approved { use_found: Some(None), .. } if !is_new => EventKind::RequestReviewed,
        RequestState::Approved { use_found: Some(Some(_)), .. } => EventKind::RequestJudged,
        RequestState::Approved { use_found: None | Some(None), .. } => EventKind::RequestApproved,
        RequestState::Denied { .. } => EventKind::RequestDenied,
        RequestState::Expired { .. } => EventKind::RequestExpired,
        RequestState::Withdrawn { .. } => EventKind::RequestWithdrawn,
        RequestState::Cancelled { .. } => EventKind::RequestCancelled,
    }
}

/// Returns a change's events for `tenant`, each with the index of its effect. The change may have been made in another
/// tenant.
pub fn events<'a>(change: &'a Change, tenant: &'a TenantId) -> impl Iterator<Item = (u32, Event<'a>)> {
    let events = (0..).zip(&change.effects).filter_map(|(index, _)| Some((index, event(change, index)?)));
    events.filter(move |(_, event)| event.tenant == tenant)
}

#[cfg(test)]
mod tests {
    use crate::command::{DeleteRole, StartGrants};
    use portcullis_model::{Actor, Revision, Timestamp, Verdict, Verified, Window};

    use super::*;

    fn grant(state: GrantState, modified: u64) -> Grant {
        let actor = Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed };
        Grant {
            id: "g".parse().unwrap(),
            subject: "user:a".parse().unwrap(),
            role: "viewer".parse().unwrap(),
            scope: "document:plan".parse().unwrap(),
            window: Window::default(),
            state,
            reason: None,
            granted_by: actor,
            granted_at: Timestamp(0),
            created: Revision(3),
            modified: Revision(modified),
        }
    }

    #[test]
    fn each_step_in_the_life_of_a_grant_is_an_event_of_its_own() {
        let at = Timestamp(4);
        let by = grant(GrantState::Active, 3).granted_by;
        let starts = Command::StartGrants(StartGrants { due: Vec::new() });
        let other = Command::DeleteRole(DeleteRole { id: "viewer".parse().unwrap() });
        for (state, modified, command, expected) in [
            (GrantState::Scheduled, 3, &other, EventKind::GrantCreated),
            (GrantState::Active, 3, &other, EventKind::GrantCreated),
            (GrantState::Active, 5, &starts, EventKind::GrantStarted),
            (GrantState::Active, 5, &other, EventKind::GrantChanged),
            (GrantState::Scheduled, 5, &other, EventKind::GrantChanged),
            (GrantState::Dormant, 5, &other, EventKind::GrantChanged),
            (GrantState::Ended { at }, 6, &other, EventKind::GrantEnded),
            (GrantState::Relinquished { at }, 6, &other, EventKind::GrantEnded),
            (GrantState::Lapsed { at }, 6, &other, EventKind::GrantEnded),
            (GrantState::Consumed { at }, 6, &other, EventKind::GrantEnded),
            (GrantState::Revoked { at, by, reason: None }, 6, &other, EventKind::GrantRevoked),
        ] {
            let grant = grant(state, modified);
            assert_eq!(grant_kind(&grant, command), expected, "{grant:?}");
        }
    }

    #[test]
    fn each_step_of_a_request_is_an_event_of_its_own() {
        let at = Timestamp(4);
        let by = grant(GrantState::Active, 3).granted_by;
        let approved = |use_found| RequestState::Approved { at, use_found };
        for (state, is_new, expected) in [
            (RequestState::Pending, true, EventKind::RequestCreated),
            (RequestState::Pending, false, EventKind::RequestReviewed),
            (approved(None), true, EventKind::RequestApproved),
            (approved(None), false, EventKind::RequestApproved),
            // Emergency access is approved immediately. Then one reviewer of its use responds, and finally all have.
            (approved(Some(None)), true, EventKind::RequestApproved),
            (approved(Some(None)), false, EventKind::RequestReviewed),
            (approved(Some(Some(Verdict::Deny))), false, EventKind::RequestJudged),
            (RequestState::Denied { at }, true, EventKind::RequestDenied),
            (RequestState::Expired { at }, false, EventKind::RequestExpired),
            (RequestState::Withdrawn { at }, false, EventKind::RequestWithdrawn),
            (RequestState::Cancelled { at, by, reason: None }, false, EventKind::RequestCancelled),
        ] {
            assert_eq!(request_kind(&state, is_new), expected, "{state:?}");
        }
    }
}
