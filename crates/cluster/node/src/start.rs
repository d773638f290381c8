//! Node startup and shutdown. Futures are boxed so that they are compiled here, and not again in the binary.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::clock::Reading;
use portcullis_consensus::{Group, Options, Parts, Peer, Transport, offline};
use portcullis_model::GroupId;
use portcullis_storage::{ROOT_GROUP, log, state};
use tokio::sync::{SetOnce, watch};
use tokio::time::Instant;

use crate::admin::identity::AdoptError;
use crate::admin::silence::Silences;
use crate::auth::refused_calls::RefusedCalls;
use crate::config::{Config, Databases};
use crate::node::Node;
use crate::process::{Dependencies, Process};
use crate::quotas::accounts::Accounts;
use crate::read::lookup::{LookupCache, expire_cached_lookups};
use crate::read::past::HistoricalViewCache;
use crate::shards::{
    CopyState, Directory, Obstacles, follow_addresses, follow_directory, keep_copying, run_moves, run_recovery,
    superseded_by,
};
use crate::tasks::compare::keep_comparing;
use crate::tasks::erasure::{purge_erased_subjects, resume_erasures};
use crate::tasks::health::{Health, monitor_health};
use crate::tasks::placement::follow_leader_preference;
use crate::tasks::replication::{RaisedAlarms, monitor_links, monitor_replication};
use crate::tasks::retention::keep_history_short;
use crate::tasks::scheduler::run_scheduler;
use crate::tasks::settle::settle_leases;
use crate::tasks::upgrade::reach_minimum_version;
use crate::time::{Time, confirm_time, reset_after_first_sync};
use crate::watch::Watchers;
use crate::write::bulk_removals::BulkRemovals;
use crate::write::fair_queue::FairQueue;
use crate::write::permits::Backlogs;
use crate::write::precompile::precompile_entitlements;
use crate::write::propose;
use crate::write::write_budget::WriteBudget;

/// How often a node proves its freshness, so that stale reads can report their age.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// RocksDB's messages for failures that leave the data intact, and the remedy for each.
const INTACT_FAILURES: [(&str, &str); 6] = [
    ("Permission denied", "give the node's user access to every file in the data folder, for example with `chown -R`"),
    ("Too many open files", "raise the limit on open files, for example with `ulimit -n` or `LimitNOFILE`"),
    ("No space left", "free some space on the disk"),
    ("Disk quota exceeded", "raise the disk quota, or free some space"),
    ("Read-only file system", "mount the file system for writing"),
    ("While lock file", "is another process using it? stop that process, or give this node its own data folder"),
];

/// What distinguishes the replicas of a process.
pub struct ReplicaConfig {
    pub group: GroupId,
    /// The folder that holds `log/` and `state/`.
    pub folder: PathBuf,
    /// Reaches the other members of this group.
    pub transport: Arc<dyn Transport>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the data folder `{}` cannot be used", path.display())]
    Folder {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A database cannot be opened, for a reason other than corruption.
    #[error("the database in `{}` does not open ({cause}): {remedy}", path.display())]
    Inaccessible {
        path: PathBuf,
        /// RocksDB's message.
        cause: String,
        remedy: &'static str,
    },
    #[error(transparent)]
    Log(#[from] log::OpenError),
    #[error(transparent)]
    State(#[from] state::OpenError),
    /// The log no longer has entries that the state has not applied.
    #[error(
        "the state in `{}` ends at entry {applied}, and the log begins after entry {purged}: the state was \
         lost; move the node's data folder aside and let it join again as a learner under a new node id",
        path.display()
    )]
    StateLost {
        path: PathBuf,
        /// The last entry that it includes.
        applied: u64,
        /// The last entry purged from the log.
        purged: u64,
    },
    /// The state has applied entries, but the log has never been written.
    #[error(
        "the log in `{}` is empty, and the state ends at entry {applied}: the log was lost, with the node's votes and \
         acknowledged writes; put it back, or move the node's data folder aside and let it join again as a learner under a new \
         node id; if no other node is left, restore a backup or run `cluster force-new`",
        path.display()
    )]
    LogLost {
        path: PathBuf,
        /// The last entry that the state includes.
        applied: u64,
    },
    #[error(
        "this node was removed, or the root was recovered without this node: move `{}` aside, and let the node join \
         under a new id; keep the folder until every shard serves, because it may hold the newest data",
        .0.display()
    )]
    Superseded(PathBuf),
    #[error(transparent)]
    Identity(#[from] AdoptError),
    #[error(transparent)]
    Consensus(#[from] portcullis_consensus::StartError),
}

impl Node {
    /// Opens the data folder and starts the node. It serves requests once it belongs to a cluster that has a leader.
    pub fn start(config: Config, dependencies: Dependencies) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        let replica = ReplicaConfig {
            group: ROOT_GROUP,
            folder: config.data_dir.clone(),
            transport: Arc::clone(&dependencies.transport),
        };
        Self::start_in(Process::new(config, dependencies), replica)
    }

    /// Starts a replica in a process that may host others.
    pub fn start_in(
        process: Arc<Process>,
        replica: ReplicaConfig,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        async move {
            let Process { config, clock, .. } = &*process;
            let replica = Arc::new(replica);
            let (log, locked, store) = if replica.group == ROOT_GROUP {
                open(&process, &replica)?
            } else {
                // Other replicas are running, and must not wait for this thread.
                let opened = (Arc::clone(&process), Arc::clone(&replica));
                let opened = process.pool.block(move || open(&opened.0, &opened.1)).await;
                opened.map_err(|error| StartError::Folder { path: replica.folder.clone(), source: error.into() })??
            };
            process.identity.attach(&log)?;
            if replica.group == ROOT_GROUP {
                let loaded = process.shards.load(&replica.folder, process.identity.cluster());
                let loaded = loaded.and_then(|()| list_recovered_root(&process, &store));
                loaded.map_err(|source| StartError::Folder { path: replica.folder.clone(), source })?;
            }
            let log_stats = log.stats();
            let reader = store.reader();
            if let Err(error) = precompile_entitlements(&reader) {
                tracing::warn!(%error, "cannot compile the conditions of entitlements in advance");
            }
            let options = Options {
                me: config.id,
                timing: config.timing,
                snapshot_every: config.snapshot_every,
                log_retention: config.log_retention,
            };
            // Replicas of one process must not draw the same election timeouts.
            let seed = process.instance ^ u64::from(replica.group.0 ^ ROOT_GROUP.0);
            let locked_for = clock.read().lazy_since(&locked);
            let parts = Parts {
                log,
                locked_for,
                store,
                transport: Arc::clone(&replica.transport),
                clock: Arc::clone(clock),
                seed,
                faults: process.faults,
                points: process.points.clone(),
            };
            let started_empty = reader.view().revision.0 == 0;
            let group = Group::start(options, parts).await?;
            let (last_fresh, _) = watch::channel(clock.read());
            let writers = FairQueue::new(propose::slot_limits(config.timing));
            let node = Arc::new_cyclic(|this| Self {
                process: Arc::clone(&process),
                group_id: replica.group,
                this: this.clone(),
                runtime: tokio::runtime::Handle::current(),
                lineage: OnceLock::new(),
                started_empty,
                decision_log: OnceLock::new(),
                group,
                refused: RefusedCalls::new(reader.subscribe_to_erasures()),
                reader,
                log_stats,
                last_fresh,
                health: Health::default(),
                time: Time::new(config.max_clock_error_ms),
                lookups: LookupCache::new(config.databases.of(replica.group).lookup_cache_bytes),
                historical_views: HistoricalViewCache::default(),
                watchers: Watchers::default(),
                accounts: Accounts::new(),
                writers,
                bulk_removals: BulkRemovals::new(propose::slot_limits(config.timing)),
                probes: FairQueue::new(propose::PROBES),
                write_budget: WriteBudget::new(),
                backlogs: Backlogs::default(),
                replication_alarms: RaisedAlarms::default(),
                fatal_error: SetOnce::new(),
                must_join: AtomicBool::new(false),
                silences: Silences::default(),
                raising: tokio::sync::Mutex::new(()),
                promotion: tokio::sync::Mutex::new(()),
                removal: tokio::sync::Mutex::new(()),
                hosted: arc_swap::ArcSwap::default(),
                copy: CopyState::default(),
                obstacles: Obstacles::default(),
                incarnation: OnceLock::new(),
                is_superseded: AtomicBool::new(false),
                backed_up: AtomicU64::new(u64::MAX),
                judged: AtomicU64::new(u64::MAX),
                is_stopping: AtomicBool::new(false),
            });
            if node.is_root() {
                process.shards.root.get_or_init(|| Arc::downgrade(&node));
            }
            node.spawn_tasks();
            Ok(node)
        }
        .boxed()
    }

    /// Starts the tasks that run as long as the node does.
    fn spawn_tasks(self: &Arc<Self>) {
        self.spawn_essential("lease settlement", settle_leases(Arc::downgrade(self)).boxed());
        let time =
            futures::future::join(confirm_time(Arc::downgrade(self)), reset_after_first_sync(Arc::downgrade(self)));
        self.spawn_essential("time confirmation", time.map(drop).boxed());
        self.spawn_essential("scheduler", run_scheduler(Arc::downgrade(self)).boxed());
        self.spawn_essential("history retention", keep_history_short(Arc::downgrade(self)).boxed());
        self.spawn_essential("erasure", purge_erased_subjects(Arc::downgrade(self)).boxed());
        self.spawn_essential("erasure resumption", resume_erasures(Arc::downgrade(self)).boxed());
        self.spawn_essential("lookup expiry", expire_cached_lookups(Arc::downgrade(self)).boxed());
        self.spawn_essential("health", monitor_health(Arc::downgrade(self)).boxed());
        self.spawn_essential("leader preference", follow_leader_preference(Arc::downgrade(self)).boxed());
        self.spawn_essential("replication monitor", monitor_replication(Arc::downgrade(self)).boxed());
        self.spawn_essential("link monitor", monitor_links(Arc::downgrade(self)).boxed());
        self.spawn_essential("freshness", keep_fresh(Arc::downgrade(self)).boxed());
        self.spawn_essential("state comparison", keep_comparing(Arc::downgrade(self)).boxed());
        self.spawn_essential("moves", run_moves(Arc::downgrade(self)).boxed());
        if self.is_root() {
            self.spawn_supervised("minimum version", reach_minimum_version(Arc::downgrade(self)).boxed());
            self.spawn_essential("directory", follow_directory(Arc::downgrade(self)).boxed());
            self.spawn_essential("recovery", run_recovery(Arc::downgrade(self)).boxed());
        } else {
            self.spawn_essential("copy of system", keep_copying(Arc::downgrade(self)).boxed());
            self.spawn_essential("shard addresses", follow_addresses(Arc::downgrade(self)).boxed());
        }
    }

    /// Stops the replica, and those that it owns.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            if self.is_root() {
                self.shards().stop_replicas().await;
            }
            self.is_stopping.store(true, Ordering::Release);
            self.group.stop().await;
        }
        .boxed()
    }
}

/// Opens the log and state databases, and returns a time at which the log was locked. Fails if there is a gap between
/// the end of the state and the start of the log.
fn open(process: &Process, replica: &ReplicaConfig) -> Result<(log::Log, Reading, state::Store), StartError> {
    let Process { ref config, ref clock, ref points, ref writing, faults, .. } = *process;
    let folder = |name: &str| {
        let path = replica.folder.join(name);
        let made = std::fs::create_dir_all(&path);
        made.map(|()| path.clone()).map_err(|source| StartError::Folder { path, source })
    };
    if superseded_by(&replica.folder).is_some() {
        return Err(StartError::Superseded(replica.folder.clone()));
    }
    let log_folder = folder("log")?;
    let state_folder = folder("state")?;
    let databases = config.databases.of(replica.group);
    let Databases { log_buffer_bytes, state_buffer_bytes, wal_bytes, opening_threads, .. } = databases;
    let options = log::Options {
        writing: writing.clone(),
        faults,
        write_buffer_bytes: log_buffer_bytes,
        pool: databases.pool.clone(),
        tail_bytes: databases.log_tail_bytes,
        queue_max: databases.log_queue_max,
        wal_bytes,
        opening_threads,
        points: points.clone(),
    };
    let log = log::Log::open(&log_folder, &options, log::Owner { group: replica.group.0, node: config.id.0 });
    let log = log.map_err(|error| {
        let log::OpenError::RocksDb { path, source } = &error else { return error.into() };
        inaccessible(path, source.to_string()).unwrap_or_else(|| error.into())
    })?;
    let locked = clock.read();
    let mut progress = |rows: u64| tracing::info!(rows, "loading the state");
    let options = state::Options {
        memory_budget_bytes: config.memory_budget_bytes,
        loading: databases.loading,
        write_buffer_bytes: state_buffer_bytes,
        pool: databases.pool,
        wal_bytes,
        opening_threads,
        points: points.clone(),
        faults,
        ..state::Options::new(replica.group)
    };
    let store = state::Store::open(&state_folder, &options, &mut progress).map_err(|error| {
        let state::OpenError::RocksDb { path, source } = &error else { return error.into() };
        inaccessible(path, source.to_string()).unwrap_or_else(|| error.into())
    })?;
    let applied = store.applied().map_or(0, |applied| applied.index);
    // A vote or an entry is on disk before anything is applied, also when the state begins with a snapshot.
    if applied > 0 && log.is_pristine() {
        return Err(StartError::LogLost { path: log_folder, applied });
    }
    if let Some(purged) = log.bounds().purged.map(|purged| purged.index).filter(|purged| *purged > applied) {
        return Err(StartError::StateLost { path: state_folder, applied, purged });
    }
    let peer = Peer { peer: config.peer.clone(), client: config.client.clone(), region: config.region.clone() };
    offline::register_address(&log, &store, config.id, peer)
        .map_err(|source| StartError::Folder { path: log_folder, source })?;
    Ok((log, locked, store))
}

/// Gives a recovered root its directory before it serves, because only routed calls wait for its shards.
fn list_recovered_root(process: &Process, store: &state::Store) -> std::io::Result<()> {
    let reader = store.reader();
    let recovery = reader.root_recovery().map_err(std::io::Error::other)?;
    if recovery.is_none_or(|recovery| recovery.first <= process.directory().revision) {
        return Ok(());
    }
    let Config { id, peer, client, region, .. } = process.config.clone();
    let mut members = offline::members(store)?;
    members.insert(id, Peer { peer, client, region });
    let rows = reader.present().map_err(std::io::Error::other)?;
    let listing = rows.listing().map_err(std::io::Error::other)?;
    // The next reading replaces it, and is saved.
    process.shards.set(Directory::new(process.identity.cluster(), <_>::default(), listing, members));
    Ok(())
}

/// Returns the error for a failure that is known not to be corruption, so that operators are not advised to give up intact
/// data.
pub(crate) fn inaccessible(path: &Path, cause: String) -> Option<StartError> {
    let (_, remedy) = INTACT_FAILURES.into_iter().find(|(message, _)| cause.contains(message))?;
    Some(StartError::Inaccessible { path: path.to_owned(), cause, remedy })
}

/// Periodically proves that the replica is fresh.
async fn keep_fresh(node: std::sync::Weak<Node>) {
    let mut probes = tokio::time::interval(PROBE_EVERY);
    probes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        probes.tick().await;
        let Some(node) = node.upgrade() else { return };
        if node.cluster().is_some() {
            // Ignore failures: reads report staleness themselves.
            let _ = node.prove_fresh(Instant::now() + PROBE_EVERY).await;
        }
    }
}
