//! The nodes behind a client's endpoints. Each address of a DNS name is a node.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::Node;

/// The interval between lookups of a name, while the client is in use.
const LOOKUP_EVERY: Duration = Duration::from_secs(30);
/// The same after a failed attempt, which may mean that a node has moved.
const LOOKUP_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// A client's endpoints.
pub(crate) struct Endpoints {
    /// One node for each endpoint. It connects to whichever address of its host accepts.
    configured: Vec<Arc<Node>>,
    state: Mutex<State>,
    /// The number of names whose first lookup has not ended.
    unresolved: watch::Sender<usize>,
}

struct State {
    nodes: Arc<[Arc<Node>]>,
    /// When the latest lookups began.
    looked_up: Option<Instant>,
}

impl Endpoints {
    pub(crate) fn new(configured: Vec<Node>) -> Arc<Self> {
        let configured: Vec<Arc<Node>> = configured.into_iter().map(Arc::new).collect();
        let names = configured.iter().filter(|node| is_name(node)).count();
        let state = Mutex::new(State { nodes: configured.as_slice().into(), looked_up: None });
        Arc::new(Self { configured, state, unresolved: watch::Sender::new(names) })
    }

    /// Returns the same nodes with separate connections.
    pub(crate) fn with_new_connections(&self) -> Arc<Self> {
        let copy = Self::new(self.configured.iter().map(|node| node.with_new_connection()).collect());
        if *self.unresolved.borrow() == 0 {
            let state = self.state();
            let renew = |node: &Arc<Node>| match self.configured.iter().position(|own| Arc::ptr_eq(own, node)) {
                Some(index) => Arc::clone(&copy.configured[index]),
                None => Arc::new(node.with_new_connection()),
            };
            *copy.state() = State { nodes: state.nodes.iter().map(renew).collect(), looked_up: state.looked_up };
            copy.unresolved.send_replace(0);
        }
        copy
    }

    /// Returns the current nodes, in the order of their endpoints. There is at least one.
    pub(crate) fn nodes(&self) -> Arc<[Arc<Node>]> {
        Arc::clone(&self.state().nodes)
    }

    /// Starts the lookups that are due. Waits only for the first lookup of each name, and at most for `patience`.
    pub(crate) async fn resolve(self: &Arc<Self>, patience: Duration) {
        self.look_up_if_older(LOOKUP_EVERY);
        if *self.unresolved.borrow() > 0 {
            let mut unresolved = self.unresolved.subscribe();
            // Until its lookup ends, a name is one node.
            let _ = tokio::time::timeout(patience, unresolved.wait_for(|names| *names == 0)).await;
        }
    }

    /// Records that an attempt on `node` failed.
    pub(crate) fn failed(self: &Arc<Self>, node: &Node) {
        node.failed();
        self.look_up_if_older(LOOKUP_AFTER_FAILURE);
    }

    fn look_up_if_older(self: &Arc<Self>, age: Duration) {
        let mut state = self.state();
        if state.looked_up.is_some_and(|at| at.elapsed() < age) {
            return;
        }
        let is_first = state.looked_up.replace(Instant::now()).is_none();
        drop(state);
        for name in self.configured.iter().filter(|node| is_name(node)) {
            let endpoints = Arc::clone(self);
            let name = name.endpoint.clone();
            tokio::spawn(async move {
                // A failed lookup keeps the known addresses. Without any, connecting reports the error.
                if let Ok(addresses) = tokio::net::lookup_host(name.clone()).await {
                    endpoints.set_addresses(&name, addresses.collect());
                }
                if is_first {
                    endpoints.unresolved.send_modify(|names| *names -= 1);
                }
            });
        }
    }

    /// Replaces the nodes of one endpoint. Those whose address remains keep their connection.
    pub(crate) fn set_addresses(&self, endpoint: &str, mut addresses: Vec<SocketAddr>) {
        let mut seen = std::collections::BTreeSet::new();
        addresses.retain(|address| seen.insert(*address));
        // One IPv4 and one IPv6 address, as `localhost` has, are the same host.
        let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
        let is_one_host = ipv4 <= 1 && addresses.len() - ipv4 <= 1;
        let mut state = self.state();
        let mut nodes: Vec<Arc<Node>> = Vec::new();
        for configured in &self.configured {
            let known = state.nodes.iter().filter(|node| node.endpoint == configured.endpoint);
            if nodes.iter().any(|node| node.endpoint == configured.endpoint) {
                continue;
            }
            if configured.endpoint != endpoint {
                nodes.extend(known.cloned());
            } else if is_one_host {
                nodes.push(Arc::clone(configured));
            } else {
                for address in &addresses {
                    let kept = known.clone().find(|node| node.address == Some(*address));
                    nodes.push(kept.map_or_else(|| Arc::new(configured.at(*address)), Arc::clone));
                }
            }
        }
        state.nodes = nodes.into();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_name(node: &Node) -> bool {
    node.endpoint.parse::<SocketAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_address_of_a_name_is_a_node() {
        let endpoints =
            Endpoints::new(["localhost:1", "127.0.0.9:1"].map(|name| Node::new(name, None).unwrap()).into());
        let labels_after = |addresses: &[&str]| {
            endpoints.set_addresses("localhost:1", addresses.iter().map(|text| text.parse().unwrap()).collect());
            endpoints.nodes().iter().map(|node| node.label.clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            labels_after(&["127.0.0.1:1", "127.0.0.2:1", "127.0.0.1:1"]),
            ["localhost:1 (127.0.0.1)", "localhost:1 (127.0.0.2)", "127.0.0.9:1"]
        );
        let second = Arc::clone(&endpoints.nodes()[1]);
        assert!(second.is_at("127.0.0.2:1") && !second.is_at("localhost:1"));
        assert_eq!(
            labels_after(&["127.0.0.2:1", "127.0.0.3:1"]),
            ["localhost:1 (127.0.0.2)", "localhost:1 (127.0.0.3)", "127.0.0.9:1"]
        );
        assert!(Arc::ptr_eq(&second, &endpoints.nodes()[0]), "an address that remains keeps its connection");
        assert_eq!(labels_after(&["[::1]:1", "127.0.0.1:1"]), ["localhost:1", "127.0.0.9:1"]);
    }
}
