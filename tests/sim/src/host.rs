//! A simulated machine that runs the real node.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_machine::command::ConfigureLeases;
use portcullis_model::{NodeId, Region, limit};
use portcullis_node::{ClockSync, Config, Databases, Dependencies, Entropy, Node};
use portcullis_server::{GrpcTransport, serve_peers};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::bandwidth::Bandwidth;
use crate::bulk::Import;
use crate::clocks::Clocks;
use crate::disk::Disk;
use crate::failpoints::FailpointHook;
use crate::generator::Port;
use crate::history::{Key, Operation};
use crate::impairment::Impairments;
use crate::network::{Counted, PEER_PORT, dial, listen};
use crate::time::{TICK, pass};
use crate::world::{Shape, World};
use crate::{client, formation, stalls, watcher};

/// The history retention. It is shorter than a run, so that compaction happens during faults.
const HISTORY_RETENTION: Duration = Duration::from_secs(5);
/// The write buffer size of the log and the state. It exceeds what a run writes, because the timing of a flush depends
/// on RocksDB's own random numbers.
const BUFFER_BYTES: usize = 8 * 1_024 * 1_024;
/// The space preallocated for a write-ahead log. It is small because the files are in memory, where a large
/// preallocation at each start takes more than half of the run time.
const WAL_BYTES: u64 = 64 * 1_024;
/// How long a stopping leader waits for another to take over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A command for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Transfers leadership to the given voter, or to any other if none is given.
    Transfer(Option<u64>),
    /// Shuts down gracefully.
    Stop,
    /// Sends this operation to the host's node.
    Ask(Key, Operation),
    /// Promotes a learner to voter.
    Promote(u64),
    /// Removes a node permanently.
    Remove(u64),
    /// Changes the lease configuration through the host's node.
    Configure(ConfigureLeases),
    /// Imports relationships through the host's node.
    Import(Import),
    /// Sets the leader preference through the host's node.
    Prefer(Vec<Region>),
    /// Revokes and checks these grants one after the other, with a pause between them.
    KeepRevoking(Vec<Key>, Duration),
}

/// Something that a scenario does at a node.
pub(crate) type Task = Box<dyn FnOnce(Arc<Node>) -> BoxFuture<'static, ()> + Send>;

/// A machine.
pub struct Host {
    /// The id of its node.
    pub id: u64,
    /// Its clocks.
    pub clocks: Arc<Clocks>,
    /// Its disk.
    pub disk: Arc<Disk>,
    /// Its node's failpoint hook.
    pub trap: Arc<FailpointHook>,
    /// How many messages its node has sent to others.
    pub sent: AtomicU64,
    /// The rate of its outgoing links.
    pub bandwidth: Arc<Bandwidth>,
    /// The faults of its incoming links.
    pub(crate) impairments: Arc<Impairments>,
    /// When its client of [`Order::KeepRevoking`] began with its current grant.
    waiting_since: Mutex<Option<Duration>>,
    /// How many writes of imports have succeeded through its node.
    pub imported: AtomicU64,
    /// The calls of the generator of histories.
    pub(crate) port: Port,
    folder: PathBuf,
    seed: u64,
    starts: AtomicU64,
    node: Mutex<Weak<Node>>,
    orders: Mutex<VecDeque<Order>>,
    tasks: Mutex<Vec<Task>>,
    /// Whether the process is stopped, during which clients do not call it.
    suspended: AtomicBool,
}

/// A seeded random number generator.
struct SeededEntropy(Mutex<StdRng>);

impl Entropy for SeededEntropy {
    fn bytes(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        self.0.lock().expect("INVARIANT: nothing panics while holding the dice").fill_bytes(&mut bytes);
        bytes
    }
}

impl Host {
    /// Creates a machine that has not yet been started.
    pub fn new(id: u64, folder: PathBuf, clocks: Arc<Clocks>, seed: u64) -> Arc<Self> {
        let disk = Disk::new(seed ^ 0xD15C);
        Arc::new(Self {
            id,
            clocks,
            trap: FailpointHook::new(&folder, &disk),
            disk,
            sent: AtomicU64::new(0),
            bandwidth: Arc::default(),
            impairments: Arc::new(Impairments::new(seed ^ 0x1055)),
            waiting_since: Mutex::default(),
            imported: AtomicU64::new(0),
            port: Port::default(),
            folder,
            seed,
            starts: AtomicU64::new(0),
            node: Mutex::default(),
            orders: Mutex::default(),
            tasks: Mutex::default(),
            suspended: AtomicBool::new(false),
        })
    }

    /// Returns the host name.
    pub fn name(&self) -> String {
        name(self.id)
    }

    /// Returns the node, while it is running.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.lock().expect("INVARIANT: nothing panics while holding the node").upgrade()
    }

    /// Queues a command.
    pub fn order(&self, order: Order) {
        self.orders.lock().expect("INVARIANT: nothing panics while holding the orders").push_back(order);
    }

    /// Returns the tasks that the node spawns in its next step.
    pub(crate) fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.tasks.lock().expect("INVARIANT: nothing panics while holding the tasks")
    }

    /// Returns when its client began the revocation that it is waiting for, or whose check it is waiting for.
    pub(crate) fn waiting_since(&self) -> Option<Duration> {
        *self.waiting_since.lock().expect("INVARIANT: nothing panics while holding the time")
    }

    pub(crate) fn wait_since(&self, since: Option<Duration>) {
        *self.waiting_since.lock().expect("INVARIANT: nothing panics while holding the time") = since;
    }

    /// Whether its process is stopped.
    pub fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Relaxed)
    }

    /// Stops or continues its process.
    pub fn suspend(&self, suspended: bool) {
        self.suspended.store(suspended, Ordering::Relaxed);
    }

    /// Restores the disk as of the crash, minus what a power loss may discard. The node must no longer be running.
    /// Returns the number of bytes that the root's state has lost, if any.
    pub fn lose_power(&self) -> Option<u64> {
        Disk::thaw(&self.folder);
        let shards = std::fs::read_dir(self.folder.join("shards")).into_iter().flatten().flatten();
        for shard in shards.map(|entry| entry.path()).collect::<std::collections::BTreeSet<_>>() {
            self.disk.lose_power(&shard.join("state"));
        }
        self.disk.lose_power(&self.folder.join("state"))
    }

    /// Deletes the whole state, which is the most that a power loss can discard before the first snapshot. The node
    /// must not be running.
    pub fn lose_state(&self) -> std::io::Result<()> {
        std::fs::remove_dir_all(self.folder.join("state"))
    }

    /// Returns the number of snapshots that the node has installed.
    pub fn snapshots(&self) -> u64 {
        let generation = std::fs::read_to_string(self.folder.join("state").join("GENERATION"));
        generation.ok().and_then(|text| text.trim().parse().ok()).map_or(0, |generation: u64| generation - 1)
    }

    fn take_order(&self) -> Option<Order> {
        self.orders.lock().expect("INVARIANT: nothing panics while holding the orders").pop_front()
    }

    /// Runs the machine: the node, its peer listener and its clients. Returns when it is ordered to stop.
    pub async fn run(self: Arc<Self>, world: Arc<World>) -> turmoil::Result {
        self.trap.revive();
        let start = self.starts.fetch_add(1, Ordering::Relaxed);
        let seed = self.seed.wrapping_add(start.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let transport = GrpcTransport::dialling(NodeId(self.id), dial(&self, &world));
        let seams = Dependencies {
            transport: Arc::new(Counted { transport: Arc::clone(&transport) as Arc<_>, host: Arc::clone(&self) }),
            clock: Arc::clone(&self.clocks) as Arc<_>,
            entropy: Arc::new(SeededEntropy(Mutex::new(StdRng::seed_from_u64(seed)))),
            writing: self.disk.writing(&self.trap),
            long: None,
            faults: world.shape.faults,
            points: self.trap.points(),
        };
        let node = match Node::start(config(self.id, &self.folder, &world.shape), seams).await {
            Ok(node) => node,
            Err(error) => return self.ended(error.into()).await,
        };
        transport.identify(&node);
        *self.node.lock().expect("INVARIANT: nothing panics while holding the node") = Arc::downgrade(&node);
        let (stop, stopped) = watch::channel(false);
        if world.shape.serves_api {
            Port::serve(&world, &self, &node, &self.folder.with_extension("jwks"), stopped.clone()).await?;
        }
        let serving = serve_peers(&node, listen(PEER_PORT, &self).await?, stopped);
        formation::take_part(&world, &self, &node);
        client::start(&world, &self, &node, seed);
        if world.shape.clients > 0 && world.shape.shards.voters.is_empty() {
            watcher::serve(&world, &self, &node);
        }
        let ordered = async {
            loop {
                pass(TICK).await;
                for task in std::mem::take(&mut *self.tasks()) {
                    tokio::spawn(task(Arc::clone(&node)));
                }
                match self.take_order() {
                    Some(Order::Stop) => return,
                    Some(Order::Transfer(to)) => {
                        // The transfer may fail if there is no suitable voter.
                        let _ = node.admin().transfer_leader(to.map(NodeId), Instant::now() + DRAIN_TIMEOUT).await;
                    }
                    Some(Order::Ask(key, asked)) => client::ask(&world, &self, &node, key, asked),
                    Some(Order::Promote(id)) => client::promote(&node, id),
                    Some(Order::Remove(id)) => client::remove(&node, id),
                    Some(Order::Configure(change)) => client::configure(&node, change),
                    Some(Order::Import(import)) => import.start(&self, &node),
                    Some(Order::Prefer(regions)) => client::prefer(&node, regions),
                    Some(Order::KeepRevoking(keys, pause)) => client::keep_revoking(&world, &self, &node, keys, pause),
                    None => {}
                }
            }
        };
        tokio::select! {
            biased;
            why = node.failed() => {
                // A removed node learns of its removal and shuts down gracefully.
                if world.removed() != Some(self.id) || self.trap.failed_at().is_some() {
                    return self.ended(why.into()).await;
                }
            }
            alarm = stalls::until_invariant_broken(&node) => return Err(format!("node {}: {alarm}", self.id).into()),
            () = ordered => {}
        }
        node.admin().drain(DRAIN_TIMEOUT).await;
        stop.send_replace(true);
        // Peers may keep their connections open; those are dropped after the timeout.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, serving).await;
        node.stop().await;
        Ok(())
    }

    /// Handles a node that exited by itself. That is allowed only after an injected failure, and is then treated as a
    /// crash.
    async fn ended(&self, why: Box<dyn std::error::Error>) -> turmoil::Result {
        if !self.trap.is_dead() {
            let Some(point) = self.trap.failed_at() else {
                return Err(format!("node {} failed: {why}", self.id).into());
            };
            self.trap.ended(point);
        }
        std::future::pending().await
    }
}

/// Returns the configuration of a node.
pub fn config(id: u64, folder: &Path, shape: &Shape) -> Config {
    Config {
        id: NodeId(id),
        data_dir: folder.to_owned(),
        region: shape.region(id),
        peer: format!("{}:{PEER_PORT}", name(id)),
        client: format!("{}:{}", name(id), PEER_PORT + 1),
        max_clock_error_ms: shape.clock_error_ms,
        clock_sync: ClockSync::Ignore,
        active_version_max: None,
        // A run without clients is a measurement, so it has no background compaction.
        history_retention: if shape.clients > 0 { HISTORY_RETENTION } else { Duration::MAX },
        is_history_retention_set: false,
        disk_reserve_bytes: 0,
        memory_budget_bytes: u64::MAX,
        watchers_max: limit::WATCHERS_MAX,
        watcher_patience: Duration::from_secs(limit::WATCHER_PATIENCE_S),
        timing: shape.timing,
        snapshot_every: shape.snapshot_every,
        // A short log is meant to cause snapshots.
        log_retention: Duration::ZERO,
        databases: Databases {
            log_buffer_bytes: BUFFER_BYTES,
            state_buffer_bytes: BUFFER_BYTES,
            wal_bytes: WAL_BYTES,
            opening_threads: 1,
            loading: portcullis_storage::state::Loading::Deferred { relationships_min: 2, calls: 150 },
            // The tenants of generated histories are small, and must span many batches nevertheless.
            move_batch_rows: if shape.serves_api { 3 } else { Databases::default().move_batch_rows },
            ..Databases::default()
        },
    }
}

/// Returns a node's host name.
pub fn name(id: u64) -> String {
    format!("node-{id}")
}
