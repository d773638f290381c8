//! A cluster of nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use nix::sys::signal::Signal;
use portcullis_client::{Client, Error, Kind, Options, v1};
use tempfile::TempDir;

use crate::node::Node;
use crate::schedule::{self, Reservation};
use crate::{temporary, wait};

/// The timeout for a cluster to reach an expected state.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The call timeout of a client that uses all nodes.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A cluster of real processes. They are killed when it is dropped.
pub struct Cluster {
    nodes: BTreeMap<u64, Node>,
    flags: Vec<String>,
    finished: bool,
    folder: TempDir,
    reservation: Reservation,
}

impl Cluster {
    /// Starts nodes 1 to `count` as a cluster of voters.
    pub async fn start(count: u64) -> anyhow::Result<Self> {
        Self::start_with(count, &[]).await
    }

    /// Like [`Self::start`], but the last node has no memory budget and reads relationships from disk.
    pub async fn start_with_spilling_node(count: u64) -> anyhow::Result<Self> {
        Self::empty(&[]).await?.grown_to(count, &["--memory-budget-mib", "0"]).await
    }

    /// Like [`Self::start`], with additional flags for `portcullis serve`.
    pub async fn start_with(count: u64, flags: &[&str]) -> anyhow::Result<Self> {
        Self::empty(flags).await?.grown_to(count, flags).await
    }

    /// Starts another cluster under this cluster's scheduling reservation.
    pub async fn start_beside(&self, count: u64) -> anyhow::Result<Self> {
        Self::made(&[], self.reservation.clone())?.grown_to(count, &[]).await
    }

    async fn grown_to(self, count: u64, last_flags: &[&str]) -> anyhow::Result<Self> {
        let mut cluster = self;
        let join = |id| (id > 1).then_some(1);
        for id in 1..count {
            cluster.launch(id, join(id))?;
        }
        cluster.launch_flagged(count, join(count), last_flags)?;
        cluster.until_answers(1).await?;
        cluster.node(1).client().init(v1::InitRequest::default()).await?;
        for id in 2..=count {
            cluster.promote(id).await?;
        }
        for id in 1..=count {
            cluster.until_ready(id).await?;
        }
        cluster.until_leased().await?;
        Ok(cluster)
    }

    /// Returns a cluster without nodes.
    pub(crate) async fn empty(flags: &[&str]) -> anyhow::Result<Self> {
        Self::made(flags, schedule::shared().await)
    }

    fn made(flags: &[&str], reservation: Reservation) -> anyhow::Result<Self> {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let folder = temporary::folder()?;
        Ok(Self { nodes: BTreeMap::new(), flags, finished: false, folder, reservation })
    }

    /// The flags that all nodes are started with.
    pub(crate) fn flags(&self) -> &[String] {
        &self.flags
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a node with an unused id, which joins through node `join`.
    pub async fn add_node(&mut self, id: u64, join: u64) -> anyhow::Result<()> {
        self.launch(id, Some(join))?;
        self.until_role(id, |_| true).await.map(|_| ())
    }

    /// Waits for a node to become a learner, then promotes it to voter.
    pub async fn promote(&mut self, id: u64) -> anyhow::Result<()> {
        self.until_role(id, |_| true).await?;
        let client = self.client_of_all()?;
        wait::until_true(&format!("node {id} to vote"), WAIT_TIMEOUT, async || {
            // Only one membership change can be in progress, so a refusal is retried.
            Ok(client.promote_node(v1::PromoteNodeRequest { id }).await.is_ok())
        })
        .await?;
        self.until_role(id, |role| role != v1::NodeRole::Learner).await.map(|_| ())
    }

    /// Returns a node.
    ///
    /// # Panics
    ///
    /// If there is no node with this id.
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.get(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Returns a client that uses only this node.
    pub fn client(&self, id: u64) -> &Client {
        self.node(id).client()
    }

    /// Returns a client that fails over between all nodes.
    pub fn client_of_all(&self) -> anyhow::Result<Client> {
        let endpoints = self.nodes.values().map(|node| node.client_address.clone());
        let (trust, credential) =
            (self.nodes.values().find_map(Node::trust), self.nodes.values().find_map(Node::credential));
        Ok(Client::new(Options { timeout: CALL_TIMEOUT, trust, credential, ..Options::new(endpoints) })?)
    }

    /// Returns the nodes that are running and not paused.
    pub fn up(&self) -> Vec<u64> {
        self.nodes.values().filter(|node| node.is_up()).map(|node| node.id).collect()
    }

    /// Sends a check concurrently to every node that is up.
    pub async fn ask(&self, question: &v1::CheckRequest) -> Vec<(u64, Result<v1::Decision, Error>)> {
        let answers = self.up().into_iter().map(async |id| {
            let answer = self.client(id).check(question.clone()).await;
            (id, answer.map(|answer| answer.decision()))
        });
        join_all(answers).await
    }

    /// Waits until all nodes that are up agree on a leader that is up, and returns it.
    pub async fn leader(&self) -> anyhow::Result<u64> {
        wait::until("the nodes to agree on a leader", WAIT_TIMEOUT, async || {
            let up = self.up();
            let asked = join_all(up.iter().map(|id| self.client(*id).status(v1::StatusRequest {}))).await;
            let leaders: Vec<u64> = asked.into_iter().filter_map(Result::ok).map(|status| status.leader).collect();
            let agreed = leaders.first().filter(|first| leaders.iter().all(|leader| leader == *first));
            Ok(agreed.copied().filter(|leader| leaders.len() == up.len() && up.contains(leader)))
        })
        .await
    }

    /// Returns the followers that are up.
    pub async fn followers(&self) -> anyhow::Result<Vec<u64>> {
        let leader = self.leader().await?;
        Ok(self.up().into_iter().filter(|id| *id != leader).collect())
    }

    /// Waits until all nodes that are up have applied the same revision, and returns it with their common state hash.
    pub async fn agreed_hash(&self) -> anyhow::Result<(u64, String)> {
        wait::until("the nodes to apply the same revision", WAIT_TIMEOUT, async || {
            let up = self.up();
            let hashes = up.iter().map(|id| self.client(*id).state_hash(v1::StateHashRequest { revision: 0 }));
            let hashes: Vec<_> = join_all(hashes).await.into_iter().filter_map(Result::ok).collect();
            if hashes.len() != up.len() {
                return Ok(None);
            }
            let Some(first) = hashes.first() else { return Ok(None) };
            if hashes.iter().any(|hash| hash.revision != first.revision) {
                return Ok(None);
            }
            let same = hashes.iter().all(|hash| hash.hash == first.hash);
            ensure!(same, "nodes {up:?} differ at revision {}: {hashes:?}", first.revision);
            Ok(Some((first.revision, first.hash.clone())))
        })
        .await
    }

    /// Kills a node, as a crash would.
    pub fn kill(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).kill()
    }

    /// Sends a node SIGTERM and returns its exit status.
    pub async fn terminate(&mut self, id: u64) -> anyhow::Result<ExitStatus> {
        self.node_mut(id).signal(Signal::SIGTERM)?;
        self.until_ended(id).await
    }

    /// Waits for a node's process to exit and returns its exit status.
    pub async fn until_ended(&mut self, id: u64) -> anyhow::Result<ExitStatus> {
        let node = self.node_mut(id);
        wait::until(&format!("node {id} to end"), WAIT_TIMEOUT, async || node.ended()).await
    }

    /// Starts a node that was killed or stopped, and waits until it answers reads again.
    pub async fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        self.restart_unready(id)?;
        self.until_ready(id).await
    }

    /// Starts a node that was killed or stopped, without waiting for anything.
    pub fn restart_unready(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).start()
    }

    /// Like [`Self::restart_unready`], but `adjust` first changes the command, such as its environment or standard
    /// error.
    pub fn restart_adjusted(&mut self, id: u64, adjust: impl FnOnce(&mut Command)) -> anyhow::Result<()> {
        self.node_mut(id).start_adjusted(adjust)
    }

    /// Replaces a node's flags, effective at its next start.
    pub fn set_flags(&mut self, id: u64, flags: &[&str]) {
        self.node_mut(id).set_flags(flags);
    }

    /// Pauses a node with SIGSTOP.
    pub fn pause(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).signal(Signal::SIGSTOP)
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, id: u64) -> anyhow::Result<()> {
        self.node_mut(id).signal(Signal::SIGCONT)
    }

    /// Deletes a node's data. The node must not be running.
    pub fn wipe(&mut self, id: u64) -> anyhow::Result<()> {
        let node = self.node(id);
        ensure!(node.pid().is_none(), "node {id} is running");
        std::fs::remove_dir_all(&node.data_dir).with_context(|| format!("cannot delete the data of node {id}"))
    }

    /// Waits until a node answers a linearizable read.
    pub async fn until_ready(&mut self, id: u64) -> anyhow::Result<()> {
        let what = format!("node {id} to answer reads");
        let node = self.node_mut(id);
        let client = node.client_within(Duration::from_secs(1))?;
        wait::until_true(&what, WAIT_TIMEOUT, async || {
            if let Some(status) = node.ended()? {
                bail!("node {id} ended with {status}");
            }
            Ok(client.list_tenants(v1::ListTenantsRequest::default()).await.is_ok())
        })
        .await
    }

    /// Waits until every node holds a lease. A node without one also serves reads, but may be granted a lease at any
    /// moment, even on a leadership confirmation from before it was partitioned.
    pub async fn until_leased(&self) -> anyhow::Result<()> {
        wait::until_true("every node to hold a lease", WAIT_TIMEOUT, async || {
            let status = self.client(1).status(v1::StatusRequest {}).await?;
            Ok(status.nodes.iter().all(|node| node.lease.as_ref().is_some_and(|lease| lease.held)))
        })
        .await
    }

    /// Ends a passing test. Fails if a node exited unexpectedly or logged an error.
    pub fn finish(mut self) -> anyhow::Result<()> {
        for node in self.nodes.values_mut().filter(|node| node.pid().is_some()) {
            if let Some(status) = node.ended()? {
                bail!("node {} ended with {status}", node.id);
            }
        }
        for node in self.nodes.values() {
            let log = node.log();
            if let Some(error) =
                log.lines().find(|line| line.contains("\"level\":\"ERROR\"") || line.contains("panicked"))
            {
                bail!("node {} reported: {error}", node.id);
            }
        }
        self.finished = true;
        Ok(())
    }

    /// Ends a test without checking the nodes.
    pub fn finish_unchecked(mut self) {
        self.finished = true;
    }

    pub(crate) fn launch(&mut self, id: u64, join: Option<u64>) -> anyhow::Result<()> {
        let flags = self.flags.clone();
        self.launch_flagged(id, join, &flags.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Starts a node with its own flags, which joins through node `join`. Does not wait for it to serve requests.
    pub fn launch_flagged(&mut self, id: u64, join: Option<u64>, flags: &[&str]) -> anyhow::Result<()> {
        self.launch_adjusted(id, join, flags, |_| {})
    }

    /// Like [`Self::launch_flagged`], but `adjust` first changes the command.
    pub fn launch_adjusted(
        &mut self,
        id: u64,
        join: Option<u64>,
        flags: &[&str],
        adjust: impl FnOnce(&mut Command),
    ) -> anyhow::Result<()> {
        ensure!(!self.nodes.contains_key(&id), "there is a node {id} already");
        let join = join.map(|join| self.node(join).client_address.clone());
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let mut node = Node::new(id, self.folder.path(), join, &flags)?;
        node.start_adjusted(adjust)?;
        self.nodes.insert(id, node);
        Ok(())
    }

    pub(crate) fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub(crate) async fn until_answers(&mut self, id: u64) -> anyhow::Result<()> {
        let node = self.node_mut(id);
        let client = node.client_within(Duration::from_secs(1))?;
        wait::until_true(&format!("node {id} to answer"), WAIT_TIMEOUT, async || {
            if let Some(status) = node.ended()? {
                bail!("node {id} ended with {status}");
            }
            match client.status(v1::StatusRequest {}).await {
                Ok(_) => Ok(true),
                Err(error) if error.kind() == Kind::Unavailable => Ok(false),
                // The node is serving, but requires authentication.
                Err(error) if error.reason() == "UNAUTHENTICATED" => Ok(true),
                Err(error) => Err(error.into()),
            }
        })
        .await
    }

    /// Waits until a node is a member with a matching role.
    async fn until_role(&mut self, id: u64, is: impl Fn(v1::NodeRole) -> bool) -> anyhow::Result<v1::NodeRole> {
        let client = self.client_of_all()?;
        let node = self.node_mut(id);
        wait::until(&format!("node {id} to be a member"), WAIT_TIMEOUT, async || {
            if let Some(status) = node.ended()? {
                bail!("node {id} ended with {status}");
            }
            let Ok(status) = client.status(v1::StatusRequest {}).await else { return Ok(None) };
            let found = status.nodes.iter().find(|node| node.id == id).map(v1::Node::role);
            Ok(found.filter(|role| is(*role)))
        })
        .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            if let Err(error) = node.kill() {
                eprintln!("node {} cannot be killed: {error:#}", node.id);
            }
        }
        if !self.finished {
            for node in self.nodes.values() {
                eprintln!("-- the log of node {}\n{}", node.id, node.log_tail());
            }
        }
    }
}
