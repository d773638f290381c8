//! A network in which each node has its own namespace, connected by a bridge in a further namespace.
//!
//! The harness moves into the bridge's namespace, so it reaches every node during any partition: traffic between nodes
//! is forwarded by the bridge and can be dropped there, while traffic to the harness is not forwarded. The host's
//! interfaces are untouched, and the addresses of concurrent runs do not collide.

mod bandwidth;
mod loss;
mod slow;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sched::{CloneFlags, setns};

use super::mark::Mark;
use super::shell;
use super::switch::{Switch, device};

/// The name prefix of the harness's namespaces.
const PREFIX: &str = "jepsen-";
/// The directory of named network namespaces.
const FOLDER: &str = "/run/netns";
/// The timeout for a probe connection.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// The port for probe connections.
const PROBE_PORT: u16 = 8600;
/// The bridge's nftables table. A forwarded frame is dropped if its pair of interfaces is in the `cut` set. Other
/// frames continue to the chain that applies random packet loss.
const TABLE: &str = "table bridge jepsen {
    set cut { type ifname . ifname; }
    chain between { type filter hook forward priority 0; policy accept; iifname . oifname @cut drop; }
    chain lossy { type filter hook forward priority 1; policy accept; }
}";

/// How node namespaces are attached to the bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// Kernel veth pairs.
    Kernel,
    /// The harness's user-space switch, which can delay packets.
    Switch,
}

/// The packet filter that drops packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketFilter {
    /// An nftables table on the bridge, updated atomically.
    Nft,
    /// Rules in each receiver's namespace, used if `nft` is unavailable.
    Iptables,
}

impl PacketFilter {
    /// Returns the packet filter installed on this machine.
    pub fn find() -> Option<Self> {
        let found = [(Self::Nft, "nft"), (Self::Iptables, "iptables")];
        found.into_iter().find(|(_, program)| shell::has(program)).map(|(cutter, _)| cutter)
    }
}

/// The namespaces of a run. They are deleted when this is dropped.
#[derive(Debug)]
pub(super) struct Namespaces {
    mark: Mark,
    nodes: u64,
    cutter: PacketFilter,
    /// The blocked links, as (sender, receiver).
    cuts: BTreeSet<(u64, u64)>,
    /// The packet loss percentage of each link.
    losses: BTreeMap<(u64, u64), u8>,
    /// The result of the packet loss probe.
    can_lose: Result<(), String>,
    /// The user-space switch that carries frames between nodes and the bridge, if veth pairs are not used.
    switch: Option<Switch>,
}

impl Namespaces {
    /// Creates the namespaces, verifies that partitions work, and probes packet loss.
    pub(super) fn make(mark: Mark, nodes: u64, cutter: PacketFilter, wires: LinkKind) -> anyhow::Result<Self> {
        // From here on, dropping the value cleans up after a failure.
        let can_lose = Err("packet loss requires two nodes".to_owned());
        let switch = match wires {
            LinkKind::Kernel => None,
            LinkKind::Switch => Some(Switch::new()),
        };
        let made = Self { mark, nodes, cutter, cuts: BTreeSet::new(), losses: BTreeMap::new(), can_lose, switch };
        let bridge = made.bridge();
        shell::run(&format!("ip netns add {bridge}"))?;
        shell::run(&format!("ip -n {bridge} link add br0 type bridge"))?;
        shell::run(&format!("ip -n {bridge} addr add 10.77.0.254/24 dev br0"))?;
        shell::run(&format!("ip -n {bridge} link set br0 up"))?;
        shell::run(&format!("ip -n {bridge} link set lo up"))?;
        (1..=nodes).try_for_each(|node| made.join(node))?;
        if cutter == PacketFilter::Nft {
            shell::run_with(&format!("ip netns exec {bridge} nft -f -"), TABLE)?;
        }
        made.proven()
    }

    /// Creates a namespace for a new node and returns the node's ID.
    pub(super) fn add(&mut self) -> anyhow::Result<u64> {
        self.nodes += 1;
        self.join(self.nodes)?;
        Ok(self.nodes)
    }

    /// Creates a node's namespace and connects it to the bridge.
    fn join(&self, node: u64) -> anyhow::Result<()> {
        let (bridge, name) = (self.bridge(), self.name(node));
        shell::run(&format!("ip netns add {name}"))?;
        match &self.switch {
            None => {
                shell::run(&format!("ip -n {bridge} link add p{node} type veth peer name eth0 netns {name}"))?;
            }
            Some(switch) => {
                let port = format!("p{node}");
                let (own, port) = (within(&name, || device("eth0"))??, within(&bridge, move || device(&port))??);
                switch.join(node, own, port)?;
            }
        }
        shell::run(&format!("ip -n {bridge} link set p{node} master br0 up"))?;
        shell::run(&format!("ip -n {name} addr add {}/24 dev eth0", host(node)))?;
        shell::run(&format!("ip -n {name} link set eth0 up"))?;
        shell::run(&format!("ip -n {name} link set lo up")).map(drop)
    }

    /// Moves this thread, and the threads and processes that it starts later, into the bridge's namespace.
    pub(super) fn enter(&self) -> anyhow::Result<()> {
        enter(&self.bridge())
    }

    /// Returns a command prefix that runs a program in a node's namespace.
    pub(super) fn command(&self, node: u64) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name(node)]);
        command
    }

    /// Blocks exactly these directed links, given as (sender, receiver).
    pub(super) fn cut(&mut self, cuts: &BTreeSet<(u64, u64)>) -> anyhow::Result<()> {
        match self.cutter {
            PacketFilter::Nft => {
                let pairs: Vec<String> = cuts.iter().map(|(from, to)| format!("\"p{from}\" . \"p{to}\"")).collect();
                let set = if pairs.is_empty() {
                    String::new()
                } else {
                    format!("add element bridge jepsen cut {{ {} }}\n", pairs.join(", "))
                };
                let script = format!("flush set bridge jepsen cut\n{set}");
                shell::run_with(&format!("ip netns exec {} nft -f -", self.bridge()), &script)?;
            }
            PacketFilter::Iptables => {
                for (from, to) in self.cuts.symmetric_difference(cuts) {
                    let change = if cuts.contains(&(*from, *to)) { "-A" } else { "-D" };
                    let rule = format!("iptables -w {change} INPUT -s {} -j DROP", host(*from));
                    shell::run(&format!("ip netns exec {} {rule}", self.name(*to)))?;
                }
            }
        }
        self.cuts.clone_from(cuts);
        Ok(())
    }

    /// Adds or removes a firewall rule at a node that drops all packets for one of its TCP ports.
    pub(super) fn block_port(&self, node: u64, port: u16, is_blocked: bool) -> anyhow::Result<()> {
        let inside = format!("ip netns exec {}", self.name(node));
        match self.cutter {
            PacketFilter::Nft if is_blocked => {
                let chain = format!("type filter hook input priority 0; tcp dport {port} drop;");
                shell::run_with(
                    &format!("{inside} nft -f -"),
                    &format!("table ip firewall {{\nchain input {{ {chain} }}\n}}"),
                )
            }
            PacketFilter::Nft => shell::run(&format!("{inside} nft delete table ip firewall")),
            PacketFilter::Iptables => {
                let change = if is_blocked { "-A" } else { "-D" };
                shell::run(&format!("{inside} iptables -w {change} INPUT -p tcp --dport {port} -j DROP"))
            }
        }
        .map(drop)
    }

    /// Verifies that partitions work, because an ineffective partition would make every run pass.
    fn proven(mut self) -> anyhow::Result<Self> {
        if self.nodes >= 2 {
            ensure!(self.hears()?, "nodes cannot reach each other across their namespaces");
            self.cut(&BTreeSet::from([(1, 2)]))?;
            ensure!(!self.hears()?, "blocking the link from node 1 to node 2 has no effect");
            self.cut(&BTreeSet::from([(2, 1)]))?;
            ensure!(!self.hears()?, "blocking the link from node 2 to node 1 has no effect");
            self.cut(&BTreeSet::new())?;
            ensure!(self.hears()?, "a partition between nodes 1 and 2 does not heal");
            self.can_lose = self.try_losses();
        }
        Ok(self)
    }

    /// Returns whether node 1 can connect to node 2.
    fn hears(&self) -> anyhow::Result<bool> {
        let to: SocketAddr = format!("{}:{PROBE_PORT}", host(2)).parse()?;
        let listener = within(&self.name(2), move || TcpListener::bind(to))??;
        let connected = within(&self.name(1), move || TcpStream::connect_timeout(&to, PROBE_TIMEOUT).is_ok())?;
        drop(listener);
        Ok(connected)
    }

    fn bridge(&self) -> String {
        format!("{PREFIX}{}-sw", self.mark)
    }

    fn name(&self, node: u64) -> String {
        format!("{PREFIX}{}-n{node}", self.mark)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let names = (1..=self.nodes).map(|node| self.name(node)).chain([self.bridge()]);
        for name in names.filter(|name| Path::new(FOLDER).join(name).exists()) {
            if let Err(error) = shell::run(&format!("ip netns delete {name}")) {
                eprintln!("cannot delete a namespace: {error:#}");
            }
        }
    }
}

/// Returns a node's IP address.
pub(super) fn host(node: u64) -> String {
    format!("10.77.0.{node}")
}

/// Returns the names of all namespaces on this machine, including those not created by a harness.
pub(super) fn all() -> anyhow::Result<Vec<String>> {
    let entries = match std::fs::read_dir(FOLDER) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Returns the mark in a namespace's name, or `None` if no harness created it.
pub(super) fn mark_of(name: &str) -> Option<Mark> {
    let (mark, part) = name.strip_prefix(PREFIX)?.rsplit_once('-')?;
    let node = part.strip_prefix('n').and_then(|node| node.parse::<u64>().ok());
    if part == "sw" || node.is_some() { mark.parse().ok() } else { None }
}

fn enter(name: &str) -> anyhow::Result<()> {
    let namespace =
        File::open(Path::new(FOLDER).join(name)).with_context(|| format!("there is no namespace `{name}`"))?;
    setns(namespace, CloneFlags::CLONE_NEWNET).with_context(|| format!("namespace `{name}` cannot be entered"))
}

/// Runs a closure in a namespace, on a separate thread.
fn within<T: Send + 'static>(name: &str, act: impl FnOnce() -> T + Send + 'static) -> anyhow::Result<T> {
    let name = name.to_owned();
    let thread = std::thread::spawn(move || enter(&name).map(|()| act()));
    thread.join().expect("INVARIANT: the closure run in a namespace does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_namespaces_have_a_mark() {
        let mark: Mark = "12-34".parse().unwrap();
        assert_eq!([mark_of("jepsen-12-34-sw"), mark_of("jepsen-12-34-n5")], [Some(mark), Some(mark)]);
        for foreign in
            ["sw", "jepsen", "jepsen-sw", "jepsen-12-34", "jepsen-12-34-x1", "jepsen-a-b-sw", "my-jepsen-1-2-sw"]
        {
            assert_eq!(mark_of(foreign), None, "{foreign}");
        }
    }
}
