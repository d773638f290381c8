//! The `watch` workload: watchers follow changes while moving from node to node.
//!
//! Writers change grants, roles and batches of relationships, and every change is unique. A watcher stays on one node
//! for a while and then resumes on another with the token of its last message, whether or not the first node has
//! failed. The final reads watch every node from the start of the run to its end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_client::{Client, Error, Watch, v1};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Kind, Workload};
use crate::history::{self, EventOutcome};
use crate::messages::{Delete, Touch, create_role, grant, revision, updates};
use crate::traffic::{Connections, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "watch",
    what: "changes relationships, grants and roles, while watchers move from node to node",
    checkers: &[checker::watch::CHECKER],
    make: |desk| {
        Arc::new(Watching { desk, next_key: AtomicU64::new(1), reached: AtomicU64::new(0), tokens: Mutex::default() })
    },
};

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Makes these changes atomically.
    Change(Vec<String>),
    /// Receives the next watch message.
    Watch,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The write was acknowledged.
    Done,
    /// A watch event with these changes.
    Changed(Vec<String>),
    /// A checkpoint: there are no other changes up to this revision.
    Checkpoint,
}

impl history::Request for ClientAction {
    type Answer = Answer;

    fn writes(&self) -> bool {
        match self {
            Self::Change(_) => true,
            Self::Watch => false,
        }
    }
}

/// One in this many clients is a watcher; the others write.
const WATCHERS_SHARE: u32 = 3;
/// The longest time that a watcher stays on one node, in milliseconds.
const STAY_MS_MAX: u64 = 2_500;
/// The longest pause of a writer, in milliseconds.
const PAUSE_MS: u64 = 120;
/// The maximum number of relationships per write.
const UPDATES_MAX: u64 = 4;
/// The timeout for a final watch to reach the last revision.
const FINAL_PATIENCE: Duration = Duration::from_secs(30);
const VIEWER: &str = "viewer";
/// The offset of the final watchers' IDs.
const LAST_WATCHERS: u32 = 1_000_000;
/// The watcher ID under which the initial token is stored.
const BEGINNING: u32 = 0;

struct Watching {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
    /// The highest acknowledged revision.
    reached: AtomicU64,
    /// Each watcher's resume token.
    tokens: Mutex<BTreeMap<u32, String>>,
}

/// Returns the ID of a node's final watcher.
pub fn last_watcher(node: u64) -> u32 {
    LAST_WATCHERS + u32::try_from(node).expect("INVARIANT: there are few nodes")
}

/// Returns whether this is the ID of a final watcher.
pub fn is_final(client: u32) -> bool {
    client >= LAST_WATCHERS
}

/// One write.
enum Write {
    Relationships(v1::WriteRelationshipsRequest),
    Grant(String),
    Revoke(String),
    Role(String),
    DeleteRole(String),
}

impl Watching {
    /// Runs the life cycle of one key: creates something and then changes it.
    async fn write(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        let name = |what: &str| format!("{what}-{key}");
        let lives = match key % 4 {
            0 => vec![Write::Grant(name("grant")), Write::Revoke(name("grant"))],
            1 => vec![Write::Role(name("role")), Write::DeleteRole(name("role"))],
            _ => {
                let count = worker.rng.random_range(1..=UPDATES_MAX);
                let link = |number: u64| format!("group:g{key}#member@user:u{number}");
                let made = (0..count).map(|number| (Touch, link(number)));
                // One write both deletes and adds a relationship.
                let changed = [(Delete, link(0)), (Touch, link(count))];
                vec![Write::Relationships(updates(made)), Write::Relationships(updates(changed))]
            }
        };
        for write in lives {
            let at = worker.any();
            let call = async {
                let written = write.make(&at.write, key).await;
                outcome::written(written.map(|position| (Answer::Done, revision(position))))
            };
            let came = self.desk.ask(worker.id, at.node, &ClientAction::Change(write.told()), call).await;
            // If the write may not have happened, the effect of the next one would be unknown.
            let EventOutcome::Ok { revision, .. } = came else { return };
            self.reached.fetch_max(revision, Ordering::SeqCst);
            worker.pause(PAUSE_MS).await;
        }
    }

    /// Watches a node for a while.
    async fn follow(&self, worker: &mut Worker) {
        let at = worker.any();
        let stay = Duration::from_millis(worker.rng.random_range(0..=STAY_MS_MAX));
        let mut watch = self.open(&at.write, worker.id);
        let id = worker.id;
        tokio::select! {
            () = self.take(&mut watch, id, at.node, u64::MAX) => {}
            () = tokio::time::sleep(stay) => {}
            () = worker.until_stopped() => {}
        }
    }

    /// Resumes a watcher from its last token, or starts it.
    fn open(&self, client: &Client, watcher: u32) -> Watch {
        let since = self.lock().get(&watcher).cloned().unwrap_or_default();
        client.watch(v1::WatchRequest { since, ..v1::WatchRequest::default() })
    }

    /// Records a watch's messages until it reaches the revision `until` or fails.
    async fn take(&self, watch: &mut Watch, watcher: u32, node: u64, until: u64) {
        loop {
            let event = watch.message().await;
            let reached = event.as_ref().map_or(0, |message| revision(message.position.clone()));
            let is_told = event.is_ok();
            // The token and the message are saved without yielding in between, so a cancelled watcher saves both or
            // neither.
            if is_told {
                self.lock().insert(watcher, watch.token().to_owned());
            }
            let came = outcome::read(event.map(|message| (answer(&message), reached)));
            self.desk.ask(watcher, node, &ClientAction::Watch, std::future::ready(came)).await;
            if !is_told || reached >= until {
                return;
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<u32, String>> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workload for Watching {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            let made = create_role(&self.desk.nodes[0].last, VIEWER, "document#view").await?;
            self.lock().insert(BEGINNING, made.unwrap_or_default().token);
            Ok(())
        }
        .boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if worker.id.is_multiple_of(WATCHERS_SHARE) {
                self.follow(worker).await;
            } else if self.desk.is_to_write(true) {
                self.write(worker).await;
            }
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let until = self.reached.load(Ordering::SeqCst);
            let mut watch = self.open(&at.last, BEGINNING);
            // The checker detects a watch that did not finish.
            let _ = timeout(FINAL_PATIENCE, self.take(&mut watch, last_watcher(at.node), at.node, until)).await;
        }
        .boxed()
    }
}

impl Write {
    async fn make(&self, client: &Client, key: u64) -> Result<Option<v1::Position>, Error> {
        Ok(match self {
            Self::Relationships(request) => client.write_relationships(request.clone()).await?.position,
            Self::Grant(id) => {
                let (user, document) = (format!("user:u{key}"), format!("document:d{key}"));
                client.create_grant(grant(id, &user, VIEWER, &document)).await?.position
            }
            Self::Revoke(id) => {
                let request = v1::RevokeGrantsRequest { ids: vec![id.clone()], ..v1::RevokeGrantsRequest::default() };
                client.revoke_grants(request).await?.position
            }
            Self::Role(id) => create_role(client, id, "document#view").await?,
            Self::DeleteRole(id) => {
                let request = v1::DeleteRoleRequest { id: id.clone(), ..v1::DeleteRoleRequest::default() };
                client.delete_role(request).await?.position
            }
        })
    }

    /// Returns the changes that a watcher should receive for this write.
    fn told(&self) -> Vec<String> {
        match self {
            Self::Relationships(request) => request.updates.iter().map(update).collect(),
            Self::Grant(id) => vec![state(id, v1::grant::State::Active)],
            Self::Revoke(id) => vec![state(id, v1::grant::State::Revoked)],
            Self::Role(id) => vec![format!("role {id}")],
            Self::DeleteRole(id) => vec![format!("role {id} deleted")],
        }
    }
}

fn update(update: &v1::RelationshipUpdate) -> String {
    if update.operation() == Delete { format!("{} deleted", update.relationship) } else { update.relationship.clone() }
}

fn state(id: &str, state: v1::grant::State) -> String {
    format!("grant {id} {}", state.as_str_name())
}

fn answer(message: &v1::WatchResponse) -> Answer {
    if message.is_checkpoint {
        return Answer::Checkpoint;
    }
    Answer::Changed(message.changes.iter().filter_map(|change| change.change.as_ref()).map(told).collect())
}

fn told(change: &v1::change::Change) -> String {
    use v1::change::Change;
    match change {
        Change::RelationshipTouched(relationship) => relationship.clone(),
        Change::RelationshipDeleted(relationship) => format!("{relationship} deleted"),
        Change::Grant(grant) => state(&grant.id, grant.state()),
        Change::Role(role) => format!("role {}", role.id),
        Change::RoleDeleted(id) => format!("role {id} deleted"),
        Change::Schema(text) => format!("schema {text}"),
        Change::Request(request) => format!("request {} {}", request.id, request.state().as_str_name()),
        Change::Lock(lock) => format!("lock {}", lock.id),
        Change::LockDeleted(id) => format!("lock {id} deleted"),
        Change::RiskScore(risk) => format!("risk score of {} {}", risk.subject, risk.score),
        Change::RiskScoreDeleted(subject) => format!("risk score of {subject} deleted"),
    }
}
