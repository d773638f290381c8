//! Keeps this node's registered addresses current, and keeps a copy of a member's data folder from acting as that member.
//!
//! Other members call a node at one peer address. A process elsewhere could still call them under the same id, win an election, and
//! never hear from its followers. So a node sends only probes and announcements until the members call it where it runs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use portcullis_consensus::Peer;
use portcullis_model::NodeId;
use portcullis_node::{Config, Node, Occupant, Replies};
use portcullis_server::GrpcTransport;
use portcullis_settings::Settings;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::Bootstrap;
use crate::advertise::Host;
use crate::problem::Problem;

const RECONCILE_EVERY: Duration = Duration::from_millis(500);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The file in the data folder that holds a [`Record`].
const FILE: &str = "advertised.json";

/// What this node advertised when its membership was last up to date. Only a difference from it is registered, so that a restart
/// does not undo `cluster add-node` or `cluster update-node`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    advertised: Peer,
    /// The inode of the log's folder, which differs in a file-by-file copy.
    folder: u64,
}

/// The state of the task that maintains this node's addresses.
pub struct Addresses<'a> {
    node: &'a Node,
    settings: &'a Settings,
    transport: &'a GrpcTransport,
    bootstrap: Option<&'a Bootstrap>,
    data_dir: &'a Path,
    own: Record,
    recorded: Option<Record>,
    /// Addresses of other members, from the settings.
    hints: Vec<(NodeId, String)>,
    /// Addresses of other members, from their latest replies.
    learned: Vec<(NodeId, String)>,
    /// The registered address, once it is known to reach this process.
    verified: Option<String>,
    /// The address at which the members were last found to call this node.
    accepted: Option<String>,
    /// The address to which enough members have agreed.
    agreed: Option<String>,
    problem: Problem,
}

/// Another process runs as this node.
struct AlreadyRunning {
    address: String,
}

/// Parses `peer-hints`.
pub fn hints(settings: &Settings) -> anyhow::Result<Vec<(NodeId, String)>> {
    let hint = |text: &String| {
        let parts = text.split_once('=').and_then(|(id, host)| Some((id.parse().ok()?, host.parse::<Host>().ok()?)));
        let (id, host) = parts.ok_or_else(|| {
            anyhow!("peer-hints: `{text}` is not a node and its address: use one such as `2=10.0.0.2:8621`")
        })?;
        Ok((NodeId(id), host.address(settings.peer_listen.value.port())))
    };
    settings.peer_hints.value.iter().map(hint).collect()
}

impl<'a> Addresses<'a> {
    /// Unmutes the transport at once if the node has no other members, because it cannot disrupt any.
    pub async fn new(
        node: &'a Node,
        config: &'a Config,
        settings: &'a Settings,
        transport: &'a GrpcTransport,
        bootstrap: Option<&'a Bootstrap>,
    ) -> anyhow::Result<Self> {
        let members = node.admin().members().await;
        if members.len() < 2 || !members.contains_key(&config.id) {
            transport.set_muted(false);
        }
        let data_dir = config.data_dir.as_path();
        let advertised =
            Peer { peer: config.peer.clone(), client: config.client.clone(), region: config.region.clone() };
        let folder = std::fs::metadata(data_dir.join("log")).context("cannot read the data folder")?.ino();
        Ok(Self {
            node,
            settings,
            transport,
            bootstrap,
            data_dir,
            own: Record { advertised, folder },
            recorded: std::fs::read(data_dir.join(FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok()),
            hints: hints(settings)?,
            learned: Vec::new(),
            verified: None,
            accepted: None,
            agreed: None,
            problem: Problem::default(),
        })
    }

    /// Returns only if another process runs as this node, with the reason to stop.
    pub async fn maintain(mut self) -> String {
        loop {
            if let Err(AlreadyRunning { address }) = self.reconcile().await {
                return format!(
                    "node {} is already running at its registered address `{address}`, so `{}` is a copy of its data \
                     folder: to add a node, join an empty folder under a new id",
                    self.node.id(),
                    self.data_dir.display()
                );
            }
            tokio::time::sleep(RECONCILE_EVERY).await;
        }
    }

    /// Fails with the address of another process that runs as this node.
    async fn reconcile(&mut self) -> Result<(), AlreadyRunning> {
        let members = self.node.admin().members().await;
        let own = self.own.advertised.peer.clone();
        let Some(registered) = members.get(&self.node.id()) else {
            if self.recorded.is_none() {
                self.record();
            } else if self.node.cluster().is_some() && !self.node.admin().is_in_contact() {
                // It may have moved between its admission and its first entry. It has no vote or lease to protect yet.
                self.announce(&own, true, true).await?;
            }
            return Ok(());
        };
        let is_alone = members.len() == 1;
        if self.verified.as_ref() != Some(&registered.peer) {
            match self.node.admin().probe_own_address(&registered.peer).await {
                Occupant::ThisProcess => self.verified = Some(registered.peer.clone()),
                Occupant::OtherProcess if !is_alone => return Err(AlreadyRunning { address: registered.peer.clone() }),
                Occupant::OtherProcess | Occupant::Nobody => {}
            }
        }
        // Some networks let no machine call itself, so a node trusts the address that it advertises.
        let has_moved = registered.peer != own && self.verified.as_ref() != Some(&registered.peer);
        if is_alone || self.is_accepted(&registered.peer, has_moved).await? {
            self.transport.set_muted(false);
            // A member may have found that the registered address does reach this process.
            let has_moved = has_moved && self.verified.as_ref() != Some(&registered.peer);
            self.register(registered, has_moved).await;
        }
        Ok(())
    }

    /// Returns whether the other members call this node where it runs.
    async fn is_accepted(&mut self, registered: &str, has_moved: bool) -> Result<bool, AlreadyRunning> {
        let id = self.node.id();
        let is_confirmed = self.settings.confirm_move.value;
        let address = if has_moved { self.own.advertised.peer.clone() } else { registered.to_owned() };
        if !has_moved && self.accepted.as_ref() == Some(&address) && self.node.admin().is_in_contact() {
            return Ok(true);
        }
        let moved = format!("node {id} is registered at `{registered}` but runs at `{address}`");
        if has_moved && !is_confirmed && self.recorded.as_ref().is_some_and(|record| record.folder != self.own.folder) {
            self.problem.report(format!(
                "{moved} on copied files, so it takes no part in the cluster: if the original data folder will never be \
                 used again, restart with `--confirm-move`, or run `cluster update-node {id} --peer {address}`"
            ));
            return Ok(false);
        }
        let is_agreed = self.agreed.as_ref() == Some(&address);
        let replies = self.announce(&address, is_agreed, has_moved || self.accepted.is_some()).await?;
        if has_moved && replies.is_reached() && !is_agreed {
            self.verified = Some(registered.to_owned());
            return Ok(true);
        }
        if !is_agreed && (has_moved || replies.is_contested()) {
            if !replies.allow_move(id, is_confirmed) {
                if !replies.is_waiting() {
                    let ids: Vec<String> = replies.undecided(id).iter().map(ToString::to_string).collect();
                    self.problem.report(format!(
                        "node {id} has moved to `{address}`, and takes no part in the cluster until more voters accept \
                         that (missing: {}): start them, and check that they can reach this address; if they have moved \
                         too, give `--peer-hints`; if one is lost, restart with `--confirm-move`",
                        ids.join(", ")
                    ));
                }
                return Ok(false);
            }
            self.agreed = Some(address.clone());
            self.announce(&address, true, true).await?;
        }
        self.accepted = Some(address);
        Ok(true)
    }

    async fn announce(&mut self, address: &str, is_agreed: bool, is_thorough: bool) -> Result<Replies, AlreadyRunning> {
        let mut hints = [self.hints.as_slice(), &self.learned].concat();
        if is_thorough && let Some(bootstrap) = self.bootstrap {
            hints.extend(bootstrap.peer_addresses().await);
        }
        let replies = self.node.admin().announce(address, is_agreed, &hints, is_thorough).await;
        self.learned = replies.routes();
        replies.occupied().map(str::to_owned).map_or(Ok(replies), |address| Err(AlreadyRunning { address }))
    }

    /// Asks the leader to register what has changed in this node's settings.
    async fn register(&mut self, registered: &Peer, has_moved: bool) {
        let own = &self.own.advertised;
        let is_explicit =
            self.settings.advertise_client.value.is_some() || self.settings.advertise_peer.value.is_some();
        let unrecorded = if is_explicit { registered } else { own };
        let before = self.recorded.as_ref().map_or(unrecorded, |record| &record.advertised);
        let desired = Peer {
            peer: if has_moved || own.peer != before.peer { own } else { registered }.peer.clone(),
            client: if has_moved || own.client != before.client { own } else { registered }.client.clone(),
            region: if own.region == before.region { registered } else { own }.region.clone(),
        };
        if desired != *registered {
            match self.update(registered, &desired).await {
                Ok(true) => {
                    tracing::info!(
                        peer = desired.peer,
                        client = desired.client,
                        "registered this node's new addresses"
                    );
                }
                Ok(false) => return,
                Err(error) => {
                    let remedy = "check that `--advertise` leads to this node's listeners";
                    return self
                        .problem
                        .report(format!("cannot register this node's new addresses yet: {error}; {remedy}"));
                }
            }
        }
        if self.recorded.as_ref() != Some(&self.own) {
            self.record();
        }
    }

    /// Returns false, and changes nothing, if `registered` turns out to be outdated.
    async fn update(&self, registered: &Peer, desired: &Peer) -> anyhow::Result<bool> {
        let id = self.node.id();
        let deadline = Instant::now() + UPDATE_TIMEOUT;
        self.node.prove_fresh(deadline).await?;
        if self.node.admin().members().await.get(&id) != Some(registered) {
            return Ok(false);
        }
        self.node.admin().update_node(id, desired.clone(), deadline).await?;
        Ok(true)
    }

    fn record(&mut self) {
        let write = || crate::durable_file::replace(&self.data_dir.join(FILE), &serde_json::to_vec(&self.own)?);
        if let Err(error) = write() {
            tracing::warn!(%error, file = FILE, "cannot record this node's addresses");
        }
        self.recorded = Some(self.own.clone());
    }
}
