//! The calls of a run. Each endpoint has one writer and three readers, and no call moves to another endpoint.
//!
//! Writers keep a stock of grants and revoke the oldest. A node that is cut off thus knows the grants that are revoked
//! next, and would allow them if it kept answering.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::{join, join_all};
use portcullis_checker::{Action, Key, Operation, Outcome, outcome};
use portcullis_client::{Client, Error, v1};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Mode;

const ROLE: &str = "viewer";
/// The number of grants that wait for their revocation.
const STOCK: usize = 16;
/// The most grants that a writer creates beside one revocation.
const GRANTS_AT_ONCE: usize = 2;
/// A writer's pause, for each endpoint, so that the load on the cluster does not grow with their number.
const WRITE_PAUSE: Duration = Duration::from_millis(40);
/// A reader's pause between two checks.
const READ_PAUSE: Duration = Duration::from_millis(20);

/// One node, and a client that calls only that node.
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) client: Client,
}

/// The record of a run.
pub(super) struct History {
    /// The addresses of the endpoints. An operation's `node` is a position in this list, from 1.
    pub(super) endpoints: Vec<String>,
    pub(super) mode: Mode,
    /// The calls that ended, in that order.
    pub(super) operations: Vec<Operation>,
    pub(super) duration_us: u64,
}

/// The state that the tasks of a run share.
struct Run {
    began: Instant,
    mode: Mode,
    write_pause: Duration,
    next_key: AtomicU64,
    state: Mutex<State>,
    /// The grants whose revocation has returned, in that order.
    revoked: watch::Sender<Vec<Key>>,
}

#[derive(Default)]
struct State {
    operations: Vec<Operation>,
    /// The acknowledged grants that no writer is revoking, oldest first.
    stock: VecDeque<Key>,
    newest: Option<Key>,
    /// The grant whose revocation began last.
    revoking: Option<Key>,
}

/// The calls to one endpoint.
#[derive(Clone)]
struct Caller {
    run: Arc<Run>,
    node: u32,
    client: Client,
}

/// Creates the role that is granted.
pub(super) async fn set_up(client: &Client) -> Result<(), Error> {
    let id = ROLE.to_owned();
    let permissions = vec!["document#view".to_owned()];
    client.create_role(v1::CreateRoleRequest { id, permissions, ..Default::default() }).await.map(drop)
}

/// Calls the endpoints until `stop` completes.
pub(super) async fn run(endpoints: Vec<Endpoint>, mode: Mode, stop: impl Future<Output = ()>) -> History {
    let run = Arc::new(Run {
        began: Instant::now(),
        mode,
        write_pause: endpoints.iter().map(|_| WRITE_PAUSE).sum(),
        next_key: AtomicU64::new(1),
        state: Mutex::default(),
        revoked: watch::Sender::default(),
    });
    let mut tasks = JoinSet::new();
    for (endpoint, node) in endpoints.iter().zip(1..) {
        let caller = Caller { run: Arc::clone(&run), node, client: endpoint.client.clone() };
        tasks.spawn(caller.clone().write());
        tasks.spawn(caller.clone().check_revoked());
        // The first may wait for a pending revocation. The second shows whether the node answers meanwhile.
        tasks.spawn(caller.clone().keep_checking(|state| state.revoking));
        tasks.spawn(caller.keep_checking(|state| state.newest));
    }
    stop.await;
    // Calls in flight are not recorded. The checker needs none: no grant is checked before it is acknowledged, and a
    // revocation that has not returned forbids nothing.
    tasks.shutdown().await;
    let operations = std::mem::take(&mut run.state().operations);
    let endpoints = endpoints.into_iter().map(|endpoint| endpoint.address).collect();
    History { endpoints, mode, operations, duration_us: run.now_us() }
}

impl Caller {
    async fn write(self) {
        loop {
            let (oldest, missing) = {
                let mut state = self.run.state();
                let oldest = state.stock.pop_front();
                state.revoking = oldest.or(state.revoking);
                (oldest, STOCK.saturating_sub(state.stock.len()))
            };
            let grants = join_all((0..missing.min(GRANTS_AT_ONCE)).map(|_| self.grant()));
            join(grants, join_all(oldest.map(|key| self.revoke(key)))).await;
            sleep(self.run.write_pause).await;
        }
    }

    /// Checks every grant as soon as its revocation has returned, and catches up after an outage.
    async fn check_revoked(self) {
        let mut revoked = self.run.revoked.subscribe();
        let mut checked = 0;
        while let Ok(key) = revoked.wait_for(|keys| keys.len() > checked).await.map(|keys| keys[checked]) {
            if self.check(key).await {
                checked += 1;
            } else {
                sleep(READ_PAUSE).await;
            }
        }
    }

    async fn keep_checking(self, choose: fn(&State) -> Option<Key>) {
        loop {
            let key = choose(&self.run.state());
            if let Some(key) = key {
                self.check(key).await;
            }
            sleep(READ_PAUSE).await;
        }
    }

    async fn grant(&self) {
        let key = Key(self.run.next_key.fetch_add(1, Ordering::Relaxed));
        let id = grant_id(key);
        let subject = subject(key);
        let role = ROLE.to_owned();
        let scope = resource(key);
        let request = v1::CreateGrantRequest { id, subject, role, scope, ..Default::default() };
        let call = async { written(self.client.create_grant(request).await.map(|response| response.position)) };
        if self.record(Action::Grant, key, call).await {
            let mut state = self.run.state();
            state.stock.push_back(key);
            state.newest = Some(key);
        }
    }

    async fn revoke(&self, key: Key) {
        let request = v1::RevokeGrantsRequest { ids: vec![grant_id(key)], ..Default::default() };
        let call = async { written(self.client.revoke_grants(request).await.map(|response| response.position)) };
        if self.record(Action::Revoke, key, call).await {
            self.run.revoked.send_modify(|keys| keys.push(key));
        } else {
            self.run.state().stock.push_front(key);
        }
    }

    async fn check(&self, key: Key) -> bool {
        let mode = match self.run.mode {
            Mode::Linearizable => v1::consistency::Mode::Linearizable(true),
            Mode::FailClosed => v1::consistency::Mode::FailClosed(true),
            Mode::MinimizeLatency => v1::consistency::Mode::MinimizeLatency(true),
        };
        let subject = subject(key);
        let permission = "view".to_owned();
        let resource = resource(key);
        let item = Some(v1::CheckItem { subject, permission, resource, context: String::new() });
        let request =
            v1::CheckRequest { item, consistency: Some(v1::Consistency { mode: Some(mode) }), ..Default::default() };
        self.record(Action::Check, key, async { outcome::of_check(self.client.check(request).await) }).await
    }

    /// Makes a call, records it and returns whether it succeeded.
    async fn record(&self, action: Action, key: Key, call: impl Future<Output = Outcome>) -> bool {
        let invoked_us = self.run.now_us();
        let outcome = call.await;
        let completed_us = self.run.now_us();
        let is_ok = matches!(outcome, Outcome::Ok { .. });
        let client = self.node;
        let node = self.node.into();
        let way = String::new();
        let operation = Operation { client, node, key, way, action, invoked_us, completed_us, outcome };
        self.run.state().operations.push(operation);
        is_ok
    }
}

impl Run {
    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the state")
    }
}

fn written(result: Result<Option<v1::Position>, Error>) -> Outcome {
    outcome::of_write(result.map(|position| position.unwrap_or_default().revision))
}

fn grant_id(key: Key) -> String {
    format!("grant-{key}")
}

fn subject(key: Key) -> String {
    format!("user:u{key}")
}

fn resource(key: Key) -> String {
    format!("document:d{key}")
}
