//! A cluster of real node processes, and the operations on it.

pub mod binary;
pub mod cgroups;
pub mod clocks;
mod disaster;
pub mod disks;
pub mod duplicate;
pub mod facility;
pub mod identities;
pub mod leftovers;
pub mod machine;
pub mod mark;
pub mod membership;
mod namespaces;
pub mod network;
mod node;
mod reported;
pub mod rig;
pub mod shard;
mod shell;
pub mod shim;
pub mod switch;
pub mod tripwires;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::join_all;
use nix::sys::signal::Signal;
use portcullis_client::{Client, Kind, Options, v1};
use portcullis_tests::wait;

use identities::{AuthMode, Identities};
use network::Network;
use node::Node;
use rig::Rig;

use crate::history::{Alarm, StateHash};

/// The timeout for anything that the cluster should do on its own.
pub const PATIENCE: Duration = Duration::from_mins(1);
/// The pause between two attempts of an operation.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The timeout for one poll of a node.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The offset, in seconds, used to verify that a node's clock can be shifted.
const CLOCK_PROOF_S: f64 = 5.0;
/// The timeout for that offset to appear. A node refreshes its reported time once per second.
const CLOCK_PATIENCE: Duration = Duration::from_secs(20);

/// A cluster. Its processes are killed when it is dropped.
pub struct Cluster {
    nodes: Vec<Node>,
    alarms: Vec<Alarm>,
    /// The fault-injection facilities.
    pub rig: Rig,
    identities: Identities,
    network: Network,
    binary: PathBuf,
    folder: PathBuf,
}

impl Cluster {
    /// Starts nodes 1 to `count` with their data and logs in `folder`, and forms a cluster in which all but the
    /// rig's learners are voters.
    pub async fn start(
        network: Network,
        rig: Rig,
        callers: AuthMode,
        count: u64,
        binary: &Path,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        // From here on, dropping the cluster cleans up after a failure.
        let (binary, folder, identities) = (binary.to_path_buf(), folder.to_path_buf(), Identities::new(callers));
        let mut cluster = Self { nodes: Vec::new(), alarms: Vec::new(), rig, identities, network, binary, folder };
        for id in 1..=count {
            cluster.place(id)?;
        }
        cluster.restart(1)?;
        cluster.trust_first().await?;
        cluster.until_answers(1).await?;
        cluster.prove_clock(1).await?;
        cluster.initialise().await?;
        for id in 2..=count {
            cluster.invite(id).await?;
            cluster.restart(id)?;
        }
        for id in 2..=count {
            cluster.until_joined(id).await?;
            cluster.prove_clock(id).await?;
            if !cluster.rig.has_shard && id + cluster.rig.learners <= count {
                membership::promote(&cluster.client(1, LOOK_TIMEOUT)?, id).await?;
            }
        }
        if cluster.rig.has_shard {
            cluster.create_shard().await?;
        }
        for id in 1..=count {
            cluster.until_ready(id).await?;
        }
        Ok(cluster)
    }

    /// Prepares everything that a node needs before it starts.
    fn place(&mut self, id: u64) -> anyhow::Result<()> {
        let data_dir = self.rig.prepare(id, &self.folder)?;
        self.nodes.push(Node::new(id, self.network.host(id), &self.binary, data_dir, &self.folder));
        Ok(())
    }

    /// Returns the node IDs.
    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=self.nodes.len() as u64
    }

    /// Returns a client for a single node, with its own connections.
    pub fn client(&self, id: u64, timeout: Duration) -> anyhow::Result<Client> {
        let options = Options { timeout, ..self.identities.options([self.node(id).client_address()]) };
        Ok(Client::new(options)?.with_removal_timeout(timeout))
    }

    /// Returns a client for all nodes that are not known to be retired.
    pub fn client_of_all(&self, timeout: Duration) -> anyhow::Result<Client> {
        let members = self.nodes.iter().filter(|node| node.retired.get().is_none());
        Ok(Client::new(Options { timeout, ..self.identities.options(members.map(Node::client_address)) })?)
    }

    /// Returns the address of a node's HTTP listener.
    pub fn http_address(&self, id: u64) -> String {
        self.node(id).http_address()
    }

    /// Returns a node's data directory.
    pub fn data_dir(&self, id: u64) -> &Path {
        &self.node(id).data_dir
    }

    /// Returns the network that connects the nodes.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns whether a node's process was started and not killed, and the node is not retired.
    pub fn runs(&self, id: u64) -> bool {
        self.node(id).runs() && !self.is_retired(id)
    }

    /// Returns whether a node has left the cluster permanently.
    pub fn is_retired(&self, id: u64) -> bool {
        self.node(id).retired.get().is_some()
    }

    /// Kills a node, simulating a crash.
    pub fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        self.rig.let_go(id)?;
        self.node_mut(id).kill()
    }

    /// Requests a graceful shutdown of a node without waiting for it.
    pub fn terminate(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).terminate()
    }

    /// Returns whether a node was asked to shut down and has not been seen to exit.
    pub fn is_stopping(&self, id: u64) -> bool {
        self.node(id).is_stopping()
    }

    /// Kills a node that did not shut down within the timeout, and records an alarm.
    pub fn give_up_stopping(&mut self, id: u64, patience: Duration) -> anyhow::Result<()> {
        self.alarms.push(Alarm { node: id, what: format!("it did not shut down within {patience:?}") });
        self.kill(id)
    }

    /// Starts a stopped node without waiting for it.
    pub fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        let join = (id > 1).then(|| self.introducers(id));
        let command = self.network.command(id);
        let (variables, mut arguments) = (self.rig.environment(id)?, self.rig.arguments(id));
        arguments.extend(self.identity_arguments(id));
        let binary = self.binary.clone();
        let pid = self.node_mut(id).start(binary, command, join, variables, arguments)?;
        self.rig.adopt(id, pid)
    }

    /// Freezes a node.
    pub fn freeze(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).signal(Signal::SIGSTOP)
    }

    /// Resumes a frozen node.
    pub fn thaw(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).signal(Signal::SIGCONT)
    }

    /// Blocks exactly these directed links, given as (sender, receiver).
    pub fn cut(&mut self, cuts: &BTreeSet<(u64, u64)>) -> anyhow::Result<()> {
        self.network.cut(cuts)
    }

    /// Sets the packet loss percentage on exactly these directed links, given as (sender, receiver).
    pub fn lose(&mut self, losses: &BTreeMap<(u64, u64), u8>) -> anyhow::Result<()> {
        self.network.lose(losses)
    }

    /// Returns a future that completes when a node serves a linearizable read. It has no timeout.
    pub fn readiness(&self, id: u64) -> anyhow::Result<impl Future<Output = ()> + Send + use<>> {
        let client = self.client(id, LOOK_TIMEOUT)?;
        Ok(async move {
            while client.list_tenants(v1::ListTenantsRequest::default()).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Waits until every running node serves a linearizable read. A node that times out raises an alarm.
    pub async fn until_all_ready(&mut self) -> anyhow::Result<()> {
        self.notice_ended()?;
        for id in self.ids().filter(|id| self.runs(*id)).collect::<Vec<_>>() {
            if let Err(error) = self.until_ready(id).await {
                self.alarms.push(Alarm { node: id, what: format!("after all faults were healed: {error:#}") });
            }
        }
        Ok(())
    }

    /// Returns the state hash of every running node at a common revision, omitting nodes that do not respond in time.
    pub async fn state_hashes(&self) -> anyhow::Result<Vec<StateHash>> {
        let mut clients = Vec::new();
        for id in self.ids().filter(|id| self.runs(*id)) {
            clients.push((id, self.group_client(id, LOOK_TIMEOUT)?));
        }
        let last = clients.iter().map(|(_, client)| client.state_hash(v1::StateHashRequest { revision: 0 }));
        let reported = join_all(last).await.into_iter().filter_map(Result::ok);
        let revision = reported.map(|last| last.revision).max().unwrap_or_default();
        let reported = clients.iter().map(async |(id, client)| {
            let reached = wait::until("a node to reach a revision", PATIENCE, async || {
                Ok(client.state_hash(v1::StateHashRequest { revision }).await.ok())
            });
            let last = reached.await.ok()?;
            Some(StateHash { node: *id, revision: last.revision, hash: last.hash })
        });
        Ok(join_all(reported).await.into_iter().flatten().collect())
    }

    /// Returns the versions that the nodes report.
    pub async fn version(&self) -> anyhow::Result<String> {
        let status = self.client(1, LOOK_TIMEOUT)?.status(v1::StatusRequest {}).await?;
        let versions: BTreeSet<String> = status.nodes.into_iter().map(|node| node.version).collect();
        Ok(versions.into_iter().collect::<Vec<_>>().join(", "))
    }

    /// Records an alarm for each node that exited unexpectedly.
    pub fn notice_ended(&mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            if let Some(status) = node.ended()? {
                self.alarms.push(Alarm { node: node.id, what: format!("it exited unexpectedly with {status}") });
            }
        }
        Ok(())
    }

    /// Returns all alarms, including unexpected exits and logged errors.
    pub fn alarms(&mut self) -> anyhow::Result<Vec<Alarm>> {
        self.notice_ended()?;
        let mut alarms = self.alarms.clone();
        for node in &self.nodes {
            alarms.extend(node.errors()?.into_iter().map(|what| Alarm { node: node.id, what }));
        }
        Ok(alarms)
    }

    /// Kills all processes and returns their data directories or disk images.
    pub fn stop(mut self) -> anyhow::Result<Vec<PathBuf>> {
        self.ids().collect::<Vec<_>>().into_iter().try_for_each(|id| self.kill(id))?;
        let folders = || self.nodes.iter().map(|node| node.data_dir.clone()).collect();
        Ok(self.rig.images().unwrap_or_else(folders))
    }

    /// Syncs a node's file system.
    pub fn sync(&self, id: u64) -> anyhow::Result<()> {
        let folder = self.node(id).data_dir.display().to_string();
        shell::run_words(&["sync", "-f", &folder]).map(drop)
    }

    /// Starts expecting errors from a node, because it is about to suffer a fault that it must report. It may log
    /// errors and exit, but must still not panic or die from a signal.
    pub fn excuse(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).excuse()
    }

    /// Stops expecting errors from a node.
    pub fn stop_expecting_errors(&mut self, id: u64) -> anyhow::Result<()> {
        self.notice_ended()?;
        self.node_mut(id).stop_expecting_errors()
    }

    /// Returns the errors that a node has logged while they were expected, including its exit.
    pub fn excused(&self, id: u64) -> anyhow::Result<Vec<String>> {
        self.node(id).excused_errors()
    }

    /// Returns the addresses of the other cluster members.
    fn addresses_but(&self, id: u64) -> Vec<String> {
        let others = self.nodes.iter().filter(|node| node.id != id && node.retired.get().is_none());
        others.map(Node::client_address).collect()
    }

    async fn until_joined(&mut self, id: u64) -> anyhow::Result<()> {
        let client = self.client(id, LOOK_TIMEOUT)?;
        let node = self.node_mut(id);
        wait::until_true(&format!("node {id} to join"), PATIENCE, async || {
            node.ensure_runs()?;
            let status = client.status(v1::StatusRequest {}).await;
            Ok(status.is_ok_and(|status| !status.cluster_id.is_empty()))
        })
        .await
    }

    /// Verifies that a node's clock can be shifted, by a few seconds, while it is neither leader nor voter.
    async fn prove_clock(&mut self, id: u64) -> anyhow::Result<()> {
        if !self.rig.moves_clocks() {
            return Ok(());
        }
        let (address, client) = (self.node(id).http_address(), self.client(id, LOOK_TIMEOUT)?);
        let callers = self.identities.callers;
        let off = async || match callers {
            AuthMode::Believed => reported::off_s(&address).await,
            AuthMode::Proven => reported::off_s_by_call(&client).await,
        };
        let shows = async |off_s: std::ops::RangeInclusive<i64>| {
            let what = format!("node {id} to report a clock that is {off_s:?} s off");
            let look = async || Ok(off().await.is_some_and(|reported| off_s.contains(&reported)));
            wait::until_true(&what, CLOCK_PATIENCE, look).await
        };
        shows(-1..=1).await?;
        self.rig.clocks()?.jump(id, CLOCK_PROOF_S)?;
        shows(3..=7).await?;
        if self.rig.clocks()?.jumps_back(id)? { shows(-1..=1).await } else { Ok(()) }
    }

    async fn until_answers(&mut self, id: u64) -> anyhow::Result<()> {
        let client = self.client(id, LOOK_TIMEOUT)?;
        let node = self.node_mut(id);
        wait::until_true(&format!("node {id} to respond"), PATIENCE, async || {
            node.ensure_runs()?;
            match client.status(v1::StatusRequest {}).await {
                Ok(_) => Ok(true),
                Err(error) if error.kind() == Kind::Unavailable => Ok(false),
                // The node is up and requires authentication.
                Err(error) if error.reason() == "UNAUTHENTICATED" => Ok(true),
                Err(error) => Err(error.into()),
            }
        })
        .await
    }

    async fn until_ready(&mut self, id: u64) -> anyhow::Result<()> {
        let client = self.tenant_client(id, LOOK_TIMEOUT)?;
        let node = self.node_mut(id);
        wait::until_true(&format!("node {id} to serve reads"), PATIENCE, async || {
            node.ensure_runs()?;
            let tenants = client.list_tenants(v1::ListTenantsRequest::default()).await;
            Ok(tenants.is_ok() && client.list_roles(v1::ListRolesRequest::default()).await.is_ok())
        })
        .await
    }

    fn node(&self, id: u64) -> &Node {
        &self.nodes[index(id)]
    }

    fn node_mut(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[index(id)]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.ids() {
            if let Err(error) = self.kill(id) {
                eprintln!("node {id} cannot be killed: {error:#}");
            }
        }
    }
}

/// IDs start at 1.
fn index(id: u64) -> usize {
    usize::try_from(id).expect("INVARIANT: there are few nodes") - 1
}

/// Creates an empty directory for a run. Fails, changing nothing, if it exists and is not empty.
pub fn make_folder(folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    if std::fs::read_dir(folder)?.next().is_some() {
        bail!("`{}` is not empty: choose another directory", folder.display());
    }
    Ok(())
}
