//! Keeps the replicas of a process in line with the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use portcullis_consensus::{Peer, Transport};
use portcullis_machine::shard::Shard;
use portcullis_model::{ClusterId, GroupId, NodeId, Revision};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::state::ServeState;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{Directory, ShardIdentity, superseded_by};
use crate::admin::address::Occupant;
use crate::admin::rebuild::{Rebuild, RebuildError};
use crate::facets::Shards;
use crate::node::Node;
use crate::process::Process;
use crate::start::ReplicaConfig;

/// The folder in the data folder that has a folder for each hosted shard.
pub(super) const FOLDER: &str = "shards";
/// How long the calls of a replica that has left may keep its databases open.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_POLL: Duration = Duration::from_millis(50);

/// A process's knowledge of shards. Each new directory removes the deleted ones from its maps.
pub(crate) struct Host {
    pub(crate) root: OnceLock<Weak<Node>>,
    is_sharded: AtomicBool,
    directory: ArcSwap<Directory>,
    /// Held while the directory or the set of replicas changes.
    changing: tokio::sync::Mutex<()>,
    replicas_changed: watch::Sender<()>,
    transport: Arc<dyn Transport>,
    /// The head and the stored membership from which the directory was last read, on a member of the root.
    pub(super) read_at: Mutex<Option<(Revision, Option<Vec<u8>>)>>,
    /// For each shard, the node that last reported that it serves it, and when.
    pub(super) reached: Mutex<BTreeMap<GroupId, (NodeId, Instant)>>,
    /// For each shard, a position that is known to be visible there.
    pub(super) copied: Mutex<BTreeMap<GroupId, Revision>>,
    /// Whether this node's clock agreed with the root's confirmed time when it last asked.
    pub(super) agrees_with_root: AtomicBool,
    /// The registered address that is known not to belong to another process.
    verified: Mutex<Option<String>>,
    /// The shards whose regions exclude this node, once that has been logged.
    misplaced: Mutex<BTreeSet<GroupId>>,
    /// The shards that this node had left when it was told of its removal from the cluster.
    left: Mutex<BTreeSet<GroupId>>,
    /// The last replica of each shard that has stopped. A call in progress keeps its database locked.
    stopped: Mutex<BTreeMap<GroupId, Weak<Node>>>,
}

impl Host {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Self {
        Self {
            root: OnceLock::new(),
            is_sharded: AtomicBool::new(false),
            directory: ArcSwap::default(),
            changing: tokio::sync::Mutex::default(),
            replicas_changed: watch::Sender::new(()),
            transport,
            read_at: Mutex::default(),
            reached: Mutex::default(),
            copied: Mutex::default(),
            agrees_with_root: AtomicBool::new(false),
            verified: Mutex::default(),
            misplaced: Mutex::default(),
            left: Mutex::default(),
            stopped: Mutex::default(),
        }
    }

    /// Takes the saved directory, unless a recovery has made the folder part of another cluster since.
    pub(crate) fn load(&self, data_dir: &Path, cluster: Option<ClusterId>) -> std::io::Result<()> {
        self.set(Some(Directory::read(data_dir)?).filter(|saved| saved.cluster == cluster).unwrap_or_default());
        Ok(())
    }

    fn left(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        lock(&self.left)
    }

    fn stopped(&self) -> MutexGuard<'_, BTreeMap<GroupId, Weak<Node>>> {
        lock(&self.stopped)
    }

    pub(crate) fn set(&self, directory: Directory) {
        // Calls for a tenant that has moved need routing to tell where its history begins.
        let is_sharded =
            directory.is_sharded() || directory.last_move > Revision::default() || directory.recovery.is_some();
        let may_exist = |id: &GroupId| !directory.shards.get(id).is_some_and(Shard::is_deleted);
        lock(&self.reached).retain(|id, _| may_exist(id));
        lock(&self.copied).retain(|id, _| may_exist(id));
        lock(&self.misplaced).retain(may_exist);
        self.stopped().retain(|_, replica| replica.strong_count() > 0);
        self.directory.store(Arc::new(directory));
        self.is_sharded.store(is_sharded, Ordering::Release);
    }
}

impl Process {
    /// Returns whether a call may belong to another replica than this process's replica of the root.
    pub fn is_sharded(&self) -> bool {
        self.shards.is_sharded.load(Ordering::Acquire)
    }

    pub fn directory(&self) -> Arc<Directory> {
        self.shards.directory.load_full()
    }

    pub fn hosts_root(&self) -> bool {
        !self.is_sharded() || self.shards.directory.load().root.contains(&self.config.id)
    }

    /// Returns this process's replica of a shard, if it is a member of it.
    pub fn replica(&self, group: GroupId) -> Option<Arc<Node>> {
        let root = self.root()?;
        if group == ROOT_GROUP { self.hosts_root().then_some(root) } else { root.hosted.load().get(&group).cloned() }
    }

    /// Like [`Self::replica`], unless it is a new member that has yet to receive its state. Its calls are forwarded until then.
    pub fn answering_replica(&self, group: GroupId) -> Option<Arc<Node>> {
        self.replica(group).filter(|replica| replica.has_shard_state())
    }

    /// Returns the replicas of all shards that it is a member of, beginning with the root.
    pub fn replicas(&self) -> Vec<Arc<Node>> {
        let others = self.root().map(|root| root.hosted.load().values().cloned().collect::<Vec<_>>());
        self.replica(ROOT_GROUP).into_iter().chain(others.unwrap_or_default()).collect()
    }

    /// Returns a channel that changes when a replica has started or left.
    pub fn replicas_changed(&self) -> watch::Receiver<()> {
        self.shards.replicas_changed.subscribe()
    }

    /// Returns the folder of a replica.
    pub fn folder_of(&self, group: GroupId) -> PathBuf {
        folder(&self.config.data_dir, group)
    }

    pub(crate) fn root(&self) -> Option<Arc<Node>> {
        self.shards.root.get()?.upgrade()
    }
}

pub(crate) fn folder(data_dir: &Path, group: GroupId) -> PathBuf {
    if group == ROOT_GROUP { data_dir.to_owned() } else { data_dir.join(FOLDER).join(group.to_string()) }
}

/// Returns the shards other than the root that have a folder.
fn stored_shards(data_dir: &Path) -> std::io::Result<BTreeSet<GroupId>> {
    let entries = match std::fs::read_dir(data_dir.join(FOLDER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let mut shards = BTreeSet::new();
    for entry in entries {
        shards.extend(entry?.file_name().to_str().and_then(|name| name.parse().ok()).map(GroupId));
    }
    Ok(shards)
}

impl Node {
    pub fn is_root(&self) -> bool {
        self.group_id == ROOT_GROUP
    }

    /// Returns whether this is the empty replica of the root on a node that is no member of it.
    pub fn is_outside(&self) -> bool {
        self.is_root() && !self.process.hosts_root()
    }

    pub(super) fn has_shard_state(&self) -> bool {
        self.is_root() || self.reader.serve_state() == ServeState::Ready || self.shards().progress().is_some()
    }

    pub fn shard_name(&self) -> String {
        self.process.directory().name_of(self.group_id).to_owned()
    }
}

impl Shards<'_> {
    /// Takes a directory unless it is older than the known one.
    pub(super) async fn adopt(self, directory: Directory) -> std::io::Result<()> {
        let process = &self.node.process;
        let _changing = process.shards.changing.lock().await;
        let known = process.directory();
        if directory.revision < known.revision {
            return Ok(());
        }
        // Routing follows the highest revision, so the revision must advance even if the content is the same. For example, if a
        // tenant was deleted and placed again, the directory of a node that saw only the deletion would otherwise win.
        if known.revision > Revision::default() && directory.has_content_of(&known) {
            process.shards.set(directory);
            return Ok(());
        }
        let data_dir = process.config.data_dir.clone();
        let (directory, written) = process
            .pool
            .block(move || {
                let written = directory.write(&data_dir);
                (directory, written)
            })
            .await?;
        // A full disk must not keep a node from following the directory. Its file is then older, as after any downtime.
        if let Err(error) = written {
            tracing::warn!(%error, "cannot save the directory of shards");
        }
        process.shards.set(directory);
        Ok(())
    }

    /// Starts the replicas that the directory assigns to this node, and deletes those that it has taken away.
    ///
    /// It is a task of the root's runtime. A replica must not be left half started by a caller that gives up, and must not run on
    /// the runtime of a client's call, where a flood of checks would delay its leases.
    pub(super) fn reconcile(self) -> JoinHandle<()> {
        let node = self.node.shared();
        self.node.runtime.spawn(async move {
            let process = &node.process;
            let Some(root) = process.root() else { return };
            let _changing = process.shards.changing.lock().await;
            let directory = process.directory();
            let me = root.id();
            let recovered = ShardIdentity::find(&process.config.data_dir);
            // The directory lists every shard that was ever deleted. If the folders cannot be listed, each one is tried.
            let stored = stored_shards(&process.config.data_dir).ok();
            for shard in directory.left_by(me) {
                if stored.as_ref().is_some_and(|stored| !stored.contains(&shard.id))
                    && !root.hosted.load().contains_key(&shard.id)
                {
                    continue;
                }
                // What an operator has just recovered may be the only copy.
                let is_recovered = recovered.iter().any(|it| it.id == shard.id);
                if !is_recovered && ShardIdentity::may_be_in(&process.folder_of(shard.id)) {
                    tracing::warn!(
                        shard = %shard.name,
                        "keeping the folder of a shard whose mark of recovery cannot be read"
                    );
                } else if !is_recovered {
                    leave(&root, shard).await;
                } else if shard.is_deleted() {
                    stop(&root, shard.id).await;
                }
            }
            if directory.retired.contains(&me) && !directory.nodes.contains_key(&me) && root.is_outside() {
                return root.fail_permanently(format!("node id {me} is retired: move the node's data folder aside"));
            }
            let hosted: Vec<Weak<Node>> = root.hosted.load().values().map(Arc::downgrade).collect();
            for replica in hosted.iter().filter_map(Weak::upgrade) {
                replica.learn_incarnation(directory.incarnation(replica.group_id));
                if replica.is_superseded() {
                    let shard = replica.group_id;
                    drop(replica);
                    stop(&root, shard).await;
                }
            }
            let is_running = |shard: GroupId| root.hosted.load().contains_key(&shard);
            for shard in recovered {
                let is_over = directory.shards.get(&shard.id).is_some_and(Shard::is_deleted)
                    || superseded_by(&process.folder_of(shard.id)).is_some();
                if !is_running(shard.id)
                    && !is_over
                    && let Some(replica) = start(&root, shard.id, &shard.name).await
                {
                    tokio::spawn(shard.reclaim(replica));
                }
            }
            for shard in directory.shards.values() {
                if shard.members.contains_key(&me)
                    && !is_running(shard.id)
                    && is_in_regions(process, shard)
                    && owns_its_id(&root, &directory).await
                {
                    match superseded_by(&process.folder_of(shard.id)) {
                        Some(later) if later > shard.incarnation => {}
                        // It was added to the incarnation that superseded it.
                        Some(_) => {
                            leave(&root, shard).await;
                            if !process.folder_of(shard.id).exists() {
                                start(&root, shard.id, &shard.name).await;
                            }
                        }
                        None => drop(start(&root, shard.id, &shard.name).await),
                    }
                }
            }
        })
    }

    /// Notes shards whose data a removed node deletes on its way out.
    pub fn delete_when_stopped(self, left: Vec<GroupId>) {
        self.node.process.shards.left().extend(left.into_iter().filter(|shard| *shard != ROOT_GROUP));
    }

    /// Stops the replicas of the shards other than the root.
    pub(crate) async fn stop_replicas(self) {
        let _changing = self.node.process.shards.changing.lock().await;
        self.node.is_stopping.store(true, Ordering::Release);
        let replicas = self.node.hosted.swap(Arc::default());
        futures::future::join_all(replicas.values().map(|replica| replica.stop())).await;
        let left = std::mem::take(&mut *self.node.process.shards.left());
        for shard in left {
            delete(self.node, shard).await;
        }
    }
}

/// Returns `false` if this process was started in another region than the shard allows, whichever region it is registered in.
fn is_in_regions(process: &Process, shard: &Shard) -> bool {
    let Some(region) = process.config.region.as_ref().filter(|region| !shard.allows(Some(region))) else { return true };
    if lock(&process.shards.misplaced).insert(shard.id) {
        tracing::warn!(
            shard = shard.name,
            %region,
            "this node is outside the regions of a shard, and does not host it: correct `--region`, or run `shard remove-node`"
        );
    }
    false
}

/// Returns whether this process may act under its id. One on a copy of the data folder could end the original's lease. A member
/// of the root is kept silent until the other members have found the same.
async fn owns_its_id(root: &Node, directory: &Directory) -> bool {
    let verified = || lock(&root.process.shards.verified);
    let id = root.id();
    let Some(Peer { peer: registered, .. }) = directory.nodes.get(&id) else { return false };
    if directory.root.contains(&id) || verified().as_ref() == Some(registered) {
        return true;
    }
    let own = &root.process.config.peer;
    match root.admin().probe_own_address(registered).await {
        Occupant::OtherProcess => {
            root.fail_permanently(format!(
                "node {id} is already running at its registered address `{registered}`, so this is a copy of its data \
                 folder: to add a node, join an empty folder under a new id"
            ));
            false
        }
        Occupant::Nobody if registered != own => {
            tracing::warn!(
                registered,
                own,
                "this node has moved, and hosts no shard until `cluster update-node` is run"
            );
            false
        }
        Occupant::ThisProcess | Occupant::Nobody => {
            *verified() = Some(registered.clone());
            true
        }
    }
}

async fn start(root: &Arc<Node>, shard: GroupId, name: &str) -> Option<Weak<Node>> {
    let process = &root.process;
    let name = name.to_owned();
    let folder = process.folder_of(shard);
    let is_open = process.shards.stopped().get(&shard).is_some_and(|earlier| earlier.strong_count() > 0);
    if is_open || root.is_stopping.load(Ordering::Acquire) {
        return None;
    }
    let Some(transport) = process.shards.transport.for_group(shard) else {
        root.fail_permanently(format!("cannot host shard `{name}`: the transport serves only the root"));
        return None;
    };
    match Rebuild::recover(&folder) {
        Ok(()) => {}
        Err(RebuildError::InUse(_)) => return None,
        Err(error) => {
            root.fail_permanently(format!("cannot start shard `{name}`: {error}"));
            return None;
        }
    }
    let config = ReplicaConfig { group: shard, folder, transport };
    let replica = match Node::start_in(Arc::clone(process), config).await {
        Ok(replica) => replica,
        Err(error) => {
            let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
            let causes: Vec<String> = causes.map(ToString::to_string).collect();
            root.fail_permanently(format!("cannot start shard `{name}`: {}", causes.join(": ")));
            return None;
        }
    };
    replica.learn_incarnation(process.directory().incarnation(shard));
    if replica.is_superseded() {
        replica.stop().await;
        process.shards.stopped().insert(shard, Arc::downgrade(&replica));
        return None;
    }
    tracing::info!(shard = name, "hosting a shard");
    let mut hosted = BTreeMap::clone(&root.hosted.load());
    hosted.insert(shard, Arc::clone(&replica));
    root.hosted.store(Arc::new(hosted));
    process.shards.replicas_changed.send_replace(());
    let root = Arc::downgrade(root);
    let started = Arc::downgrade(&replica);
    tokio::spawn(async move {
        let why = replica.failed().await;
        if let Some(root) = root.upgrade()
            && !replica.is_stopping.load(Ordering::Acquire)
        {
            root.fail_permanently(format!("shard `{name}` has failed: {why}"));
        }
    });
    Some(started)
}

async fn stop(root: &Node, shard: GroupId) {
    let mut hosted = BTreeMap::clone(&root.hosted.load());
    if let Some(replica) = hosted.remove(&shard) {
        root.hosted.store(Arc::new(hosted));
        root.process.shards.replicas_changed.send_replace(());
        replica.stop().await;
        let open = Arc::downgrade(&replica);
        root.process.shards.stopped().insert(shard, Weak::clone(&open));
        drop(replica);
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while open.strong_count() > 0 && Instant::now() < deadline {
            tokio::time::sleep(CLOSE_POLL).await;
        }
    }
}

/// Stops a replica and deletes its data, which must not stay on a node outside its shard.
async fn leave(root: &Node, shard: &Shard) {
    stop(root, shard.id).await;
    delete(root, shard.id).await;
}

async fn delete(root: &Node, shard: GroupId) {
    let folder = root.process.folder_of(shard);
    if !folder.exists() {
        return;
    }
    let shard = root.process.directory().name_of(shard).to_owned();
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    let mut removed = tokio::fs::remove_dir_all(&folder).await;
    // A database that is still open may add a file meanwhile, and a node that is removed from the cluster gets no later attempt.
    while removed.as_ref().is_err_and(|error| error.kind() == ErrorKind::DirectoryNotEmpty) && Instant::now() < deadline
    {
        tokio::time::sleep(CLOSE_POLL).await;
        removed = tokio::fs::remove_dir_all(&folder).await;
    }
    match removed {
        Ok(()) => tracing::info!(shard, "deleted the data of a shard that this node has left"),
        Err(error) => tracing::warn!(%error, shard, "cannot delete the data of a shard yet"),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding it")
}
