//! The network between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, bail};

use super::machine::Machine;
use super::mark::Mark;
pub use super::namespaces::LinkKind;
use super::namespaces::{self, Namespaces};
use super::switch::Impairment;

/// The client port. Each node has its own address, so all nodes use the same ports.
pub const CLIENT_PORT: u16 = 8620;
/// The peer port.
pub const PEER_PORT: u16 = 8621;
/// The port for HTTP.
pub const HTTP_PORT: u16 = 8622;

/// The requested kind of network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkChoice {
    /// Namespaces where they work, else loopback.
    Any,
    /// Namespaces, with no fallback.
    Namespaces,
    /// Loopback, even if namespaces work.
    Loopback,
}

/// The network that connects the nodes.
pub struct Network(Joined);

enum Joined {
    Namespaces(Namespaces),
    /// Holds the third octet of the addresses, which keeps concurrent runs apart.
    Loopback(u8),
}

impl Network {
    /// Creates a network for this many nodes. If it is loopback, the second value gives the reason.
    pub fn make(
        wanted: NetworkChoice,
        wires: LinkKind,
        nodes: u64,
        mark: Mark,
    ) -> anyhow::Result<(Self, Option<String>)> {
        let machine = Machine::look();
        let possible = machine.namespaces();
        match (wanted, possible) {
            (NetworkChoice::Any | NetworkChoice::Namespaces, Ok(cutter)) => {
                Ok((Self(Joined::Namespaces(Namespaces::make(mark, nodes, cutter, wires)?)), None))
            }
            (NetworkChoice::Namespaces, Err(reason)) => bail!("network namespaces are unavailable: {reason}"),
            (NetworkChoice::Any, Err(reason)) => Ok((Self::loopback()?, Some(reason))),
            (NetworkChoice::Loopback, _) => Ok((Self::loopback()?, Some("loopback was requested".to_owned()))),
        }
    }

    fn loopback() -> anyhow::Result<Self> {
        // All of 127.0.0.0/8 is loopback. Pick a subnet in which the first address is not in use.
        let free = (1..=254).find(|part| std::net::TcpListener::bind((loopback_host(*part, 1), CLIENT_PORT)).is_ok());
        Ok(Self(Joined::Loopback(free.context("every loopback address is in use")?)))
    }

    /// Moves this thread, and the threads and processes that it starts later, into the namespace that reaches the
    /// nodes.
    pub fn enter(&self) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.enter(),
            Joined::Loopback(_) => Ok(()),
        }
    }

    /// Returns the network's name.
    pub fn name(&self) -> &'static str {
        match &self.0 {
            Joined::Namespaces(_) => "namespaces",
            Joined::Loopback(_) => "loopback",
        }
    }

    /// Returns whether links between nodes can be cut.
    pub fn can_cut(&self) -> bool {
        match &self.0 {
            Joined::Namespaces(_) => true,
            Joined::Loopback(_) => false,
        }
    }

    /// Returns an error with the reason if packet loss cannot be injected.
    pub fn can_lose(&self) -> Result<(), String> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.can_lose(),
            Joined::Loopback(_) => Err("loopback does not support packet loss".to_owned()),
        }
    }

    /// Limits a node's inbound and outbound traffic to this many kilobits per second each. `None` removes the limit.
    pub fn limit(&self, node: u64, kilobits: Option<u32>) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.limit(node, kilobits),
            Joined::Loopback(_) => bail!("loopback does not support bandwidth limits"),
        }
    }

    /// Applies these impairments to exactly these directed links, given as (sender, receiver), using this random seed.
    pub fn slow(&self, ways: BTreeMap<(u64, u64), Impairment>, seed: u64) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.slow(ways, seed),
            Joined::Loopback(_) => bail!("loopback does not support packet delay"),
        }
    }

    /// Limits the packet size on exactly these directed links. Returns the number of packets dropped since the last call.
    pub fn limit_size(&self, links: BTreeSet<(u64, u64)>) -> anyhow::Result<u64> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.limit_size(links),
            Joined::Loopback(_) => bail!("loopback does not support packet size limits"),
        }
    }

    /// Drops or admits connections to the peer port of a node. Its outgoing connections are not affected.
    pub fn block_peer_port(&self, node: u64, is_blocked: bool) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.block_port(node, PEER_PORT, is_blocked),
            Joined::Loopback(_) => bail!("loopback has no firewall"),
        }
    }

    /// Verifies that packets can be delayed.
    pub(super) fn try_slow(&self) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.try_slow(),
            Joined::Loopback(_) => bail!("loopback does not support packet delay"),
        }
    }

    /// Verifies that bandwidth can be limited.
    pub(super) fn try_limit(&self) -> anyhow::Result<()> {
        match &self.0 {
            Joined::Namespaces(namespaces) => namespaces.try_limit(),
            Joined::Loopback(_) => bail!("loopback does not support bandwidth limits"),
        }
    }

    /// Returns a node's address, without a port.
    pub(super) fn host(&self, node: u64) -> String {
        match &self.0 {
            Joined::Namespaces(_) => namespaces::host(node),
            Joined::Loopback(part) => loopback_host(*part, node),
        }
    }

    /// Adds a node after the existing `nodes` and returns its ID.
    pub(super) fn add(&mut self, nodes: u64) -> anyhow::Result<u64> {
        match &mut self.0 {
            Joined::Namespaces(namespaces) => namespaces.add(),
            Joined::Loopback(_) => Ok(nodes + 1),
        }
    }

    /// Returns a command prefix that runs a program in a node's namespace, or `None` on loopback.
    pub(super) fn command(&self, node: u64) -> Option<Command> {
        match &self.0 {
            Joined::Namespaces(namespaces) => Some(namespaces.command(node)),
            Joined::Loopback(_) => None,
        }
    }

    /// Blocks exactly these directed links, given as (sender, receiver).
    pub(super) fn cut(&mut self, cuts: &BTreeSet<(u64, u64)>) -> anyhow::Result<()> {
        match &mut self.0 {
            Joined::Namespaces(namespaces) => namespaces.cut(cuts),
            Joined::Loopback(_) if cuts.is_empty() => Ok(()),
            Joined::Loopback(_) => bail!("loopback does not support partitions"),
        }
    }

    /// Sets the packet loss percentage on exactly these directed links, given as (sender, receiver).
    pub(super) fn lose(&mut self, losses: &BTreeMap<(u64, u64), u8>) -> anyhow::Result<()> {
        match &mut self.0 {
            Joined::Namespaces(namespaces) => namespaces.lose(losses),
            Joined::Loopback(_) if losses.is_empty() => Ok(()),
            Joined::Loopback(_) => bail!("loopback does not support packet loss"),
        }
    }
}

fn loopback_host(part: u8, node: u64) -> String {
    format!("127.77.{part}.{node}")
}
