//! The workload `keys`: callers that prove who they are, whose keys and rights are given and taken away.
//!
//! A key belongs to a service of its own, which has one right to call, by a grant in the tenant `system`. Both are made, used at every
//! node, and taken away again, the right also while the key stays, and given back. A key is rotated, so that two secrets of it count,
//! until one of them is revoked. The moment something was taken away, all nodes are called with it; the others go on calling with
//! whatever is new. Calls ask who the caller is, which takes a key only, ask for a decision, or write.
//!
//! Secrets are shown once. One that was made by a call that was not answered is lost, and nobody ever calls with it.

mod calls;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use portcullis_client::{Client, Credential, v1};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::history::{self, Came};
use crate::messages::{create_role, revision};
use crate::traffic::{Connections, Desk, FINAL_READS_AT_ONCE, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "keys",
    what: "callers prove who they are, at every node, by API keys that are made, rotated and revoked, and so are their rights",
    judges: &[checker::keys::JUDGE],
    for_elle: super::as_recorded,
    make: |desk| Arc::new(Keys { desk, next_key: AtomicU64::new(1), recent: Mutex::default() }),
};

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum Deed {
    /// Make the key, with its first secret.
    Create {
        /// The key.
        key: u64,
    },
    /// Give it another secret.
    Rotate {
        /// The key.
        key: u64,
    },
    /// Revoke a secret of it, or all.
    Revoke {
        /// The key.
        key: u64,
        /// Which, from 1; 0 is all.
        secret: u32,
    },
    /// Give its service the right to call.
    Give {
        /// The key.
        key: u64,
        /// For which time, from 1.
        round: u32,
    },
    /// Take away what was given then.
    Take {
        /// The key.
        key: u64,
        /// Which time.
        round: u32,
    },
    /// Call with it.
    Call {
        /// The key.
        key: u64,
        /// With which secret.
        secret: u32,
        /// For what.
        errand: Errand,
    },
}

/// What somebody calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Errand {
    /// To be told who it is, for which it needs no right.
    Name,
    /// For a decision.
    Check,
    /// To write a relationship.
    Write,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// This secret of the key was made.
    Made(u32),
    /// It is done.
    Done,
    /// The caller was let in.
    LetIn,
    /// It was not, for this reason.
    KeptOut(String),
}

impl history::Deed for Deed {
    type Answer = Answer;

    fn writes(&self) -> bool {
        match self {
            Self::Create { .. } | Self::Rotate { .. } | Self::Revoke { .. } | Self::Give { .. } | Self::Take { .. } => {
                true
            }
            Self::Call { errand, .. } => match errand {
                Errand::Write => true,
                Errand::Name | Errand::Check => false,
            },
        }
    }
}

impl Errand {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Name, Self::Check, Self::Write];

    /// Whether the right is needed for it, beside a key.
    pub fn needs_right(self) -> bool {
        match self {
            Self::Name => false,
            Self::Check | Self::Write => true,
        }
    }
}

/// The reasons by which a caller is kept out, and not for want of a node that can tell. The last stands for the first where that was
/// given too often.
pub const KEPT_OUT: [&str; 3] = ["PERMISSION_DENIED", "UNAUTHENTICATED", "TOO_MANY_FAILURES"];

/// One client in so many writes.
const WRITERS_SHARE: u32 = 3;
/// One key in so many is not revoked.
const KEPT_SHARE: u32 = 8;
/// How often something is tried while the outcome is not known.
const ATTEMPTS_MAX: u32 = 6;
/// How often something is changed about a key before it is revoked, at the most.
const CHANGES_MAX: u32 = 3;
/// The longest pause of a writer between two changes, and of others between two calls, in milliseconds.
const WRITER_PAUSE_MS: u64 = 60;
const CALLER_PAUSE_MS: u64 = 10;
/// With how many secrets callers call, and with how many at the end; the newest.
const RECENT_MAX: usize = 24;
const FINAL_MAX: usize = 200;
/// Where rights are.
const SYSTEM: &str = "system";
/// What a service may do over the tenant that it calls.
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

/// What a writer knows of its key.
struct Held {
    /// The public part of the key.
    id: String,
    key: u64,
    /// Its secrets that count, as far as is known; there is always one.
    passes: Vec<Pass>,
    /// How often its service was given the right.
    round: u32,
}

struct Keys {
    desk: Arc<Desk>,
    next_key: AtomicU64,
    recent: Mutex<VecDeque<Pass>>,
}

impl Keys {
    /// The life of a key.
    async fn live(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        let Some((id, first)) = self.make(worker, key, None).await else { return };
        let mut held = Held { id, key, passes: vec![first], round: 1 };
        self.call_everywhere(worker, &held.passes).await;
        self.insist(worker, &held.id, Deed::Give { key, round: 1 }).await;
        for _ in 0..worker.dice.random_range(0..=CHANGES_MAX) {
            self.call_everywhere(worker, &held.passes).await;
            worker.pause(WRITER_PAUSE_MS).await;
            if worker.dice.random_bool(0.5) {
                self.replace(worker, &mut held).await;
            } else {
                self.take_and_give(worker, &mut held).await;
            }
        }
        if !worker.dice.random_ratio(1, KEPT_SHARE) {
            self.insist(worker, &held.id, Deed::Revoke { key, secret: 0 }).await;
        }
        self.call_everywhere(worker, &held.passes).await;
    }

    /// Gives a key another secret, and revokes the one before, or the new one.
    async fn replace(&self, worker: &mut Worker, held: &mut Held) {
        let key = held.key;
        let Some((_, next)) = self.make(worker, key, Some(&held.id)).await else { return };
        held.passes.push(next);
        self.call_everywhere(worker, &held.passes).await;
        let revoked = held.passes.remove(worker.dice.random_range(0..held.passes.len()));
        self.insist(worker, &held.id, Deed::Revoke { key, secret: revoked.secret }).await;
        self.call_everywhere(worker, &[revoked]).await;
    }

    /// Takes the right away from a service whose key stays, and gives it back.
    async fn take_and_give(&self, worker: &mut Worker, held: &mut Held) {
        let key = held.key;
        self.insist(worker, &held.id, Deed::Take { key, round: held.round }).await;
        self.call_everywhere(worker, &held.passes).await;
        held.round += 1;
        self.insist(worker, &held.id, Deed::Give { key, round: held.round }).await;
    }

    /// Makes a key, or another secret of one, and returns the public part of it and what to call with. It is not tried again: that
    /// would make another.
    async fn make(&self, worker: &mut Worker, key: u64, id: Option<&str>) -> Option<(String, Pass)> {
        let deed = if id.is_none() { Deed::Create { key } } else { Deed::Rotate { key } };
        let (at, mut told) = (worker.any(), None);
        let call = async {
            let made = calls::make(&at.write, key, id).await;
            outcome::written(made.map(|made| {
                let (secret, at) = (made.api_key.secret, revision(made.position));
                told = Some((made.api_key.id, secret, Credential::new(made.text)));
                (Answer::Made(secret), at)
            }))
        };
        self.desk.ask(worker.id, at.node, &deed, call).await;
        let (id, secret, credential) = told?;
        let pass = Pass { key, secret, credential };
        self.note(pass.clone());
        Some((id, pass))
    }

    /// Makes a change at one node after the other until it is known what came of it.
    async fn insist(&self, worker: &mut Worker, id: &str, deed: Deed) {
        for _ in 0..ATTEMPTS_MAX {
            let at = worker.any();
            // Half of the writers soon give up, and ask another node while the outcome is open.
            let client = if (worker.id / WRITERS_SHARE).is_multiple_of(2) { &at.hasty } else { &at.write };
            let call = async {
                let changed = calls::change(client, id, deed).await;
                outcome::written(changed.map(|position| (Answer::Done, revision(position))))
            };
            let came = self.desk.ask(worker.id, at.node, &deed, call).await;
            if worker.is_stopped() || !matches!(came, Came::Unknown { .. }) {
                return;
            }
        }
    }

    async fn call_everywhere(&self, worker: &mut Worker, passes: &[Pass]) {
        let errand = Errand::ALL[worker.dice.random_range(0..Errand::ALL.len())];
        let calls = self.desk.nodes.iter().flat_map(|at| passes.iter().map(move |pass| (at, pass)));
        join_all(calls.map(|(at, pass)| self.call(worker.id, at.node, &at.check, pass, errand))).await;
    }

    async fn call(&self, client: u32, node: u64, connection: &Client, pass: &Pass, errand: Errand) {
        let deed = Deed::Call { key: pass.key, secret: pass.secret, errand };
        let call = async {
            let own = connection.with_credential(pass.credential.clone());
            let own = own.expect("INVARIANT: nodes speak TLS, and made the key themselves");
            calls::run(&own, pass.key, errand).await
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

    fn choose(&self, dice: &mut StdRng) -> Option<Pass> {
        self.lock().iter().rev().take(RECENT_MAX).choose(dice).cloned()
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
            if let Some(pass) = self.choose(&mut worker.dice) {
                // Their writes alone would be more than most shares, and leave none for keys.
                let errands =
                    Errand::ALL.into_iter().filter(|errand| self.desk.writes.is_none() || *errand != Errand::Write);
                let (own, errand) = (worker.own(), errands.choose(&mut worker.dice).unwrap_or(Errand::Check));
                self.call(worker.id, own.node, &own.check, &pass, errand).await;
            }
            worker.pause(CALLER_PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let passes: Vec<Pass> = self.lock().iter().cloned().collect();
            let calls = stream::iter(passes).map(|pass| async move {
                self.call(0, at.node, &at.last, &pass, Errand::Check).await;
            });
            calls.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
        }
        .boxed()
    }
}
