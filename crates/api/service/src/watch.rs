//! Watches: the event stream of every API, and `portcullis.v1.Watch`.
//!
//! A watcher is polled only when there is room for its next event, so a slow reader delays only its own watch. A client
//! that leaves an event unread for longer than the watcher timeout is disconnected.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use portcullis_machine::elevation::is_elevated_only;
use portcullis_machine::{Effect, Item, Stored};
use portcullis_model::{ConsistencyToken, Grant, GroupId, Revision, TenantId, limit};
use portcullis_node::{ChangeKind, Node, Right, ViewError, WatchError, WatchEvent, WatchFilter, Watched, Watcher};
use portcullis_wire::v1::change::Change;
use portcullis_wire::{self as wire, FieldError, v1};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;

use crate::call::{Call, CallContext};
use crate::grants::Derived;
use crate::{Error, Request, Service, Stream, error, meter, size};

/// Maximum number of events buffered per watch.
const WAITING_EVENTS_MAX: usize = 1;

impl Service {
    pub async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Stream<v1::WatchResponse>, Error> {
        let call = Call::new(self, request).await?;
        let watched = watched(&call.message)?;
        let since = &call.message.since;
        let since: Option<ConsistencyToken> = (!since.is_empty()).then(|| wire::field("since", since)).transpose()?;
        // The watch must not keep a stopped node alive.
        let node = Arc::downgrade(&self.node);
        let tenant = watched.tenant.clone();
        let events = self.stream_changes(&call, watched, since, |_, event| Some(Ok(event))).await?;
        Ok(events.and_then(move |event| response(node.clone(), tenant.clone(), event).boxed()).boxed())
    }

    pub async fn watch_in_parts(&self, request: Request<v1::WatchRequest>) -> Result<Stream<v1::WatchPart>, Error> {
        let responses = self.watch(request).await?;
        let group = self.node.group_id();
        let parts = responses.map_ok(move |response| stream::iter(parts(group, response)).map(Ok::<_, Error>));
        Ok(parts.try_flatten().boxed())
    }
}

impl Service {
    /// Starts a watch after `since`, or at the present. Events for which `message` returns `None` are skipped.
    pub async fn stream_changes<M: Send + 'static>(
        &self,
        call: &CallContext,
        watched: Watched,
        since: Option<ConsistencyToken>,
        message: impl Fn(GroupId, WatchEvent) -> Option<Result<M, Error>> + Send + 'static,
    ) -> Result<Stream<M>, Error> {
        let tenant = watched.tenant.clone();
        let begun = call.node.watches().watch(watched, since, call.deadline).await;
        let begun = begun.map_err(|error| call.record_failure(error::watch(&error)))?;
        // Rights over a name that no tenant has are meant for the next one.
        if begun.is_of_deleted_tenant() && !call.has(&[Right::Read], &TenantId::system()).await? {
            return Err(error::watch(&WatchError::TenantMissing(tenant)));
        }
        let messages = events(&self.node, begun, self.stopped.clone(), message)
            .filter_map(|message| std::future::ready(message.unwrap_or_else(|error| Some(Err(error)))));
        Ok(call.while_admitted(messages.boxed()))
    }
}

/// Streams a watcher's events, converted by `say`, until the watch ends, the client disconnects or the node stops.
fn events<T: Send + 'static>(
    node: &Arc<Node>,
    watcher: Watcher,
    stopped: watch::Receiver<bool>,
    say: impl Fn(GroupId, WatchEvent) -> T + Send + 'static,
) -> Stream<T> {
    let (events, waiting) = mpsc::channel(WAITING_EVENTS_MAX);
    let (end, ended) = oneshot::channel();
    let group = node.group_id();
    let patience = node.watches().watcher_patience();
    tokio::spawn(async move {
        if let Some(error) = deliver(group, watcher, patience, stopped, &events, say).await {
            // Sending fails only if the client has disconnected.
            let _ = end.send(error);
        }
    });
    // Buffered events are delivered before the final error.
    let end = stream::once(ended).filter_map(async |error| error.ok().map(Err));
    Box::pin(ReceiverStream::new(waiting).map(Ok).chain(end))
}

/// Forwards events until the watch ends. Returns the final error, or `None` if the client has disconnected.
async fn deliver<T>(
    group: GroupId,
    mut watcher: Watcher,
    patience: Duration,
    mut stopped: watch::Receiver<bool>,
    events: &mpsc::Sender<T>,
    say: impl Fn(GroupId, WatchEvent) -> T,
) -> Option<Error> {
    let mut delivered = watcher.position();
    loop {
        let next = tokio::select! {
            next = watcher.next() => next,
            () = events.closed() => return None,
            _ = stopped.wait_for(|stopped| *stopped) => return Some(error::watch_stopped(token(group, delivered))),
        };
        let next = match next {
            Ok(next) => next,
            Err(error) => return Some(error::watch_ended(&error, token(group, delivered))),
        };
        let room = tokio::select! {
            room = tokio::time::timeout(patience, events.reserve()) => room,
            _ = stopped.wait_for(|stopped| *stopped) => return Some(error::watch_stopped(token(group, delivered))),
        };
        match room {
            Ok(Ok(room)) => {
                delivered = next.position();
                room.send(say(group, next));
                meter::event_sent();
            }
            Ok(Err(_)) => return None,
            Err(_) => {
                meter::watcher_too_slow();
                return Some(error::watcher_too_slow(patience, token(group, delivered)));
            }
        }
    }
}

fn token(group: GroupId, revision: Revision) -> ConsistencyToken {
    ConsistencyToken { group, revision }
}

fn watched(request: &v1::WatchRequest) -> Result<Watched, FieldError> {
    let kinds = request.kinds.iter().enumerate();
    let kinds = kinds.map(|(index, given)| kind(index, *given)).collect::<Result<BTreeSet<_>, _>>()?;
    check_count("object_types", request.object_types.len())?;
    check_count("relationships", request.relationships.len())?;
    let filter = |(index, filter)| {
        wire::relationship_filter(Some(filter)).map_err(|error| error.within(&format!("relationships[{index}]")))
    };
    Ok(Watched {
        tenant: wire::tenant(&request.tenant)?,
        filter: WatchFilter {
            kinds,
            types: wire::fields("object_types", &request.object_types)?,
            relationships: request.relationships.iter().enumerate().map(filter).collect::<Result<_, _>>()?,
        },
        checkpoint_every: checkpoint_every(request.checkpoint_every.as_ref())?,
    })
}

fn kind(index: usize, given: i32) -> Result<ChangeKind, FieldError> {
    match v1::ChangeKind::try_from(given) {
        Ok(v1::ChangeKind::Relationship) => Ok(ChangeKind::Relationship),
        Ok(v1::ChangeKind::Grant) => Ok(ChangeKind::Grant),
        Ok(v1::ChangeKind::Role) => Ok(ChangeKind::Role),
        Ok(v1::ChangeKind::Schema) => Ok(ChangeKind::Schema),
        Ok(v1::ChangeKind::Request) => Ok(ChangeKind::Request),
        Ok(v1::ChangeKind::Lock) => Ok(ChangeKind::Lock),
        Ok(v1::ChangeKind::RiskScore) => Ok(ChangeKind::RiskScore),
        Ok(v1::ChangeKind::Unspecified) | Err(_) => Err(FieldError::new(
            format!("kinds[{index}]"),
            format!("`{given}` is not a valid change kind: see `ChangeKind`"),
        )),
    }
}

fn check_count(field: &str, given: usize) -> Result<(), FieldError> {
    let max = limit::WATCH_FILTERS_MAX;
    if given <= max { Ok(()) } else { Err(FieldError::new(field, format!("{given} values exceed the limit of {max}"))) }
}

fn checkpoint_every(given: Option<&wire::Duration>) -> Result<Duration, FieldError> {
    let Some(given) = given else { return Ok(Duration::from_millis(limit::CHECKPOINT_MS)) };
    let least = limit::CHECKPOINT_MS_MIN;
    let max = limit::CHECKPOINT_MS_MAX;
    match wire::duration_ms("checkpoint_every", given)?.get() {
        ms if (least..=max).contains(&ms) => Ok(Duration::from_millis(ms)),
        ms => {
            let problem = format!("{ms} ms is out of range: use a value from {least} ms to {max} ms");
            Err(FieldError::new("checkpoint_every", problem))
        }
    }
}

/// Splits a commit. Only its last part advances the token, so that a client that resumes misses nothing.
fn parts(group: GroupId, mut whole: v1::WatchResponse) -> Vec<v1::WatchPart> {
    let mut changes = size::split(std::mem::take(&mut whole.changes));
    let last = changes.pop().unwrap_or_default();
    let unfinished = whole.position.clone().map(|position| {
        let before = token(group, Revision(position.revision.saturating_sub(1)));
        v1::Position { token: before.to_string(), ..position }
    });
    let part = |changes| v1::WatchPart {
        response: Some(v1::WatchResponse { changes, position: unfinished.clone(), ..whole.clone() }),
        more: true,
    };
    let mut parts: Vec<_> = changes.into_iter().map(part).collect();
    parts.push(v1::WatchPart { response: Some(v1::WatchResponse { changes: last, ..whole }), more: false });
    parts
}

async fn response(node: Weak<Node>, tenant: TenantId, event: WatchEvent) -> Result<v1::WatchResponse, Error> {
    let node = node.upgrade().ok_or_else(|| error::view(&ViewError::Stopping))?;
    let position = Some(wire::position(node.group_id(), event.position()));
    let derived = Derived::of_change(&node, &tenant, event.position(), &grants(&event)).await;
    Ok(match event {
        WatchEvent::Checkpoint(_) | WatchEvent::Handover(_) => {
            v1::WatchResponse { position, is_checkpoint: true, ..v1::WatchResponse::default() }
        }
        WatchEvent::Commit(commit) => v1::WatchResponse {
            position,
            is_checkpoint: false,
            committed_at: Some(wire::wire_timestamp(commit.at)),
            actor: Some(wire::wire_actor(&commit.actor)),
            reason: commit.reason.map_or_default(|reason| reason.to_string()),
            metadata: commit.metadata.map_or_default(|metadata| metadata.to_string()),
            changes: commit
                .effects
                .iter()
                .filter_map(|effect| change(&node, commit.revision, effect, &commit.effects, &derived).transpose())
                .map(|change| change.map(|change| v1::Change { change: Some(change) }))
                .collect::<Result<_, _>>()?,
        },
    })
}

fn grants(event: &WatchEvent) -> Vec<Grant> {
    let WatchEvent::Commit(commit) = event else { return Vec::new() };
    let grant =
        |effect: &Effect| if let Effect::PutGrant { grant, .. } = effect { Some(Grant::clone(grant)) } else { None };
    commit.effects.iter().filter_map(grant).collect()
}

/// Converts an effect to a watch change. `all` holds every effect of the same commit.
fn change(
    node: &Node,
    revision: Revision,
    effect: &Effect,
    all: &[Effect],
    derived: &Derived,
) -> Result<Option<Change>, ViewError> {
    let Some((tenant, item)) = effect.item() else { return Ok(None) };
    Ok(Some(match item {
        Item::Relationship(relationship, Stored::Plain) => Change::RelationshipTouched(relationship.to_string()),
        Item::Relationship(_, Stored::Qualified(tuple)) => Change::RelationshipTouched(tuple.to_string()),
        Item::Relationship(relationship, Stored::Deleted) => Change::RelationshipDeleted(relationship.to_string()),
        Item::Grant(grant) => {
            let message = wire::wire_grant_under(grant, node.reads().terms_of(tenant, grant, revision)?.as_ref());
            Change::Grant(Box::new(derived.add_to(grant, message)))
        }
        Item::Role(id, Some(role)) => Change::Role(wire::wire_role(role, is_elevated_only(all, id))),
        Item::Role(id, None) => Change::RoleDeleted(id.to_string()),
        Item::Schema(schema) => Change::Schema(schema.text.clone()),
        Item::Request(request) => Change::Request(Box::new(wire::wire_access_request(request))),
        Item::Lock(.., Some(lock)) => Change::Lock(wire::wire_lock(lock)),
        Item::Lock(id, _, None) => Change::LockDeleted(id.to_string()),
        Item::Deactivation(_, Some(deactivation)) => Change::Lock(wire::deactivation_as_lock(deactivation)),
        Item::Deactivation(subject, None) => Change::LockDeleted(wire::deactivation_lock_id(subject)),
        Item::Risk(_, Some(risk)) => Change::RiskScore(wire::wire_risk(risk)),
        Item::Risk(subject, None) => Change::RiskScoreDeleted(subject.to_string()),
        Item::ElevatedOnly
        | Item::Contract(..)
        | Item::Alert(_)
        | Item::Import(_)
        | Item::TenantDeleted
        | Item::Moved => return Ok(None),
    }))
}
