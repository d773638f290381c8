//! The `elevation` workload: roles are requested, approved or denied, held for a while, and relinquished.
//!
//! Each key is one request by a dedicated user, so that user's access has only one source. A third of the requests are
//! approved by a condition, a third need one reviewer, and a third need two. Every second request has a future start.
//! Approvals, denials and withdrawals race on different nodes, as do renewals and the calls that end a grant. Some
//! grants are left to expire. Readers continuously query all nodes about the most recent requests.

mod calls;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use portcullis_client::{Client, v1};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::checker;
use crate::history::{self, EventOutcome};
use crate::messages::create_role;
use crate::traffic::{Connections, FINAL_READS_AT_ONCE, SharedState, Worker};

/// The workload.
pub const KIND: Kind = Kind {
    name: "elevation",
    what: "concurrently requests, approves, denies and relinquishes roles, with checks on every node",
    checkers: &[checker::elevation::CHECKER],
    for_elle: super::as_recorded,
    make: |desk| Arc::new(Elevation { desk, next_key: AtomicU64::new(1), recent: Mutex::default() }),
};

/// A request to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Requests the role.
    Ask {
        /// The key.
        key: u64,
        /// The number of approvals required; 0 means approval by a condition.
        approvals: u8,
        /// The start time, in microseconds since the run began; 0 means immediately.
        start_us: u64,
    },
    /// Approves or denies the request.
    Review {
        /// The key.
        key: u64,
        /// The reviewer's number.
        reviewer: u8,
        /// Whether the reviewer approves.
        agrees: bool,
    },
    /// Withdraws the request.
    Withdraw {
        /// The key.
        key: u64,
    },
    /// Renews the grant.
    Renew {
        /// The key.
        key: u64,
    },
    /// Ends the grant.
    End {
        /// The key.
        key: u64,
        /// How the grant is ended.
        how: Ending,
    },
    /// Reads the request's state.
    Stand {
        /// The key.
        key: u64,
    },
    /// Lists all grants of the key's user, including ended ones.
    List {
        /// The key.
        key: u64,
    },
    /// Checks whether the key's user has the role's permission.
    Look {
        /// The key.
        key: u64,
    },
}

/// How a grant is ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// Its holder relinquishes it.
    Relinquish,
    /// An administrator revokes it.
    Revoke,
    /// Its holder consumes its single use.
    Consume,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The request's state.
    Stands(RequestState),
    /// The listed grants, or the one that was changed.
    Grants(Vec<Held>),
    /// Whether the check was allowed.
    Allowed(bool),
    /// The write was acknowledged.
    Done,
}

/// The state of an access request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestState {
    /// It awaits approval.
    Pending,
    /// It was approved and its grant was created.
    Approved,
    /// A reviewer denied it.
    Denied,
    /// It was not decided in time.
    Expired,
    /// The requester withdrew it.
    Withdrawn,
    /// Another caller cancelled it, which this workload never does.
    Cancelled,
    /// The response has no state, which should never happen.
    Unsaid,
}

/// A grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Its ID.
    pub id: String,
    /// Whether it has ended, for any reason.
    pub is_over: bool,
    /// Its expiry time, in microseconds since the run began.
    pub end_us: u64,
}

impl history::Request for ClientAction {
    type Answer = Answer;

    fn writes(&self) -> bool {
        match self {
            Self::Ask { .. } | Self::Review { .. } | Self::Withdraw { .. } | Self::Renew { .. } | Self::End { .. } => {
                true
            }
            Self::Stand { .. } | Self::List { .. } | Self::Look { .. } => false,
        }
    }
}

impl ClientAction {
    /// Returns the key of the call.
    pub fn key(self) -> u64 {
        match self {
            Self::Ask { key, .. }
            | Self::Review { key, .. }
            | Self::Withdraw { key }
            | Self::Renew { key }
            | Self::End { key, .. }
            | Self::Stand { key }
            | Self::List { key }
            | Self::Look { key } => key,
        }
    }
}

/// Returns the ID of a key's request, which is also the ID of its grant.
pub fn id(key: u64) -> String {
    format!("request-{key}")
}

/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// The maximum number of required approvals. One additional reviewer only denies.
const APPROVALS_MAX: u8 = 2;
/// The maximum number of attempts to end a grant while the outcome is unknown.
const ATTEMPTS_MAX: u32 = 6;
/// The offset of a future start, in microseconds. The clock error bound delays activation further.
const LATER_US: u64 = 300_000;
/// In milliseconds: the longest wait before ending a grant, which lets some future grants start; the longest pause of a
/// writer between keys; and the longest pause of a reader between reads.
const HELD_MS: u64 = 900;
const WRITER_PAUSE_MS: u64 = 50;
const READER_PAUSE_MS: u64 = 8;
/// A grant's default duration, its minimum duration, and its maximum with renewals. It must last longer than twice the
/// clock error bound, or no node can ever be certain that it is active.
const LASTS: Duration = Duration::from_millis(2_500);
const LASTS_MIN: Duration = Duration::from_secs(1);
const LASTS_TOTAL: Duration = Duration::from_secs(6);
/// A request's time to live: long enough for most to be decided, and short enough for some to expire when a node is
/// down.
const WAITS: Duration = Duration::from_secs(3);
/// The number of newest keys that readers query, and the number that the final reads cover.
const RECENT_MAX: usize = 100;
const FINAL_KEYS_MAX: u64 = 300;
const VIEWER: &str = "viewer";
/// The scope of every request.
const VAULT: &str = "document:vault";

struct Elevation {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
    recent: Mutex<VecDeque<u64>>,
}

impl Elevation {
    /// Runs the life cycle of one request and of its grant, if it is approved.
    async fn live(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        let approvals = u8::try_from(key % (u64::from(APPROVALS_MAX) + 1))
            .expect("INVARIANT: the number of approvals fits in a u8");
        let start_us = if key.is_multiple_of(2) { self.desk.recorder.now_us() + LATER_US } else { 0 };
        self.note(key);
        let asked = self.at_once(worker, vec![ClientAction::Ask { key, approvals, start_us }]).await;
        if asked.iter().all(|came| matches!(came, EventOutcome::Fail { .. })) {
            return;
        }
        if approvals > 0 {
            let verdicts = verdicts(&mut worker.rng, key, approvals);
            self.at_once(worker, verdicts).await;
        }
        self.ask_everywhere(worker.id, &[ClientAction::Look { key }, ClientAction::Stand { key }]).await;
        worker.pause(HELD_MS).await;
        self.end(worker, key).await;
    }

    /// Ends a grant or leaves it to expire, and then checks it on all nodes.
    async fn end(&self, worker: &mut Worker, key: u64) {
        let mut deeds = endings(&mut worker.rng, key);
        for _ in 0..ATTEMPTS_MAX {
            let came = self.at_once(worker, deeds).await;
            if worker.is_stopped() || !came.iter().any(|came| matches!(came, EventOutcome::Unknown { .. })) {
                break;
            }
            deeds = vec![ClientAction::End { key, how: Ending::Revoke }];
        }
        self.ask_everywhere(worker.id, &[ClientAction::Look { key }]).await;
    }

    /// Makes these calls concurrently, each on a random node.
    async fn at_once(&self, worker: &mut Worker, deeds: Vec<ClientAction>) -> Vec<EventOutcome> {
        let deeds: Vec<(ClientAction, Connections)> = deeds.into_iter().map(|deed| (deed, worker.any())).collect();
        // Half of the writers use a short timeout, so that their next call overlaps an unknown outcome.
        let is_impatient = (worker.id / WRITERS_SHARE).is_multiple_of(2);
        let id = worker.id;
        let calls = deeds.iter().map(|(deed, at)| {
            let connection = if is_impatient { &at.impatient } else { &at.write };
            self.call(id, at.node, connection, *deed)
        });
        join_all(calls).await
    }

    async fn ask_everywhere(&self, client: u32, deeds: &[ClientAction]) {
        let all = self.desk.nodes.iter().flat_map(|at| deeds.iter().map(move |deed| (at, *deed)));
        join_all(all.map(|(at, deed)| self.call(client, at.node, &at.check, deed))).await;
    }

    async fn call(&self, client: u32, node: u64, connection: &Client, deed: ClientAction) -> EventOutcome {
        let call = calls::call(&self.desk.recorder, connection, deed);
        self.desk.ask(client, node, &deed, call).await
    }

    fn note(&self, key: u64) {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.push_back(key);
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
    }

    /// Picks a read of one of the newest requests.
    fn question(&self, rng: &mut StdRng) -> Option<ClientAction> {
        let recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let key = recent.iter().copied().choose(rng)?;
        Some(match rng.random_range(0..10) {
            0 => ClientAction::Stand { key },
            1 => ClientAction::List { key },
            _ => ClientAction::Look { key },
        })
    }
}

/// Draws the reviews of a request: the required approvals, often with a competing denial or withdrawal.
fn verdicts(rng: &mut StdRng, key: u64, approvals: u8) -> Vec<ClientAction> {
    let agree = (1..=approvals).map(|reviewer| ClientAction::Review { key, reviewer, agrees: true });
    let refuse = ClientAction::Review { key, reviewer: APPROVALS_MAX + 1, agrees: false };
    let against = match rng.random_range(0..6) {
        0 => vec![refuse],
        1 => vec![ClientAction::Withdraw { key }],
        2 => vec![refuse, ClientAction::Withdraw { key }],
        _ => Vec::new(),
    };
    agree.chain(against).collect()
}

/// Draws the calls on a grant: up to two ways of ending it, and possibly a renewal.
fn endings(rng: &mut StdRng, key: u64) -> Vec<ClientAction> {
    const WAYS: [Ending; 3] = [Ending::Relinquish, Ending::Revoke, Ending::Consume];
    let (first, count) = (rng.random_range(0..WAYS.len()), [0, 1, 1, 1, 2][rng.random_range(0..5)]);
    let ends = (first..first + count).map(|place| ClientAction::End { key, how: WAYS[place % WAYS.len()] });
    let renewal = rng.random_bool(0.4).then_some(ClientAction::Renew { key });
    ends.chain(renewal).collect()
}

/// Returns the entitlement that requires this many approvals.
fn entitlement(approvals: u8) -> v1::Entitlement {
    let lasting = |duration: Duration| duration.try_into().ok();
    let reviewers = (1..=APPROVALS_MAX + 1).map(reviewer).collect();
    let alternative = v1::ReviewAlternative { approvals: approvals.max(1).into(), denials: 1, reviewers };
    v1::Entitlement {
        id: entitlement_id(approvals),
        role: VIEWER.to_owned(),
        scope: VAULT.to_owned(),
        who: vec!["user:*".to_owned()],
        min_duration: lasting(LASTS_MIN),
        default_duration: lasting(LASTS),
        max_duration: lasting(LASTS),
        max_total: lasting(LASTS_TOTAL),
        steps: vec![v1::ReviewStep { alternatives: vec![alternative] }],
        approve_if: if approvals == 0 { "duration <= duration(\"10m\")".to_owned() } else { String::new() },
        request_ttl: lasting(WAITS),
        max_uses: 1,
        ..v1::Entitlement::default()
    }
}

fn entitlement_id(approvals: u8) -> String {
    format!("takes-{approvals}")
}

fn reviewer(number: u8) -> String {
    format!("user:reviewer{number}")
}

fn user(key: u64) -> String {
    format!("user:u{key}")
}

impl Workload for Elevation {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            let client = &self.desk.nodes[0].last;
            create_role(client, VIEWER, "document#view").await?;
            for approvals in 0..=APPROVALS_MAX {
                let entitlement = Some(entitlement(approvals));
                let request = v1::CreateEntitlementRequest { entitlement, ..v1::CreateEntitlementRequest::default() };
                client.create_entitlement(request).await?;
            }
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
            if let Some(question) = self.question(&mut worker.rng) {
                let own = worker.own();
                self.call(worker.id, own.node, &own.check, question).await;
            }
            worker.pause(READER_PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let end = self.next_key.load(Ordering::SeqCst);
            let keys = end.saturating_sub(FINAL_KEYS_MAX).max(1)..end;
            let questions = keys
                .flat_map(|key| [ClientAction::Stand { key }, ClientAction::List { key }, ClientAction::Look { key }]);
            let reads = stream::iter(questions).map(|deed| self.call(0, at.node, &at.last, deed).map(drop));
            reads.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
        }
        .boxed()
    }
}
