//! Finds the other nodes, and decides whether an empty node joins them, creates a cluster or waits.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{anyhow, bail};
use futures::future::join_all;
use portcullis_model::NodeId;
use portcullis_pki::tls::BootstrapTls;

use crate::RETRY_EVERY;
use crate::advertise::Host;
use crate::problem::Problem;
use crate::protocol::{self, Stage, Status};
use crate::serving_state::Member;

/// The most addresses of one name that are called, and so the largest expected size.
pub(super) const ADDRESSES_MAX: usize = 32;
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Where the nodes are, and how many there should be.
pub(super) struct Discovery {
    pub peers: Vec<Host>,
    /// The port of peers that have none.
    pub port: u16,
    pub expected: u32,
    pub secured: BootstrapTls,
}

/// What each address of each name has replied. A name that does not resolve has no addresses.
pub(super) struct Survey {
    expected: u32,
    names: Vec<(String, Vec<Reply>)>,
}

type Reply = (SocketAddr, anyhow::Result<Status>);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// A cluster exists, and these are its members' bootstrap addresses.
    Join(Vec<SocketAddr>),
    /// These processes are all the expected nodes, they are empty, and this one is the first.
    Found(BTreeSet<u128>),
    /// The reason to wait.
    Wait(String),
}

impl Discovery {
    pub(super) async fn survey(&self) -> Survey {
        let names = self.peers.iter().map(async |host| {
            let ask = async |address| (address, protocol::status(address, &self.secured).await);
            (host.to_string(), join_all(self.resolve(host).await.into_iter().map(ask)).await)
        });
        Survey { expected: self.expected, names: join_all(names).await }
    }

    /// Waits until one of the peers resolves to this machine. Returns the name if it is this node's alone, and otherwise the address.
    pub(super) async fn own_host(&self) -> Host {
        let is_local = |address: &&SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
        let mut problem = Problem::default();
        loop {
            let resolved = join_all(self.peers.iter().map(|host| self.resolve(host))).await;
            for (host, addresses) in self.peers.iter().zip(resolved) {
                let Some(own) = addresses.iter().find(is_local) else { continue };
                let is_own_name = self.peers.len() >= self.expected as usize && addresses.iter().all(|a| is_local(&a));
                return Host { name: if is_own_name { host.name.clone() } else { own.ip().to_string() }, port: None };
            }
            problem.report(
                "waiting for one of `bootstrap-peers` to resolve to this machine; if none will, set `--advertise`"
                    .to_owned(),
            );
            tokio::time::sleep(RETRY_EVERY).await;
        }
    }

    async fn resolve(&self, host: &Host) -> Vec<SocketAddr> {
        let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(host.address(self.port))).await;
        let found: BTreeSet<SocketAddr> = found.ok().and_then(Result::ok).into_iter().flatten().collect();
        // One more than the limit in each family, so that an excess is still noticed.
        let family =
            |is_v4| found.iter().copied().filter(move |address| address.is_ipv4() == is_v4).take(ADDRESSES_MAX + 1);
        family(true).chain(family(false)).collect()
    }
}

impl Survey {
    /// Decides for the empty node that runs as process `me`.
    pub(super) fn plan(&self, me: u128) -> Plan {
        let mut clusters: BTreeMap<String, Vec<(u64, SocketAddr)>> = BTreeMap::new();
        for (address, member) in self.members().filter(|(_, member)| !member.is_superseded()) {
            clusters.entry(member.cluster).or_default().push((member.node, address));
        }
        if clusters.len() > 1 {
            let ids = clusters.into_keys().collect::<Vec<_>>().join(", ");
            return Plan::Wait(format!(
                "the peers belong to different clusters ({ids}): stop the nodes of the wrong one"
            ));
        }
        if let Some((_, mut members)) = clusters.pop_first() {
            // Applicants that ask the same member are admitted one by one.
            members.sort_unstable();
            return Plan::Join(members.into_iter().map(|(_, address)| address).collect());
        }
        self.all_empty(me).map_or_else(|reason| Plan::Wait(reason.to_string()), Plan::Found)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (SocketAddr, Member)> {
        self.answers().filter_map(|(address, status)| match &status.stage {
            Stage::Member { cluster, node, .. } => {
                Some((address, Member { cluster: cluster.clone(), node: *node, report: status.report.clone() }))
            }
            Stage::Empty { .. } | Stage::Busy => None,
        })
    }

    /// Whether all expected nodes have answered.
    pub(super) fn is_complete(&self) -> bool {
        self.answers().map(|(_, status)| status.process).collect::<BTreeSet<_>>().len() >= self.expected as usize
    }

    pub(super) fn peer_addresses(&self) -> Vec<(NodeId, String)> {
        let member = |(_, status): (SocketAddr, &Status)| match &status.stage {
            Stage::Member { node, peer, .. } => Some((NodeId(*node), peer.clone())),
            Stage::Empty { .. } | Stage::Busy => None,
        };
        self.answers().filter_map(member).collect()
    }

    fn all_empty(&self, me: u128) -> anyhow::Result<BTreeSet<u128>> {
        let expected = self.expected as usize;
        let nodes: BTreeSet<u128> = self.answers().map(|(_, status)| status.process).collect();
        let addresses: BTreeSet<SocketAddr> = self.replies().map(|(address, _)| *address).collect();
        // A node may have one address in each family.
        let v4 = addresses.iter().filter(|address| matches!(address.ip(), IpAddr::V4(_))).count();
        let listed = nodes.len().max(v4).max(addresses.len() - v4);
        if listed > expected {
            bail!(
                "`bootstrap-peers` leads to {listed} nodes, but `bootstrap-expect` is {expected}: they must be equal to create \
                 a cluster"
            );
        }
        let has_silent_name = self.names.iter().any(|(_, replies)| replies.iter().all(|(_, reply)| reply.is_err()));
        if nodes.len() < expected || has_silent_name {
            bail!("{} of {expected} nodes answer, and a new cluster needs all{}", nodes.len(), self.failures());
        }
        for (address, status) in
            self.answers().filter(|(_, status)| status.process != me || status.stage != Stage::Busy)
        {
            match status.stage {
                Stage::Empty { expected, may_found: true } if expected == self.expected => {}
                Stage::Empty { may_found: false, .. } => {
                    bail!("all nodes are empty, and `{address}` has `bootstrap-join-only`: restore a backup");
                }
                Stage::Empty { expected, .. } => {
                    bail!("`{address}` has `bootstrap-expect` {expected}: use one value on all nodes");
                }
                Stage::Busy | Stage::Member { .. } => bail!("another node is creating or joining one"),
            }
        }
        match nodes.first() {
            Some(first) if *first == me => Ok(nodes),
            _ if nodes.contains(&me) => Err(anyhow!("another node is creating or joining one")),
            _ => Err(anyhow!("this node is not among `bootstrap-peers`, so it can only join")),
        }
    }

    fn failures(&self) -> String {
        let unresolved = self.names.iter().filter(|(_, replies)| replies.is_empty());
        let unresolved = unresolved.map(|(name, _)| format!("; `{name}` does not resolve"));
        let failed =
            self.replies().filter_map(|(address, reply)| Some(format!("; `{address}`: {}", reply.as_ref().err()?)));
        unresolved.chain(failed).collect()
    }

    fn answers(&self) -> impl Iterator<Item = (SocketAddr, &Status)> {
        self.replies().filter_map(|(address, reply)| Some((*address, reply.as_ref().ok()?)))
    }

    fn replies(&self) -> impl Iterator<Item = &Reply> {
        self.names.iter().flat_map(|(_, replies)| replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names are separated by `|`, and their addresses by spaces. Each address is a stage and a process; `6` after it means IPv6.
    fn survey(text: &str) -> Survey {
        let mut port = 0;
        let mut reply = |word: &str| {
            port += 1;
            let ip = if word.len() > 2 { "::1" } else { "127.0.0.1" };
            let member = |cluster: &str| Stage::Member { cluster: cluster.to_owned(), node: 1, peer: String::new() };
            let stage = match &word[..1] {
                "e" => Ok(Stage::Empty { expected: 3, may_found: true }),
                "f" => Ok(Stage::Empty { expected: 5, may_found: true }),
                "j" => Ok(Stage::Empty { expected: 3, may_found: false }),
                "b" => Ok(Stage::Busy),
                "m" | "n" => Ok(member(&word[..1])),
                _ => Err(anyhow!("down")),
            };
            let status =
                stage.map(|stage| Status { process: word[1..2].parse().unwrap(), stage, report: <_>::default() });
            (SocketAddr::new(ip.parse().unwrap(), port), status)
        };
        let names = text.split('|').map(|name| ("name".to_owned(), name.split_whitespace().map(&mut reply).collect()));
        Survey { expected: 3, names: names.collect() }
    }

    #[test]
    fn a_cluster_is_created_only_by_the_first_of_all_the_empty_nodes() {
        for (text, expected) in [
            ("e1 e2 e3", "Found"),
            ("b1|e2|e3", "Found"),
            ("e1 x16|e2 e26|e3", "Found"),
            ("e1 x2 m3", "Join"),
            ("e1 m2 n3", "different clusters"),
            ("e1 e2 x3", "2 of 3"),
            ("e1 e2 e26", "2 of 3"),
            ("e1|e2|", "does not resolve"),
            ("e1 e2 e3|", "does not resolve"),
            ("e1 e2 e3 x4", "leads to 4"),
            ("b1 b2 e3", "another node"),
            ("e0 e1 e2", "another node"),
            ("e2 e3 e4", "not among"),
            ("e1 e2 f3", "one value"),
            ("e1 e2 j3", "join-only"),
        ] {
            let plan = format!("{:?}", survey(text).plan(1));
            assert!(plan.contains(expected), "{text}: {plan}");
        }
    }
}
