//! Nodes with the server's listeners and background workers, in one thread whose time is simulated.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use portcullis_consensus::clock::{Clock, Reading};
use portcullis_fault::Faults;
use portcullis_model::{ClusterId, NodeId, Timestamp, limit};
use portcullis_node::{Config, Dependencies, Newcomer, Node, ROOT_GROUP};
use portcullis_pki::NodeCredentials;
use portcullis_pki::tls::Credentials;
use portcullis_server::monitoring::{Monitoring, install_recorder, local};
use portcullis_server::{
    BackupSchedule, Backups, Callers, Detection, GrpcTransport, Listeners, Running, Serving, Webhooks, renew,
};
use portcullis_sim::clocks::Clocks;
use portcullis_sim::disk::{Disk, listing};
use portcullis_sim::time::{TICK, pass};
use portcullis_sim::world::{NEVER, Shape};
use portcullis_storage::log::Writing;
use portcullis_storage::state::{Options, Retention, Store};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Flags;
use crate::counts::{Counts, PROCESS, Unit, Work, heap_kib};

pub(crate) const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const DAY: Duration = Duration::from_hours(24);
pub(crate) const TIMEOUT: Duration = Duration::from_mins(2);
/// How often the workers for pruning and certificates poll.
const PERIOD: Duration = Duration::from_secs(2);
/// The size of the caches in the heap. It is small, so that they are full by the second month.
const CACHE_BYTES: usize = 16 * 1_024;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Arc<Node>>,
    listeners: Vec<(SocketAddr, Running)>,
    /// The first node renews these. No connection uses them, because TLS verifies certificates by the system's clock.
    credentials: Credentials,
    clock: Arc<RuntimeClock>,
    shape: Shape,
    folder: TempDir,
}

/// Follows the paused time of a runtime, so that timers and clocks jump together.
struct RuntimeClock {
    runtime: Handle,
    began: Instant,
}

impl Cluster {
    pub(crate) async fn start(flags: &Flags, faults: Faults) -> Result<Self> {
        // Paused time advances to the next timer whenever all tasks wait for sockets, so one must always be near.
        tokio::spawn(async {
            loop {
                pass(TICK).await;
            }
        });
        let clock = Arc::new(RuntimeClock { runtime: Handle::current(), began: Instant::now() });
        let (identity, hosts) = (ClusterId([1; 16]), vec!["localhost".to_owned()]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(clock.wall().0.try_into()?);
        let snapshot_every = if flags.compact { 500 } else { NEVER };
        let mut cluster = Self {
            nodes: Vec::new(),
            listeners: Vec::new(),
            credentials: Credentials::new(NodeCredentials::found(identity, NodeId(1), &hosts, None, now)?)?,
            clock,
            shape: Shape { faults, snapshot_every, clock_error_ms: 20, ..Shape::plain() },
            folder: portcullis_sim::run::folder()?,
        };
        let metrics = install_recorder()?;
        for id in 1..=flags.nodes {
            let listeners = Listeners::open(LOOPBACK, LOOPBACK, LOOPBACK).await?;
            let (http, (client, peer)) = (listeners.http_address()?, listeners.addresses()?);
            let config = Config {
                peer: peer.to_string(),
                client: client.to_string(),
                ..cluster.config(id, &cluster.data_dir(id))
            };
            let transport = GrpcTransport::new(config.id);
            let node = Node::start(config.clone(), cluster.dependencies(&transport)).await?;
            transport.identify(&node);
            let running =
                listeners.serve(&node, transport, metrics.clone(), &Handle::current(), &cluster.serving(id)?)?;
            cluster.listeners.push((http, running));
            Box::pin(cluster.admit(node, config)).await?;
        }
        renew::keep(
            &cluster.nodes[0],
            cluster.credentials.clone(),
            cluster.data_dir(1),
            hosts,
            watch::channel(Vec::new()).1,
        );
        settle(PERIOD * 2).await;
        Ok(cluster)
    }

    pub(crate) async fn stop(self) {
        for (_, running) in self.listeners {
            running.announce_stop();
            running.stop().await;
        }
        for node in self.nodes {
            node.stop().await;
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.wall()
    }

    /// Returns a follower's address if there is one, so that the work of a call does not depend on who was elected.
    pub(crate) fn http_address(&self) -> SocketAddr {
        self.listeners[self.nodes.iter().position(|node| node.leader() != Some(node.id())).unwrap_or(0)].0
    }

    /// Skips some time, and waits until the workers have done what became due.
    pub(crate) async fn jump(&self, time: Duration) -> Result<()> {
        let (node, backups) = (&self.nodes[0], self.backups());
        let pruned = node.history().pruned()?;
        tokio::time::advance(time).await;
        until("a backup", || self.backups().last() > backups.last()).await?;
        until("pruning", || node.history().pruned().is_ok_and(|now| now > pruned)).await?;
        let ends = || self.credentials.node_credentials().ends();
        until("a valid certificate", || node.confirmed_time().is_some_and(|now| ends() > Some(now))).await?;
        settle(PERIOD).await;
        Ok(())
    }

    /// Counts what the nodes do and hold without calls.
    pub(crate) async fn count_idle(&self, counts: &mut Counts) -> Result<()> {
        let before = Work::of(&self.nodes);
        pass(PERIOD).await;
        counts.add_work("the background workers", &before, &Work::of(&self.nodes));
        settle(Duration::ZERO).await;
        let metrics = local::query(&self.data_dir(1), local::Query::Metrics).await?;
        let series = metrics.lines().filter(|line| line.starts_with("portcullis"));
        counts.add(PROCESS, Unit::MetricSeries, series.count() as u64);
        counts.add(PROCESS, Unit::HeapKib, heap_kib());
        counts.add(PROCESS, Unit::Tasks, Handle::current().metrics().num_alive_tasks() as u64);
        // Table files come and go with compactions, and hold what is kept for ever.
        let is_counted = |path: &PathBuf| path.extension() != Some("sst".as_ref());
        let open = std::fs::read_dir("/proc/self/fd")?.flatten().flat_map(|file| file.path().read_link());
        counts.add(PROCESS, Unit::Files, open.filter(is_counted).count() as u64);
        let stored = listing(&self.data_dir(1)).into_iter().map(|(path, _)| path);
        counts.add("the data folder", Unit::Files, stored.filter(is_counted).count() as u64);
        counts.add("the backups", Unit::Files, self.backups().len() as u64);
        Ok(())
    }

    /// Starts a copy of the first node. Restarting the node itself would free whatever it has leaked.
    pub(crate) fn count_restart(&self, counts: &mut Counts) -> Result<()> {
        let config = self.config(1, &Disk::freeze(&self.data_dir(1)));
        let restart = async || {
            let transport = GrpcTransport::new(config.id);
            transport.set_muted(true);
            let before = Work::of(&[]);
            let node = Node::start(config, self.dependencies(&transport)).await?;
            counts.add_work("a restart", &before, &Work::of(std::slice::from_ref(&node)));
            node.stop().await;
            Ok(())
        };
        // The cluster stands still meanwhile, and the copy's tasks end with their runtime.
        let run = || Builder::new_current_thread().enable_all().start_paused(true).build()?.block_on(restart());
        std::thread::scope(|scope| scope.spawn(run).join()).map_err(|_| anyhow!("the restart panicked"))?
    }

    /// Returns the number of rows in each table of the root, and its retention.
    pub(crate) fn tables(&self) -> Result<BTreeMap<&'static str, (u64, Retention)>> {
        let copy = Disk::freeze(&self.data_dir(1)).join("state");
        let options = Options { wal_bytes: 64 * 1_024, opening_threads: 1, ..Options::new(ROOT_GROUP) };
        Ok(Store::open(&copy, &options, &mut |_| ())?.reader().rows_by_table()?)
    }

    async fn admit(&mut self, node: Arc<Node>, Config { id, peer, client, region, .. }: Config) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        if let Some(first) = self.nodes.first() {
            node.process().adopt(first.cluster().context("there is no cluster")?).map_err(|why| anyhow!(why))?;
            let (addresses, command_version) = ((peer, client), node.command_version());
            let newcomer =
                Newcomer { hosts_root: true, id, addresses, region, command_version, key: None, admission: None };
            first.admin().join(newcomer, deadline).await?;
            settle(PERIOD).await;
            first.admin().promote(id, deadline).await?;
        } else {
            node.admin().initialise(None, Some("user:root".parse()?), deadline).await?;
        }
        self.nodes.push(node);
        Ok(())
    }

    fn data_dir(&self, id: u64) -> PathBuf {
        self.folder.path().join(portcullis_sim::host::name(id))
    }

    /// Returns the root's backups, oldest first.
    fn backups(&self) -> Vec<PathBuf> {
        let files = std::fs::read_dir(self.folder.path().join("backups")).into_iter().flatten().flatten();
        let mut backups: Vec<_> =
            files.map(|file| file.path()).filter(|path| path.extension() == Some("pcb".as_ref())).collect();
        backups.sort();
        backups
    }

    fn config(&self, id: u64, folder: &Path) -> Config {
        let mut config = portcullis_sim::host::config(id, folder, &self.shape);
        config.region = None;
        config.history_retention = DAY;
        config.databases.log_tail_bytes = CACHE_BYTES;
        config.databases.lookup_cache_bytes = CACHE_BYTES;
        // It is allocated at the start, and a large heap would hide a leak.
        config.databases.log_queue_max = 1_024;
        config
    }

    fn dependencies(&self, transport: &Arc<GrpcTransport>) -> Dependencies {
        Dependencies {
            clock: Arc::clone(&self.clock) as Arc<_>,
            writing: Writing::Scheduled(Arc::new(|turn| drop(tokio::spawn(async move { turn.take() })))),
            faults: self.shape.faults,
            ..Dependencies::system(Arc::clone(transport) as Arc<_>)
        }
    }

    fn serving(&self, id: u64) -> Result<Serving> {
        let data_dir = self.data_dir(id);
        let store = portcullis_backup::Store::open(&self.folder.path().join("backups").to_string_lossy())?;
        let schedule = BackupSchedule { store, every: DAY, keep: 2.try_into()?, archives: true };
        Ok(Serving {
            has_console: true,
            authzed_key: None,
            credentials: None,
            callers: Callers::authenticated(&portcullis_sim::generator::trusted(&data_dir.with_extension("jwks"))?)?,
            gateway_users: Callers::unauthenticated(),
            webhooks: Webhooks::new(portcullis_webhook::Allowed::new(vec!["127.0.0.1/32".parse()?]), None, 1),
            source_connections: limit::SOURCE_CONNECTIONS,
            http_api_hosts: Vec::new(),
            backups: Backups::new(<_>::default(), Some(schedule)),
            change_retention: Some(DAY),
            decisions: <_>::default(),
            decision_logs: None,
            signals: Detection::new(<_>::default()),
            monitoring: Monitoring { token: None, data_dir, started: SystemTime::now() },
        })
    }
}

impl Clock for RuntimeClock {
    fn read(&self) -> Reading {
        let _within = self.runtime.enter();
        let elapsed = self.began.elapsed();
        Reading { boot: elapsed, raw: elapsed, monotonic: elapsed }
    }

    fn wall(&self) -> Timestamp {
        Clocks::true_wall(self.read().boot.as_millis().try_into().expect("INVARIANT: it is about a year"))
    }
}

/// Lets time pass, but holds it while a thread writes a backup or the archive, so that the machine's speed does not matter.
pub(crate) async fn settle(time: Duration) {
    let is_busy = || {
        let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
        let mut names = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("comm")));
        names.any(|name| ["backup", "archive"].contains(&name.trim()))
    };
    let end = Instant::now() + time;
    loop {
        while is_busy() {
            std::thread::sleep(TICK);
        }
        if Instant::now() >= end {
            return;
        }
        pass(Duration::from_millis(100)).await;
    }
}

async fn until(what: &str, is_so: impl Fn() -> bool) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        ensure!(Instant::now() < deadline, "waited {TIMEOUT:?} for {what}");
        settle(TICK).await;
    }
    Ok(())
}
