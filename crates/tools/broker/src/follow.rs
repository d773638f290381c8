//! Follows the cluster, and publishes the selected grants that are in effect.
//!
//! A lock or a deactivation suspends grants without an event for them, and so does joining a locked group. The grants are
//! therefore listed again after every lock event, and, while the tenant has locks, at the first heartbeat after a change
//! that may alter what they cover. Removals are published while a list is in progress.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::time::{Duration, Instant};

use portcullis_client::{Client, Error, Watch, v1};
use portcullis_model::{ConsistencyToken, limit};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::access::ActiveGrant;
use crate::config::Timing;

/// The interval between linearizable reads, which prove contact with the cluster.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The age of the last watch message after which the watch is not relied on.
const WATCH_SILENCE_MAX: Duration = Duration::from_secs(2);
const MESSAGES_QUEUED_MAX: usize = 256;
/// The number of watch messages that are applied during one read. Further ones wait for its end.
const MESSAGES_REPLAYED_MAX: usize = 4_096;
/// How long to wait for proof that the locks cover the same grants, before listing them.
const COVERAGE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The number of ended grants whose order is remembered.
const ENDED_MAX: usize = 100;

/// The state that the targets should have.
#[derive(Clone, Debug)]
pub(crate) struct Desired {
    /// The grants in effect by id; `None` until the cluster has answered.
    pub(crate) grants: Option<BTreeMap<String, ActiveGrant>>,
    /// When they were last known to be current, or else when the broker started.
    pub(crate) confirmed: Instant,
    /// The grants that the watch last showed to end, newest first.
    pub(crate) ended: VecDeque<String>,
}

impl Desired {
    pub(crate) fn unknown() -> Self {
        Self { grants: None, confirmed: Instant::now(), ended: VecDeque::new() }
    }

    /// Removes the grants whose subject or scope is locked, and returns whether there were any.
    fn end_locked(&mut self, target: &str) -> bool {
        let Some(grants) = &mut self.grants else { return false };
        let ended = grants.extract_if(.., |_, active| active.subject == target || active.scope == target);
        let ended = ended.map(|(id, _)| id).collect();
        self.note_ended(ended)
    }

    /// Notes that grants have been removed, and returns whether there were any.
    fn note_ended(&mut self, grants: Vec<String>) -> bool {
        let has_any = !grants.is_empty();
        for grant in grants {
            self.ended.push_front(grant);
        }
        self.ended.truncate(ENDED_MAX);
        has_any
    }
}

/// A watch message. `None` means that the watch starts again, and may have missed changes.
type Message = Option<v1::WatchResponse>;

/// The grants in effect by id, and the revision of their first page.
type Listing = (BTreeMap<String, ActiveGrant>, Option<ConsistencyToken>);

pub(crate) struct Follower {
    client: Client,
    /// Roles and scopes.
    selectors: BTreeSet<(String, String)>,
    timing: Timing,
    desired: watch::Sender<Desired>,
    /// When the last list began, and the revision of its first page; `None` if another is needed.
    listed: Option<(Instant, Option<ConsistencyToken>)>,
    /// When the watch last delivered a message.
    watched: Option<Instant>,
    /// See [`has_same_coverage`].
    coverage: Option<Watch>,
    is_cut_off: bool,
    /// Since when the cluster has answered that the broker lacks its rights.
    denied_since: Option<Instant>,
}

impl Follower {
    pub(crate) fn new(
        client: Client,
        selectors: BTreeSet<(String, String)>,
        timing: Timing,
        desired: watch::Sender<Desired>,
    ) -> Self {
        Self {
            client,
            selectors,
            timing,
            desired,
            listed: None,
            watched: None,
            coverage: None,
            is_cut_off: false,
            denied_since: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let (sender, mut receiver) = mpsc::channel(MESSAGES_QUEUED_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_changes(self.client.clone(), sender));
        let mut heartbeat = tokio::time::interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut messages = Vec::new();
        loop {
            let is_heartbeat = tokio::select! {
                _ = heartbeat.tick() => true,
                1.. = receiver.recv_many(&mut messages, MESSAGES_QUEUED_MAX) => false,
                // A change during the last read requires another list.
                () = std::future::ready(()), if self.listed.is_none() && !self.is_cut_off => false,
            };
            for message in messages.drain(..) {
                self.receive(message);
            }
            if is_heartbeat || self.listed.is_none() {
                let result = self.confirm(&mut receiver).await;
                match (&result, self.is_cut_off) {
                    (Err(error), false) => tracing::error!(%error, "cannot read the grants from the cluster"),
                    (Ok(()), true) => tracing::info!("the cluster answers again"),
                    (Err(_), true) | (Ok(()), false) => {}
                }
                self.is_cut_off = result.is_err();
                self.note_denial(result.is_err_and(|error| error.reason() == "PERMISSION_DENIED"));
            }
        }
    }

    /// Ends standing access too once the broker has lacked its rights for `max-silence`. Deleting a tenant revokes the rights
    /// over it, and this is the only sign of that.
    fn note_denial(&mut self, is_denied: bool) {
        self.denied_since = is_denied.then(|| self.denied_since.unwrap_or_else(Instant::now));
        if self.denied_since.is_none_or(|since| since.elapsed() < self.timing.max_silence) {
            return;
        }
        self.listed = None;
        let had_grants =
            |desired: &mut Desired| desired.grants.replace(BTreeMap::new()).is_none_or(|old| !old.is_empty());
        if self.desired.send_if_modified(had_grants) {
            tracing::error!("the broker has lost its rights, or its tenant was deleted; removing all access");
        }
    }

    /// Publishes the effect of a message, and returns the message as it was applied.
    fn receive(&mut self, message: Message) -> Message {
        let was_watching = self.watched.is_some();
        self.watched = message.is_some().then(Instant::now);
        // The first message is a checkpoint. Changes between a list and the start of a watch are in neither.
        let message = message.filter(|_| was_watching);
        // A commit is published whole, so that its removals are one batch.
        self.desired.clone().send_if_modified(|desired| self.apply(message.as_ref(), desired));
        message
    }

    /// Returns whether the message modified `desired`.
    fn apply(&mut self, message: Option<&v1::WatchResponse>, desired: &mut Desired) -> bool {
        let Some(message) = message else {
            self.listed = None;
            return false;
        };
        match (self.listed.and_then(|(_, listed)| listed), message.position.as_ref().and_then(token)) {
            // The tenant has moved, and the revisions of two shards cannot be compared.
            (Some(listed), Some(watched)) if watched.group != listed.group => self.listed = None,
            (Some(listed), Some(watched)) if watched.revision <= listed.revision => return false,
            _ => {}
        }
        let mut is_modified = false;
        for change in &message.changes {
            let Some(v1::change::Change::Grant(grant)) = &change.change else {
                // The next list would show this too, but it takes time.
                if let Some(v1::change::Change::Lock(lock)) = &change.change {
                    is_modified |= desired.end_locked(&lock.target);
                }
                self.listed = None;
                continue;
            };
            let is_selected = self.selectors.contains(&(grant.role.clone(), grant.scope.clone()));
            if !is_selected {
                continue;
            }
            let Some(grants) = desired.grants.as_mut() else { continue };
            match (ActiveGrant::of(grant), grants.get_mut(&grant.id)) {
                (None, _) => {
                    let ended = Vec::from_iter(grants.remove(&grant.id).map(|active| active.id));
                    is_modified |= desired.note_ended(ended);
                }
                (Some(active), Some(known)) => (*known, is_modified) = (active, true),
                // An event can show a suspended grant as active, so only a list adds grants.
                (Some(_), None) => self.listed = None,
            }
        }
        is_modified
    }

    /// Makes sure that the published grants are current.
    async fn confirm(&mut self, messages: &mut mpsc::Receiver<Message>) -> Result<(), Error> {
        let began = Instant::now();
        let is_recent = self.listed.is_some_and(|(at, _)| at.elapsed() < self.timing.reconcile_every);
        let is_watching = self.watched.is_some_and(|at| at.elapsed() < WATCH_SILENCE_MAX);
        let current = self.listed.filter(|_| is_recent && is_watching);
        let client = self.client.clone();
        let selectors = self.selectors.clone();
        let mut coverage = self.coverage.take();
        let read = async {
            if let Some((_, listed)) = current
                && has_same_coverage(&client, listed, &mut coverage).await?
            {
                return Ok(None);
            }
            coverage = None;
            list(&client, selectors).await.map(Some)
        };
        self.publish(began, read, messages).await?;
        self.coverage = coverage;
        Ok(())
    }

    /// Publishes the result of `read`, which is `None` if no list was needed, and the messages that arrive before it.
    async fn publish(
        &mut self,
        began: Instant,
        read: impl Future<Output = Result<Option<Listing>, Error>>,
        messages: &mut mpsc::Receiver<Message>,
    ) -> Result<(), Error> {
        let mut read = pin!(read);
        let mut received = Vec::new();
        let listing = loop {
            tokio::select! {
                listing = &mut read => break listing?,
                Some(message) = messages.recv(), if received.len() < MESSAGES_REPLAYED_MAX => {
                    received.push(self.receive(message));
                }
            }
        };
        let mut listed = None;
        if let Some((grants, token)) = listing {
            self.listed = Some((began, token));
            // The list may be older than these messages, and must not bring back what they removed.
            let mut replayed = Desired { grants: Some(grants), ..Desired::unknown() };
            for message in &received {
                self.apply(message.as_ref(), &mut replayed);
            }
            listed = replayed.grants;
        }
        self.desired.send_if_modified(|desired| {
            let was_silent = desired.confirmed.elapsed() >= self.timing.max_silence;
            let is_changed = listed.is_some() && desired.grants != listed;
            desired.confirmed = began;
            if is_changed {
                desired.grants = listed;
            }
            was_silent || is_changed
        });
        Ok(())
    }
}

/// Returns whether the tenant has no locks, or they certainly cover what they did at `listed`. An expiry counts as a deletion.
///
/// `changes` is a separate watch, so that a bulk load of relationships delays no revocation. It must be dropped after `false`.
async fn has_same_coverage(
    client: &Client,
    listed: Option<ConsistencyToken>,
    changes: &mut Option<Watch>,
) -> Result<bool, Error> {
    use v1::ChangeKind::{Lock, Relationship, RiskScore, Schema};
    let page = client.list_locks(v1::ListLocksRequest { page_size: 1, ..v1::ListLocksRequest::default() }).await?;
    if page.locks.is_empty() {
        return Ok(true);
    }
    let Some((listed, now)) = listed.zip(page.position.as_ref().and_then(token)) else { return Ok(false) };
    let changes = changes.get_or_insert_with(|| {
        client.watch(v1::WatchRequest {
            since: listed.to_string(),
            kinds: [Lock, Relationship, RiskScore, Schema].map(i32::from).to_vec(),
            checkpoint_every: Duration::from_millis(limit::CHECKPOINT_MS_MIN).try_into().ok(),
            ..v1::WatchRequest::default()
        })
    });
    let is_quiet = async {
        while let Ok(v1::WatchResponse { is_checkpoint: true, position, .. }) = changes.message().await {
            if position.as_ref().and_then(token).is_some_and(|at| at.group == now.group && at.revision >= now.revision)
            {
                return true;
            }
        }
        false
    };
    Ok(listed.group == now.group && tokio::time::timeout(COVERAGE_WAIT_MAX, is_quiet).await.unwrap_or(false))
}

async fn list(client: &Client, selectors: BTreeSet<(String, String)>) -> Result<Listing, Error> {
    let mut grants = BTreeMap::new();
    let mut first = None;
    for (role, scope) in selectors.iter().cloned() {
        let filter = Some(v1::GrantFilter { role, scope, ..v1::GrantFilter::default() });
        let mut request = v1::ListGrantsRequest { filter, active_only: true, ..v1::ListGrantsRequest::default() };
        loop {
            let page = match client.list_grants(request.clone()).await {
                Err(error) if error.reason() == "TENANT_NOT_FOUND" => {
                    tracing::warn!(%error, "the tenant has no grants");
                    return Ok((BTreeMap::new(), None));
                }
                page => page?,
            };
            first = first.or(page.position.as_ref().and_then(token));
            grants.extend(page.grants.iter().filter_map(ActiveGrant::of).map(|active| (active.id.clone(), active)));
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
    }
    if selectors.is_empty() {
        // A target without rules still needs to know whether the cluster answers.
        client.list_targets(v1::ListTargetsRequest::default()).await?;
    }
    Ok((grants, first))
}

fn token(position: &v1::Position) -> Option<ConsistencyToken> {
    position.token.parse().ok()
}

/// Forwards watch messages. After a failure, it sends `None` and starts at the cluster's current revision.
async fn watch_changes(client: Client, messages: mpsc::Sender<Message>) {
    let kinds = [v1::ChangeKind::Grant, v1::ChangeKind::Lock, v1::ChangeKind::Role].map(i32::from).to_vec();
    loop {
        let mut watch = client.watch(v1::WatchRequest { kinds: kinds.clone(), ..v1::WatchRequest::default() });
        loop {
            let message =
                watch.message().await.inspect_err(|error| tracing::debug!(%error, "the watch has ended")).ok();
            let has_ended = message.is_none();
            if messages.send(message).await.is_err() {
                return;
            }
            if has_ended {
                break;
            }
        }
        tokio::time::sleep(HEARTBEAT).await;
    }
}

#[cfg(test)]
mod tests {
    use portcullis_client::Options;
    use portcullis_model::{GroupId, Revision};

    use super::*;

    #[tokio::test]
    async fn a_message_is_ignored_only_if_a_list_of_the_same_shard_includes_it() {
        let token = |group, revision| ConsistencyToken { group: GroupId(group), revision: Revision(revision) };
        let timing = Timing { max_silence: Duration::from_mins(1), reconcile_every: Duration::from_mins(1) };
        for (watched, lists_again) in [(token(1, 9), false), (token(1, 51), true), (token(2, 9), true)] {
            let client = Client::new(Options::new(["127.0.0.1:1"])).unwrap();
            let mut follower = Follower::new(client, BTreeSet::new(), timing, watch::Sender::new(Desired::unknown()));
            (follower.listed, follower.watched) = (Some((Instant::now(), Some(token(1, 50)))), Some(Instant::now()));
            let position =
                Some(v1::Position { revision: watched.revision.0, token: watched.to_string(), ..<_>::default() });
            follower.receive(Some(v1::WatchResponse { position, changes: vec![<_>::default()], ..<_>::default() }));
            assert_eq!(follower.listed.is_none(), lists_again, "{watched}");
        }
    }

    #[tokio::test]
    async fn a_revocation_overtakes_a_list_which_does_not_undo_it() {
        let timing = Timing { max_silence: Duration::from_mins(1), reconcile_every: Duration::from_mins(1) };
        let revoked = v1::Grant { id: "g".to_owned(), state: v1::grant::State::Revoked.into(), ..<_>::default() };
        let grants = BTreeMap::from([(revoked.id.clone(), ActiveGrant::in_any_state(&revoked))]);
        let (desired, mut published) = watch::channel(Desired { grants: Some(grants.clone()), ..Desired::unknown() });
        let client = Client::new(Options::new(["127.0.0.1:1"])).unwrap();
        let mut follower = Follower::new(client, BTreeSet::from([<_>::default()]), timing, desired);
        follower.watched = Some(Instant::now());
        let (sender, mut messages) = mpsc::channel(1);
        let changes = vec![v1::Change { change: Some(v1::change::Change::Grant(Box::new(revoked))) }];
        sender.send(Some(v1::WatchResponse { changes, ..<_>::default() })).await.unwrap();
        let stale_list = async {
            let removal = tokio::time::timeout(Duration::from_mins(1), published.changed()).await;
            assert!(removal.is_ok(), "the revocation waits for the list");
            Ok(Some((grants, None)))
        };
        follower.publish(Instant::now(), stale_list, &mut messages).await.unwrap();
        assert_eq!(published.borrow().grants, Some(BTreeMap::new()));
    }
}
