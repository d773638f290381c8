//! The `keys` workload: authenticated callers whose API keys and permissions are granted and revoked.
//!
//! Each key belongs to a dedicated service account, which gets its permission from one grant in the `system` tenant.
//! Both are created, used on every node and revoked; the permission is also revoked and granted again while the key
//! stays valid. Rotation gives a key two valid secrets until one is revoked. Immediately after a revocation the writer
//! calls all nodes with the affected credential, while other clients keep calling with recent ones. A call is a
//! `WhoAmI`, which needs only a key, a check or a write.
//!
//! A secret is returned only once, so one whose creation got no response is never used.

mod calls;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use portcullis_client::{Client, Credential, v1};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::cluster::shard::PLACED;
use crate::history::{self, EventOutcome};
use crate::messages::{create_role, revision};
use crate::traffic::{Connections, FINAL_READS_AT_ONCE, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "keys",
    what: "callers authenticate on every node with API keys that are created, rotated and revoked, while their \
     permissions are granted and revoked",
    checkers: &[checker::keys::CHECKER],
    make: |desk| Arc::new(Keys { desk, tenant: "default", next_key: AtomicU64::new(1), recent: Mutex::default() }),
};
/// The workload with its callers in a shard, which authorizes them from its copy of `system`.
pub const SHARD: Kind = Kind {
    name: "keys-shard",
    what: "`keys` with the callers' tenant in a shard on all nodes but the first, which alone hosts the root",
    make: |desk| Arc::new(Keys { desk, tenant: PLACED, next_key: AtomicU64::new(1), recent: Mutex::default() }),
    ..KIND
};

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Creates the key with its first secret.
    Create {
        /// The key.
        key: u64,
    },
    /// Adds a secret to the key.
    Rotate {
        /// The key.
        key: u64,
    },
    /// Revokes one or all of the key's secrets.
    Revoke {
        /// The key.
        key: u64,
        /// The secret's number, starting at 1; 0 means all.
        secret: u32,
    },
    /// Grants the permission to the key's service account.
    Give {
        /// The key.
        key: u64,
        /// The round number, starting at 1.
        round: u32,
    },
    /// Revokes the grant of a round.
    Take {
        /// The key.
        key: u64,
        /// The round number.
        round: u32,
    },
    /// Makes a call with the key.
    Call {
        /// The key.
        key: u64,
        /// The secret's number.
        secret: u32,
        /// The kind of call.
        #[serde(rename = "errand")]
        call_kind: CallKind,
    },
}

/// The kind of an authenticated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallKind {
    /// A `WhoAmI` call, which needs no permission.
    Name,
    /// A check.
    Check,
    /// A relationship write.
    Write,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The number of the secret that was created.
    Made(u32),
    /// The write was acknowledged.
    Done,
    /// The call was authenticated and authorized.
    LetIn,
    /// The call was rejected for this reason.
    KeptOut(String),
}

impl history::Request for ClientAction {
    type Answer = Answer;

    fn writes(&self) -> bool {
        match self {
            Self::Create { .. } | Self::Rotate { .. } | Self::Revoke { .. } | Self::Give { .. } | Self::Take { .. } => {
                true
            }
            Self::Call { call_kind, .. } => match call_kind {
                CallKind::Write => true,
                CallKind::Name | CallKind::Check => false,
            },
        }
    }
}

impl CallKind {
    /// All kinds of call.
    pub const ALL: [Self; 3] = [Self::Name, Self::Check, Self::Write];

    /// Returns whether the call needs the permission as well as a key.
    pub fn needs_right(self) -> bool {
        match self {
            Self::Name => false,
            Self::Check | Self::Write => true,
        }
    }
}

/// The error reasons that mean the caller was rejected, as opposed to the node being unavailable. `TOO_MANY_FAILURES`
/// replaces `UNAUTHENTICATED` after repeated failures.
pub const KEPT_OUT: [&str; 3] = ["PERMISSION_DENIED", "UNAUTHENTICATED", "TOO_MANY_FAILURES"];

/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// One in this many keys is never revoked.
const KEPT_SHARE: u32 = 8;
/// The maximum number of attempts while the outcome is unknown.
const ATTEMPTS_MAX: u32 = 6;
/// The maximum number of changes to a key before it is revoked.
const CHANGES_MAX: u32 = 3;
/// The longest pause of a writer between changes, and of other clients between calls, in milliseconds.
const WRITER_PAUSE_MS: u64 = 60;
const CALLER_PAUSE_MS: u64 = 10;
/// The number of newest secrets that callers use, and the number that the final reads cover.
const RECENT_MAX: usize = 24;
const FINAL_MAX: usize = 200;
/// The tenant that holds callers' permissions.
const SYSTEM: &str = "system";
/// The role of a service account on the tenant that it calls.
const SERVICE: &str = "service";
const RIGHTS: [&str; 2] = ["tenant#check", "tenant#write"];
const VIEWER: &str = "viewer";

/// A secret of a key.
#[derive(Clone)]
struct Pass {
    key: u64,
    secret: u32,
    credential: Credential,
}

/// A writer's state for its current key.
struct Held {
    /// The key's public ID.
    id: String,
    key: u64,
    /// The secrets believed to be valid. There is always at least one.
    passes: Vec<Pass>,
    /// The number of times that the permission has been granted.
    round: u32,
}

struct Keys {
    desk: Arc<SharedState>,
    /// The tenant that the service accounts call.
    tenant: &'static str,
    next_key: AtomicU64,
    recent: Mutex<VecDeque<Pass>>,
}

impl Keys {
    /// Runs the life cycle of one key.
    async fn live(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        let Some((id, first)) = self.make(worker, key, None).await else { return };
        let mut held = Held { id, key, passes: vec![first], round: 1 };
        self.call_everywhere(worker, &held.passes).await;
        self.retry_until_known(worker, &held.id, ClientAction::Give { key, round: 1 }).await;
        for _ in 0..worker.rng.random_range(0..=CHANGES_MAX) {
            self.call_everywhere(worker, &held.passes).await;
            worker.pause(WRITER_PAUSE_MS).await;
            if worker.rng.random_bool(0.5) {
                self.replace(worker, &mut held).await;
            } else {
                self.take_and_give(worker, &mut held).await;
            }
        }
        if !worker.rng.random_ratio(1, KEPT_SHARE) {
            self.retry_until_known(worker, &held.id, ClientAction::Revoke { key, secret: 0 }).await;
        }
        self.call_everywhere(worker, &held.passes).await;
    }

    /// Rotates a key and revokes either the old or the new secret.
    async fn replace(&self, worker: &mut Worker, held: &mut Held) {
        let key = held.key;
        let Some((_, next)) = self.make(worker, key, Some(&held.id)).await else { return };
        held.passes.push(next);
        self.call_everywhere(worker, &held.passes).await;
        let revoked = held.passes.remove(worker.rng.random_range(0..held.passes.len()));
        self.retry_until_known(worker, &held.id, ClientAction::Revoke { key, secret: revoked.secret }).await;
        self.call_everywhere(worker, &[revoked]).await;
    }

    /// Revokes a service account's permission and grants it again, leaving its key valid.
    async fn take_and_give(&self, worker: &mut Worker, held: &mut Held) {
        let key = held.key;
        self.retry_until_known(worker, &held.id, ClientAction::Take { key, round: held.round }).await;
        self.call_everywhere(worker, &held.passes).await;
        held.round += 1;
        self.retry_until_known(worker, &held.id, ClientAction::Give { key, round: held.round }).await;
    }

    /// Creates a key or adds a secret, and returns the key's public ID and the credential. Does not retry, which would
    /// create another.
    async fn make(&self, worker: &mut Worker, key: u64, id: Option<&str>) -> Option<(String, Pass)> {
        let deed = if id.is_none() { ClientAction::Create { key } } else { ClientAction::Rotate { key } };
        let (at, mut position) = (worker.any(), None);
        let call = async {
            let made = calls::make(&at.write, key, id).await;
            outcome::written(made.map(|made| {
                let (secret, at) = (made.api_key.secret, revision(made.position));
                position = Some((made.api_key.id, secret, Credential::new(made.text)));
                (Answer::Made(secret), at)
            }))
        };
        self.desk.ask(worker.id, at.node, &deed, call).await;
        let (id, secret, credential) = position?;
        let pass = Pass { key, secret, credential };
        self.note(pass.clone());
        Some((id, pass))
    }

    /// Retries a change on random nodes until its outcome is known.
    async fn retry_until_known(&self, worker: &mut Worker, id: &str, deed: ClientAction) {
        for _ in 0..ATTEMPTS_MAX {
            let at = worker.any();
            // Half of the writers use a short timeout, and retry on another node while the outcome is unknown.
            let client = if (worker.id / WRITERS_SHARE).is_multiple_of(2) { &at.impatient } else { &at.write };
            let call = async {
                let changed = calls::change(client, self.tenant, id, deed).await;
                outcome::written(changed.map(|position| (Answer::Done, revision(position))))
            };
            let came = self.desk.ask(worker.id, at.node, &deed, call).await;
            if worker.is_stopped() || !matches!(came, EventOutcome::Unknown { .. }) {
                return;
            }
        }
    }

    async fn call_everywhere(&self, worker: &mut Worker, passes: &[Pass]) {
        let call_kind = CallKind::ALL[worker.rng.random_range(0..CallKind::ALL.len())];
        let calls = self.desk.nodes.iter().flat_map(|at| passes.iter().map(move |pass| (at, pass)));
        join_all(calls.map(|(at, pass)| self.call(worker.id, at.node, &at.check, pass, call_kind))).await;
    }

    async fn call(&self, client: u32, node: u64, connection: &Client, pass: &Pass, call_kind: CallKind) {
        let deed = ClientAction::Call { key: pass.key, secret: pass.secret, call_kind };
        let call = async {
            let own = connection.with_credential(pass.credential.clone());
            let own = own.expect("INVARIANT: nodes use TLS and issued the key themselves");
            calls::run(&own, pass.key, call_kind).await
        };
        self.desk.ask(client, node, &deed, call).await;
    }

    fn note(&self, pass: Pass) {
        let mut recent = self.lock();
        recent.push_back(pass);
        if recent.len() > FINAL_MAX {
            recent.pop_front();
        }
    }

    fn choose(&self, rng: &mut StdRng) -> Option<Pass> {
        self.lock().iter().rev().take(RECENT_MAX).choose(rng).cloned()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, VecDeque<Pass>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workload for Keys {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            let client = &self.desk.nodes[0].last;
            create_role(client, VIEWER, "document#view").await?;
            let (tenant, id, permissions) = (SYSTEM.to_owned(), SERVICE.to_owned(), RIGHTS.map(str::to_owned).into());
            client.create_role(v1::CreateRoleRequest { tenant, id, permissions, ..<_>::default() }).await?;
            Ok(())
        }
        .boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if self.desk.is_to_write(worker.id % WRITERS_SHARE == 1) {
                self.live(worker).await;
                worker.pause(WRITER_PAUSE_MS).await;
                return;
            }
            if let Some(pass) = self.choose(&mut worker.rng) {
                // With a target share of writes, these writes would use it up and leave none for key changes.
                let errands = CallKind::ALL
                    .into_iter()
                    .filter(|call_kind| self.desk.writes.is_none() || *call_kind != CallKind::Write);
                let (own, call_kind) = (worker.own(), errands.choose(&mut worker.rng).unwrap_or(CallKind::Check));
                self.call(worker.id, own.node, &own.check, &pass, call_kind).await;
            }
            worker.pause(CALLER_PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let passes: Vec<Pass> = self.lock().iter().cloned().collect();
            let calls = stream::iter(passes).map(|pass| async move {
                self.call(0, at.node, &at.last, &pass, CallKind::Check).await;
            });
            calls.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
        }
        .boxed()
    }
}
