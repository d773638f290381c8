//! The `revocation` workload: grants and revokes accesses by five different mechanisms.
//!
//! Each key is an independent check that is denied until it is granted, and again after it is revoked. An allow has
//! only one source, so nothing else can keep it valid after the revocation.
//!
//! One client in three is a writer. It creates a key, grants it on one node and revokes it on another, immediately or
//! later, and checks on all nodes as soon as the revocation is acknowledged. Half of the writers use a short timeout
//! and retry on another node, so that a new leader receives writes at once while the other writers are still blocked on
//! the old one. The readers check the newest keys. Half of them favor keys that are being revoked, whose checks may
//! block until there is a new leader; the other half avoid those keys, so that nodes are checked continuously. Each
//! reader uses one node, so an unresponsive node slows only its own readers. Writers pick nodes at random.
//!
//! If a target share of writes is set, every client reads or writes as needed to meet it.

mod access;
mod key_pool;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use portcullis_client::Client;
use rand::Rng;
use rand::RngExt;

pub use access::{Access, INNERMOST, MINUTES, READER, SHELF, Way};
use key_pool::KeyPool;

use super::{Kind, Workload};
use crate::checker;
use crate::history::{Action, Key, Outcome};
use crate::recorder::Call;
use crate::system::http::{self, Connect, Http, Protocol, openfga};
use crate::system::portcullis::{self, Portcullis};
use crate::system::restrictions::Restricting;
use crate::system::{Change, NodeClient, NodeClients, System};
use crate::traffic::{Connections, FINAL_READS_AT_ONCE, SharedState, Worker};

/// The workload.
pub const KIND: Kind = Kind {
    name: NAME,
    what: "creates grants, checks them on every node and revokes them: directly, by nested group, by scope, by a \
     role change, by filter",
    checkers: &[checker::revocation::CHECKER, checker::linearizable::CHECKER, checker::by_revision::CHECKER],
    make: |desk| over_grpc(portcullis::unary, desk),
};
/// The workload through the JSON API.
pub const JSON: Kind = Kind {
    name: "revocation-json",
    what: "`revocation` through the JSON API",
    make: |desk| over_http(|pool, grpc| http::client(Protocol::Json, pool, grpc), desk),
    ..KIND
};
/// The workload with checks through AuthZEN, whose decisions have no revision to check.
pub const AUTHZEN: Kind = Kind {
    name: "revocation-authzen",
    what: "`revocation` with checks through AuthZEN, and writes through the JSON API",
    checkers: &[checker::revocation::CHECKER, checker::linearizable::CHECKER],
    make: |desk| over_http(|pool, grpc| http::client(Protocol::Authzen, pool, grpc), desk),
};
/// The workload through OpenFGA's API, which has no revisions.
pub const OPENFGA: Kind = Kind {
    name: "revocation-openfga",
    what: "`revocation` in a store, through OpenFGA's API, with and without a pinned model",
    make: |desk| over_http(|pool, _| Box::new(openfga::Store(pool)), desk),
    ..AUTHZEN
};
/// The workload on a secured cluster, with checks over streams.
pub const STREAM: Kind = Kind {
    name: "revocation-stream",
    what: "`revocation` with TLS and authentication, and checks over streams",
    make: |desk| over_grpc(portcullis::streamed, desk),
    ..KIND
};
/// The workload on a secured cluster, in a shard other than the root.
pub const SHARD: Kind = Kind {
    name: "revocation-shard",
    what: "`revocation` with TLS and authentication, in a shard on all nodes but the first, which alone hosts the root",
    ..KIND
};
/// The workload on a secured cluster, where restrictions take the place of revocations.
pub const LOCKS: Kind = Kind {
    name: "locks",
    what: "`revocation` with TLS and authentication, where access ends by a lock on the subject, a lock on the object \
     or a deactivation",
    make: |desk| over_grpc(|client| Box::new(Restricting(client)), desk),
    ..KIND
};
/// The workload's name.
pub const NAME: &str = "revocation";

/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// One in this many keys is never revoked.
const KEPT_SHARE: u32 = 8;
/// The maximum number of revocation attempts while the outcome is unknown.
const REVOKE_ATTEMPTS_MAX: u32 = 6;
/// The longest pause of a writer between two keys, and of a reader between two checks, in milliseconds.
const WRITER_PAUSE_MS: u64 = 30;
const READER_PAUSE_MS: u64 = 8;
/// The number of newest keys that the final reads cover.
const FINAL_KEYS_MAX: u64 = 2_000;

/// The workload instance of one run.
pub struct Revocation {
    desk: Arc<SharedState>,
    nodes: Vec<NodeClients>,
    board: KeyPool,
    next_key: AtomicU64,
}

impl Revocation {
    /// Creates the workload for a system.
    pub fn on(system: &dyn System, desk: Arc<SharedState>) -> anyhow::Result<Self> {
        let nodes = system.nodes().into_iter().map(|node| system.connect(node)).collect::<Result<_, _>>()?;
        Ok(Self { desk, nodes, board: KeyPool::default(), next_key: AtomicU64::new(1) })
    }

    /// Does the final reads on a node.
    pub async fn read_all(&self, node: u64) {
        let end = self.next_key.load(Ordering::SeqCst);
        let first = end.saturating_sub(FINAL_KEYS_MAX).max(1);
        let Some(lines) = self.nodes.iter().find(|lines| lines.node == node) else { return };
        let reads = stream::iter(first..end).map(|key| self.check(0, Access { key: Key(key) }, node, &*lines.last));
        reads.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
    }

    async fn check(&self, client: u32, access: Access, node: u64, line: &dyn NodeClient) {
        self.desk.count(false);
        let (key, way, action) = (access.key, line.way(access), Action::Check);
        let open = self.desk.recorder.begin(Call { client, node, key, way, action });
        open.end(line.check(access).await);
    }

    async fn check_at(&self, client: u32, access: Access, lines: &NodeClients) {
        self.check(client, access, lines.node, &*lines.check).await;
    }

    async fn write(&self, worker: &mut Worker) {
        if worker.rng.random_bool(0.5)
            && let Some(kept) = self.board.take(&mut worker.rng)
        {
            self.revoke(worker, kept).await;
        }
        self.live(worker).await;
        worker.pause(WRITER_PAUSE_MS).await;
    }

    async fn read(&self, worker: &mut Worker) {
        // Only readers are numbered here, so that every node gets equally many of each kind.
        let number = (worker.id - worker.id.div_ceil(WRITERS_SHARE)) as usize;
        let own = &self.nodes[self.desk.member_from(number % self.nodes.len())];
        let hot = (number / self.nodes.len()).is_multiple_of(2);
        let rng = &mut worker.rng;
        let chosen = if hot { self.board.choose_hot(rng) } else { self.board.choose_settled(rng) };
        if let Some(access) = chosen {
            self.check_at(worker.id, access, own).await;
        }
        worker.pause(READER_PAUSE_MS).await;
    }

    /// Runs the life cycle of one key, or only its grant if it is kept.
    async fn live(&self, worker: &mut Worker) {
        let access = Access { key: Key(self.next_key.fetch_add(1, Ordering::SeqCst)) };
        self.any(worker).write.prepare(access).await;
        self.board.add(access);
        let granted = self.change(worker, access, Change::Grant).await;
        if matches!(granted, Outcome::Fail { .. }) {
            return;
        }
        self.check_at(worker.id, access, self.any(worker)).await;
        let is_kept =
            worker.rng.next_u32().is_multiple_of(KEPT_SHARE) || worker.rng.random_bool(0.5) && self.board.keep(access);
        if !is_kept {
            worker.pause(READER_PAUSE_MS).await;
            self.revoke(worker, access).await;
        }
    }

    /// Revokes a key, retrying while the outcome is unknown, and then checks it on all nodes.
    async fn revoke(&self, worker: &mut Worker, access: Access) {
        self.board.heat(access);
        let mut revoked = self.change(worker, access, Change::Revoke).await;
        for _ in 1..REVOKE_ATTEMPTS_MAX {
            if worker.is_stopped() || !matches!(revoked, Outcome::Unknown { .. }) {
                break;
            }
            revoked = self.change(worker, access, Change::Revoke).await;
        }
        self.board.cool(access);
        if !matches!(revoked, Outcome::Ok { .. }) {
            return;
        }
        if self.desk.is_to_write(false) {
            // Checking on all nodes would exceed the reads that the target share of writes allows.
            self.check_at(worker.id, access, self.any(worker)).await;
        } else {
            join_all(self.nodes.iter().map(|node| self.check_at(worker.id, access, node))).await;
        }
    }

    /// Grants or revokes on a random node.
    async fn change(&self, worker: &mut Worker, access: Access, change: Change) -> Outcome {
        let at = self.any(worker);
        let is_impatient = (worker.id / WRITERS_SHARE).is_multiple_of(2);
        self.desk.count(true);
        let (key, way, action) = (access.key, at.write.way(access), change.action());
        let open = self.desk.recorder.begin(Call { client: worker.id, node: at.node, key, way, action });
        let outcome = if is_impatient { &at.impatient } else { &at.write }.change(access, change).await;
        open.end(outcome.clone());
        outcome
    }

    fn any(&self, worker: &mut Worker) -> &NodeClients {
        &self.nodes[self.desk.member_from(worker.rng.random_range(0..self.nodes.len()))]
    }
}

impl Workload for Revocation {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        self.nodes[0].last.set_up()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if self.desk.is_to_write(worker.id % WRITERS_SHARE == 1) {
                self.write(worker).await;
            } else {
                self.read(worker).await;
            }
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        self.read_all(at.node).boxed()
    }
}

fn over_grpc(connect: fn(Client) -> Box<dyn NodeClient>, desk: Arc<SharedState>) -> Arc<dyn Workload> {
    let system = Portcullis(desk.nodes.clone(), connect);
    Arc::new(Revocation::on(&system, desk).expect("INVARIANT: the Portcullis nodes are already connected"))
}

fn over_http(connect: Connect, desk: Arc<SharedState>) -> Arc<dyn Workload> {
    let system = Http(desk.nodes.clone(), connect);
    Arc::new(Revocation::on(&system, desk).expect("INVARIANT: every listed node has an HTTP address"))
}
