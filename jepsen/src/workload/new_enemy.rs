//! The `new-enemy` workload: removes a user from a policy and then adds content under that policy.
//!
//! Each key is a folder with two members, an enemy and a friend, and a document that is added once the enemy has been
//! removed. Meanwhile both users are checked on every node, including against a node's possibly stale local state. The
//! enemy's access is granted and revoked by one of four mechanisms.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use portcullis_client::{Client, Error, v1};
use rand::RngExt;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};
use v1::consistency::Mode;

use super::{Kind, Workload};
use crate::history::{self, EventOutcome};
use crate::messages::{Delete, Touch, consistency, create_role, grant, may_view, revision, updates};
use crate::traffic::{Connections, FINAL_READS_AT_ONCE, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "new-enemy",
    what: "removes a user from a policy, then adds content under it, with checks on every node",
    checkers: &[checker::new_enemy::CHECKER],
    make: |desk| Arc::new(NewEnemy { desk, next_key: AtomicU64::new(1), newest: Mutex::default() }),
};

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Removes the enemy from this key's policy.
    Remove {
        /// The key.
        key: u64,
    },
    /// Adds this key's content under its policy.
    Put {
        /// The key.
        key: u64,
    },
    /// Checks whether a user may view the content.
    Look {
        /// The key.
        key: u64,
        /// The user.
        who: Who,
        /// The requested consistency.
        freshness: Freshness,
    },
}

impl history::Request for ClientAction {
    /// Whether the check was allowed; `None` for writes.
    type Answer = Option<bool>;

    fn writes(&self) -> bool {
        match self {
            Self::Remove { .. } | Self::Put { .. } => true,
            Self::Look { .. } => false,
        }
    }
}

/// The subject of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Who {
    /// The removed user.
    Enemy,
    /// The remaining user.
    Friend,
}

/// The consistency of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Freshness {
    /// Linearizable.
    Fresh,
    /// At least as fresh as the content.
    AsContent,
    /// The node's local state.
    Any,
}

/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// The maximum number of attempts at a write while the outcome is unknown.
const ATTEMPTS_MAX: u32 = 6;
/// The longest pause after a turn, in milliseconds.
const PAUSE_MS: u64 = 10;
/// The number of newest keys that readers check, and the number that the final reads cover.
const NEWEST_MAX: usize = 16;
const FINAL_KEYS_MAX: u64 = 500;
const VIEWER: &str = "viewer";

struct NewEnemy {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
    newest: Mutex<VecDeque<Policy>>,
}

/// A key, and the consistency token of its content once that has been added.
#[derive(Clone, Debug)]
struct Policy {
    key: u64,
    token: Option<String>,
}

impl NewEnemy {
    /// Runs the life cycle of one key.
    async fn write(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        // Skip the key if its policy could not be created.
        if prepare(&worker.any().write, key).await.is_err() {
            return;
        }
        self.note(Policy { key, token: None });
        if self.change(worker, ClientAction::Remove { key }).await.is_none() {
            return;
        }
        let Some(token) = self.change(worker, ClientAction::Put { key }).await else { return };
        let policy = Policy { key, token: Some(token) };
        self.note(policy.clone());
        let freshness = [Freshness::Fresh, Freshness::AsContent, Freshness::Any][worker.rng.random_range(0..3)];
        let looks = self.desk.nodes.iter().flat_map(|at| [(at, Who::Enemy), (at, Who::Friend)]);
        let id = worker.id;
        join_all(looks.map(|(at, who)| self.look(id, (at.node, &at.check), &policy, (who, freshness)))).await;
    }

    /// Retries a change on random nodes until it is acknowledged, and returns its consistency token.
    async fn change(&self, worker: &mut Worker, deed: ClientAction) -> Option<String> {
        for _ in 0..ATTEMPTS_MAX {
            let (at, mut position) = (worker.any(), None);
            let call = async {
                let changed = apply(&at.write, &deed).await;
                outcome::written(changed.map(|changed| {
                    position.clone_from(&changed);
                    ((), revision(changed))
                }))
            };
            match self.desk.ask(worker.id, at.node, &deed, call).await {
                EventOutcome::Ok { .. } => return Some(position.unwrap_or_default().token),
                EventOutcome::Unknown { .. } if !worker.is_stopped() => {}
                EventOutcome::Fail { .. } | EventOutcome::Unknown { .. } => return None,
            }
        }
        None
    }

    async fn read(&self, worker: &mut Worker) {
        let newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(policy) = newest.into_iter().choose(&mut worker.rng) else { return };
        let (own, is_enemy) = (worker.own(), worker.rng.random_bool(0.7));
        let freshness = match worker.rng.random_range(0..3) {
            0 => Freshness::Any,
            1 if policy.token.is_some() => Freshness::AsContent,
            _ => Freshness::Fresh,
        };
        let who = if is_enemy { Who::Enemy } else { Who::Friend };
        self.look(worker.id, (own.node, &own.check), &policy, (who, freshness)).await;
    }

    async fn look(&self, client: u32, at: (u64, &Client), policy: &Policy, asked: (Who, Freshness)) {
        let (key, (who, freshness)) = (policy.key, asked);
        let mode = match freshness {
            Freshness::Fresh => Mode::Linearizable(true),
            Freshness::AsContent => Mode::AtLeastAsFresh(policy.token.clone().unwrap_or_default()),
            Freshness::Any => Mode::MinimizeLatency(true),
        };
        let user = match who {
            Who::Enemy => enemy(key),
            Who::Friend => friend(key),
        };
        let item = Some(may_view(&user, &document(key)));
        let request = v1::CheckRequest { item, consistency: consistency(mode), ..v1::CheckRequest::default() };
        let call = async { outcome::decided(at.1.check(request).await) };
        self.desk.ask(client, at.0, &ClientAction::Look { key, who, freshness }, call).await;
    }

    fn note(&self, policy: Policy) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        newest.retain(|known| known.key != policy.key);
        newest.push_back(policy);
        if newest.len() > NEWEST_MAX {
            newest.pop_front();
        }
    }
}

impl Workload for NewEnemy {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            create_role(&self.desk.nodes[0].last, VIEWER, "document#view").await?;
            Ok(())
        }
        .boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if self.desk.is_to_write(worker.id % WRITERS_SHARE == 1) {
                self.write(worker).await;
            } else {
                self.read(worker).await;
            }
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let end = self.next_key.load(Ordering::SeqCst);
            let keys = end.saturating_sub(FINAL_KEYS_MAX).max(1)..end;
            let asked = keys.flat_map(|key| [(key, Who::Enemy), (key, Who::Friend)]);
            let reads = stream::iter(asked).map(|(key, who)| async move {
                let policy = Policy { key, token: None };
                self.look(0, (at.node, &at.last), &policy, (who, Freshness::Fresh)).await;
            });
            reads.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
        }
        .boxed()
    }
}

/// How the enemy's access is granted and revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// A direct grant, revoked by ID.
    Direct,
    /// Membership in a nested group.
    Group,
    /// A role that later loses the permission.
    Role,
    /// A grant, revoked by a filter.
    Filter,
}

fn way(key: u64) -> Way {
    match key % 4 {
        0 => Way::Direct,
        1 => Way::Group,
        2 => Way::Role,
        _ => Way::Filter,
    }
}

/// Creates the policy with both members.
async fn prepare(client: &Client, key: u64) -> Result<(), Error> {
    client.create_grant(grant(&format!("friend-{key}"), &friend(key), VIEWER, &folder(key))).await?;
    let (id, mut subject, mut role) = (format!("enemy-{key}"), enemy(key), VIEWER.to_owned());
    match way(key) {
        Way::Direct | Way::Filter => {}
        Way::Group => {
            subject = format!("group:outer{key}#member");
            let links = [format!("{subject}@group:inner{key}#member"), link(key)];
            client.write_relationships(updates(links.map(|link| (Touch, link)))).await?;
        }
        Way::Role => {
            role = format!("role-{key}");
            create_role(client, &role, "document#view").await?;
        }
    }
    client.create_grant(grant(&id, &subject, &role, &folder(key))).await?;
    Ok(())
}

/// Makes a change and returns its position.
async fn apply(client: &Client, deed: &ClientAction) -> Result<Option<v1::Position>, Error> {
    let key = match deed {
        ClientAction::Put { key } => {
            let put = updates([(Touch, format!("{}#parent@{}", document(*key), folder(*key)))]);
            return Ok(client.write_relationships(put).await?.position);
        }
        ClientAction::Remove { key } => *key,
        ClientAction::Look { .. } => unreachable!("INVARIANT: a check is not a change"),
    };
    Ok(match way(key) {
        Way::Direct => {
            let ids = vec![format!("enemy-{key}")];
            client.revoke_grants(v1::RevokeGrantsRequest { ids, ..Default::default() }).await?.position
        }
        Way::Filter => {
            let filter = Some(v1::GrantFilter { subject: enemy(key), ..Default::default() });
            let request = v1::RevokeGrantsByFilterRequest { filter, ..Default::default() };
            client.revoke_grants_by_filter(request).await?.position
        }
        Way::Role => {
            let (id, permissions) = (format!("role-{key}"), vec!["document#list".to_owned()]);
            let update_mask = Some(portcullis_client::FieldMask { paths: vec!["permissions".to_owned()] });
            client.edit_role(v1::EditRoleRequest { id, update_mask, permissions, ..Default::default() }).await?.position
        }
        Way::Group => client.write_relationships(updates([(Delete, link(key))])).await?.position,
    })
}

fn enemy(key: u64) -> String {
    format!("user:enemy{key}")
}

fn friend(key: u64) -> String {
    format!("user:friend{key}")
}

fn folder(key: u64) -> String {
    format!("folder:policy{key}")
}

fn document(key: u64) -> String {
    format!("document:content{key}")
}

/// Returns the relationship that makes the enemy a member of the group.
fn link(key: u64) -> String {
    format!("group:inner{key}#member@{}", enemy(key))
}
