//! A cluster of child processes on this machine, for `dev` and `demo`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use portcullis_client::{Client, Kind, Options, v1};
use portcullis_settings::memory;
use portcullis_settings::secret::Secret;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::network::{Network, RELAY_HOST};
use super::node::{NodeInfo, index};
use super::regions::Region;
use super::secured::{ADMIN, Secured};
use super::{control, ports};

/// How long to wait for the cluster to reach a state.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Records the region of each node in the folder of a cluster with simulated links.
const REGIONS_FILE: &str = "regions";
/// Records how many nodes host the root shard, in the folder of a cluster that was started with `--root-nodes`.
const ROOT_NODES_FILE: &str = "root-nodes";

/// The configuration of a local cluster.
pub(crate) struct Plan {
    pub nodes: u16,
    /// How many nodes, from the first, host the root shard. `None` means all.
    pub root_nodes: Option<u16>,
    /// The regions in which the nodes are placed, in turn. If empty, the nodes connect to each other directly.
    pub regions: Vec<Region>,
    pub link_mbit: Option<u32>,
    /// The first port, or 0 for free ports.
    pub base_port: u16,
    /// The address of the client and HTTP listeners. Peers always use loopback.
    pub bind: IpAddr,
    /// Whether nodes and callers authenticate, over TLS.
    pub secure: bool,
    pub authzed_key: Option<Secret>,
    /// Whether the nodes read settings from this process's environment.
    pub inherit_settings: bool,
}

/// The cluster. Dropping it kills the nodes; [`Cluster::stop`] shuts them down cleanly.
pub(crate) struct Cluster {
    plan: Plan,
    folder: PathBuf,
    /// INVARIANT: node `id` is at index `id - 1`.
    nodes: Vec<Node>,
    secured: Option<Secured>,
    network: Option<Arc<Network>>,
    /// The relays and control sockets of the network, which stop when this is dropped.
    tasks: JoinSet<()>,
}

struct Node {
    info: NodeInfo,
    /// The arguments of `serve` except the data folder, each as `--NAME` or `--NAME=VALUE`.
    flags: Vec<String>,
    /// `None` once the process is known to have ended.
    process: Option<Child>,
}

impl Cluster {
    /// Prepares a cluster that keeps its data in `folder`, without starting it.
    pub(crate) fn new(plan: Plan, folder: &Path) -> Self {
        let secured = plan.secure.then(|| Secured::new(folder));
        let placement = plan.regions.iter().copied().cycle().take(plan.nodes.into());
        let network = (!plan.regions.is_empty()).then(|| Network::new(placement.collect(), plan.link_mbit));
        Self { plan, folder: folder.to_owned(), nodes: Vec::new(), secured, network, tasks: JoinSet::new() }
    }

    /// Starts the nodes, forms the cluster unless the folder already holds one, and waits until every node serves reads.
    pub(crate) async fn start(&mut self) -> anyhow::Result<()> {
        if let Some(warning) = memory::own_share(self.plan.nodes)?.and_then(|share| share.warning) {
            eprintln!("warning: {warning}");
        }
        self.check_root_nodes()?;
        self.record_regions()?;
        self.record_root_nodes()?;
        // With TLS, the other nodes need join tokens, so the cluster must exist before they start.
        let initialize_first = self.secured.as_ref().is_some_and(|secured| !secured.has_authority());
        for (id, ports) in (1..).zip(ports::for_folder(&self.folder, self.plan.base_port, self.plan.nodes)?) {
            self.add(id, ports).await?;
            if initialize_first && id == 1 {
                self.initialize().await?;
            }
        }
        if !initialize_first {
            self.initialize().await?;
        }
        let first = self.client(1, CALL_TIMEOUT)?;
        for id in 2..=self.plan.root_nodes.unwrap_or(self.plan.nodes).into() {
            self.wait(&format!("node {id} to vote"), async || promote(&first, id).await.then_some(())).await?;
        }
        for id in 1..=self.plan.nodes.into() {
            self.wait_for_reads(id).await?;
        }
        Ok(())
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.iter().filter(|node| node.process.is_some()).map(|node| &node.info)
    }

    /// Returns the client addresses of the running nodes.
    pub(crate) fn endpoints(&self) -> Vec<&str> {
        self.running().map(|node| node.client.as_str()).collect()
    }

    /// Returns a separate client for each running node, by node id.
    pub(crate) fn clients(&self, timeout: Duration) -> anyhow::Result<BTreeMap<u64, Client>> {
        self.running().map(|node| Ok((node.id, self.client(node.id, timeout)?))).collect()
    }

    /// Returns the simulated network, if the plan has regions.
    pub(crate) fn network(&self) -> Option<&Network> {
        self.network.as_deref()
    }

    /// Returns the names of the settings that any node was given as a flag.
    pub(super) fn settings(&self) -> BTreeSet<String> {
        let flags = self.nodes.iter().flat_map(|node| &node.flags).filter_map(|flag| flag.strip_prefix("--"));
        flags.filter_map(|flag| flag.split('=').next()).chain(["data-dir"]).map(str::to_owned).collect()
    }

    pub(super) fn secured(&self) -> Option<&Secured> {
        self.secured.as_ref()
    }

    /// Waits until all running nodes agree on a running leader, and returns its id.
    pub(crate) async fn leader(&mut self) -> anyhow::Result<u64> {
        let clients = self.clients(CALL_TIMEOUT)?;
        self.wait("the nodes to agree on a leader", async || {
            let mut leaders = Vec::new();
            for client in clients.values() {
                leaders.push(client.status(v1::StatusRequest {}).await.ok()?.leader);
            }
            leaders.dedup();
            leaders.pop().filter(|leader| leaders.is_empty() && clients.contains_key(leader))
        })
        .await
    }

    /// Waits until every node holds a read lease.
    pub(crate) async fn wait_for_leases(&mut self) -> anyhow::Result<()> {
        let first = self.client(1, CALL_TIMEOUT)?;
        self.wait("every node to hold a lease", async || {
            let status = first.status(v1::StatusRequest {}).await.ok()?;
            status.nodes.iter().all(|node| node.lease.as_ref().is_some_and(|lease| lease.held)).then_some(())
        })
        .await
    }

    /// Kills a node with SIGKILL.
    pub(crate) async fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        let mut process = self.nodes[index(id)].process.take().with_context(|| format!("node {id} is not running"))?;
        process.kill().await.with_context(|| format!("cannot kill node {id}"))
    }

    /// Starts a node that was killed, and waits until it serves reads.
    pub(crate) async fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        self.nodes[index(id)].spawn(&self.plan, self.network.as_deref())?;
        self.wait_for_reads(id).await
    }

    /// Reports each node that exits. Returns only on an error.
    pub(super) async fn report_exits(&mut self) -> anyhow::Result<()> {
        let mut child_ended = signal(SignalKind::child())?;
        loop {
            for node in &mut self.nodes {
                if let Some(status) = node.exit_status()? {
                    // A node that was killed had no time to log a reason.
                    let reason =
                        status.signal().map_or_else(|| format!(": {}", node.last_log_line()), |_| String::new());
                    eprintln!("node {} ended with {status}, and is not started again{reason}", node.info.id);
                }
            }
            child_ended.recv().await;
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        for pid in self.nodes.iter().filter_map(|node| i32::try_from(node.process.as_ref()?.id()?).ok()) {
            // A node that has just exited needs no signal.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Asks all nodes to stop, and kills those that do not.
    pub(crate) async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        for node in &mut self.nodes {
            let Some(mut process) = node.process.take() else { continue };
            if tokio::time::timeout(STOP_TIMEOUT, process.wait()).await.is_err() {
                eprintln!("node {} did not stop within {STOP_TIMEOUT:?} and is killed", node.info.id);
                if let Err(error) = process.kill().await {
                    eprintln!("cannot kill node {}: {error}", node.info.id);
                }
            }
        }
    }

    /// The membership stores each node's region and advertised address, so an existing cluster must keep its placement.
    fn record_regions(&self) -> anyhow::Result<()> {
        let file = self.folder.join(REGIONS_FILE);
        let regions: Vec<String> =
            self.network().into_iter().flat_map(Network::regions).map(Region::to_string).collect();
        let requested = regions.join(",");
        let recorded = std::fs::read_to_string(&file).unwrap_or_default();
        let only_adds_nodes = !recorded.is_empty() && requested.starts_with(&recorded);
        if requested == recorded {
            return Ok(());
        }
        if self.folder.join("node-1/log").exists() && !only_adds_nodes {
            let how =
                if recorded.is_empty() { "without --regions".to_owned() } else { format!("with --regions {recorded}") };
            bail!(
                "the cluster in `{}` was created {how}: start it the same way, or give another --data-dir",
                self.folder.display()
            );
        }
        std::fs::create_dir_all(&self.folder)
            .and_then(|()| std::fs::write(&file, requested))
            .with_context(|| format!("cannot write `{}`", file.display()))
    }

    /// A node cannot enter or leave the root shard by a restart, so an existing cluster must keep its root nodes.
    fn check_root_nodes(&self) -> anyhow::Result<()> {
        let existing =
            (1..=crate::NODES_MAX).take_while(|id| self.folder.join(format!("node-{id}/log")).exists()).count();
        let recorded = std::fs::read_to_string(self.folder.join(ROOT_NODES_FILE)).ok();
        let recorded = recorded.and_then(|text| text.trim().parse::<u16>().ok());
        let how = match (recorded, self.plan.root_nodes) {
            _ if existing == 0 => return Ok(()),
            (Some(recorded), requested) if requested != Some(recorded) => format!("with --root-nodes {recorded}"),
            (None, Some(requested)) if usize::from(requested) < existing => "without --root-nodes".to_owned(),
            (Some(_) | None, _) => return Ok(()),
        };
        bail!(
            "the cluster in `{}` was created {how}: start it the same way, or give another --data-dir",
            self.folder.display()
        )
    }

    fn record_root_nodes(&self) -> anyhow::Result<()> {
        let file = self.folder.join(ROOT_NODES_FILE);
        let recorded = match self.plan.root_nodes {
            Some(count) => {
                std::fs::create_dir_all(&self.folder).and_then(|()| std::fs::write(&file, count.to_string()))
            }
            // An earlier run ended before it created the cluster.
            None if file.exists() => std::fs::remove_file(&file),
            None => Ok(()),
        };
        recorded.with_context(|| format!("cannot write `{}`", file.display()))
    }

    async fn add(&mut self, id: u64, ports: [u16; 3]) -> anyhow::Result<()> {
        let [listen, _, http_listen] = ports.map(|port| SocketAddr::new(self.plan.bind, port));
        let [client, http] = [listen, http_listen].map(|listener| portcullis_settings::reachable(listener).to_string());
        let peer = format!("127.0.0.1:{}", ports[1]);
        let region = self.network().map(|network| network.region_of(id).to_string());
        let data_dir = self.folder.join(format!("node-{id}"));
        let info = NodeInfo { id, client, peer, http, pid: None, data_dir, region };
        let first = self.nodes.first().map(|first| first.info.client.as_str());
        let mut flags = match &self.secured {
            Some(secured) => secured.flags(&info, first).await?,
            None => Vec::new(),
        };
        flags.extend(first.map(|first| format!("--join={first}")));
        flags.extend([
            format!("--node-id={id}"),
            format!("--listen={listen}"),
            format!("--peer-listen={}", info.peer),
            format!("--http-listen={http_listen}"),
            // All nodes share this machine's clock, whether or not it is synchronized.
            "--clock-sync=ignore".to_owned(),
            // During development, webhook receivers run on this machine.
            "--webhook-allow=127.0.0.0/8,::1/128".to_owned(),
        ]);
        if self.plan.root_nodes.is_some_and(|count| id > count.into()) {
            flags.push("--without-root".to_owned());
        }
        if self.plan.bind.is_unspecified() {
            flags.push(format!("--advertise-client={}", info.client));
        }
        if !self.plan.bind.is_loopback() && !self.plan.secure {
            flags.push("--insecure".to_owned());
            // Without a name, such a node serves neither the HTTP APIs nor the console. IP addresses need none.
            if portcullis_settings::inherited_source("http-api-host").is_none() {
                flags.push("--http-api-host=localhost".to_owned());
            }
        }
        if let Some(network) = &self.network {
            network.relay(id, [ports[0], ports[1]], &mut self.tasks)?;
            control::serve(network, ports[0], &mut self.tasks)?;
            flags.extend([format!("--advertise={RELAY_HOST}"), format!("--region={}", network.region_of(id))]);
            if network.regions().iter().any(|region| *region != network.region_of(id)) {
                flags.push("--wide-area".to_owned());
            }
        }
        let mut node = Node { info, flags, process: None };
        node.spawn(&self.plan, self.network())?;
        self.nodes.push(node);
        Ok(())
    }

    /// Initialises a cluster on the first node, unless it already belongs to one.
    async fn initialize(&mut self) -> anyhow::Result<()> {
        if let Some(secured) = self.secured.clone() {
            self.wait("node 1 to create a certificate authority", async || secured.has_authority().then_some(()))
                .await?;
        }
        let first = self.client(1, CALL_TIMEOUT)?;
        self.wait("node 1 to answer", async || answers(&first).await.then_some(())).await?;
        let admin = if self.secured.is_some() { ADMIN.to_owned() } else { String::new() };
        match first.init(v1::InitRequest { admin }).await {
            Ok(created) => self.secured.as_ref().map_or(Ok(()), |secured| secured.keep(&created.api_key)),
            Err(error) if error.kind() == Kind::AlreadyExists => Ok(()),
            Err(error) => Err(error).context("cannot initialise the cluster"),
        }
    }

    /// Waits until a node serves linearizable reads.
    pub(crate) async fn wait_for_reads(&mut self, id: u64) -> anyhow::Result<()> {
        let client = self.client(id, CALL_TIMEOUT)?;
        let read = async || client.list_tenants(v1::ListTenantsRequest::default()).await.ok().map(drop);
        self.wait(&format!("node {id} to answer reads"), read).await
    }

    pub(crate) fn client(&self, id: u64, timeout: Duration) -> anyhow::Result<Client> {
        let options = Options { timeout, ..Options::new([&self.nodes[index(id)].info.client]) };
        Ok(Client::new(match &self.secured {
            Some(secured) => secured.options(options)?,
            None => options,
        })?)
    }

    /// Polls until there is a result. Fails if a node exits or time runs out.
    async fn wait<T>(&mut self, what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> anyhow::Result<T> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            for node in &mut self.nodes {
                if let Some(status) = node.exit_status()? {
                    bail!(
                        "node {} ended with {status} while waiting for {what}: {}",
                        node.info.id,
                        node.last_log_line()
                    );
                }
            }
            if let Some(result) = poll().await {
                return Ok(result);
            }
            if Instant::now() >= deadline {
                bail!("waited {WAIT_TIMEOUT:?} for {what}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The variable that sets a node's `max-clock-error-ms`, and its value in a local cluster.
const CLOCK_ERROR_SETTING: &str = "PORTCULLIS_MAX_CLOCK_ERROR_MS";
const CLOCK_ERROR_MS: &str = "10";

impl Node {
    fn spawn(&mut self, plan: &Plan, network: Option<&Network>) -> anyhow::Result<()> {
        let info = &self.info;
        std::fs::create_dir_all(&info.data_dir)
            .with_context(|| format!("cannot create `{}`", info.data_dir.display()))?;
        let log = std::fs::File::options().create(true).append(true).open(self.log_path())?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").arg("--data-dir").arg(&info.data_dir).args(&self.flags);
        if !plan.inherit_settings {
            remove_settings(&mut command);
        }
        command.env(memory::SHARED_BY_VARIABLE, plan.nodes.to_string());
        // A shared clock also has almost no error, which keeps short grants usable. The user's own settings take precedence.
        let is_configured =
            [CLOCK_ERROR_SETTING, "PORTCULLIS_CONFIG"].iter().any(|name| std::env::var_os(name).is_some());
        if !(plan.inherit_settings && is_configured) {
            command.env(CLOCK_ERROR_SETTING, CLOCK_ERROR_MS);
        }
        if let Some(key) = &plan.authzed_key {
            // Other users of the machine can read a process's arguments.
            command.env("PORTCULLIS_AUTHZED_KEY", key.reveal());
        }
        // In its own process group the node does not receive Ctrl-C, so this process can stop the nodes cleanly.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).process_group(0).kill_on_drop(true);
        let process = command.spawn().with_context(|| format!("cannot start node {}", info.id))?;
        self.info.pid = process.id();
        if let (Some(network), Some(pid)) = (network, process.id()) {
            network.register(self.info.id, pid);
        }
        self.process = Some(process);
        Ok(())
    }

    /// Returns the exit status once, after the process has ended.
    fn exit_status(&mut self) -> std::io::Result<Option<std::process::ExitStatus>> {
        let status = self.process.as_mut().map(Child::try_wait).transpose()?.flatten();
        if status.is_some() {
            self.process = None;
        }
        Ok(status)
    }

    fn last_log_line(&self) -> String {
        let log = std::fs::read_to_string(self.log_path()).unwrap_or_default();
        log.lines().last().unwrap_or("its log is empty").to_owned()
    }

    fn log_path(&self) -> PathBuf {
        self.info.data_dir.join("node.log")
    }
}

/// Keeps the `PORTCULLIS_*` variables of this process, which may describe a real cluster, from reaching a child.
pub(crate) fn remove_settings(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PORTCULLIS_")) {
        command.env_remove(name);
    }
}

/// Returns whether a node responds, even if only to demand a credential.
async fn answers(client: &Client) -> bool {
    match client.status(v1::StatusRequest {}).await {
        Ok(_) => true,
        Err(error) => error.reason() == "UNAUTHENTICATED",
    }
}

/// Returns whether a node is a voter, and tries to promote it if it is a learner.
async fn promote(first: &Client, id: u64) -> bool {
    let Ok(status) = first.status(v1::StatusRequest {}).await else { return false };
    let Some(node) = status.nodes.iter().find(|node| node.id == id) else { return false };
    if node.role() != v1::NodeRole::Learner {
        return true;
    }
    // The cluster refuses while another membership change is in progress; the caller tries again.
    let _ = first.promote_node(v1::PromoteNodeRequest { id }).await;
    false
}
