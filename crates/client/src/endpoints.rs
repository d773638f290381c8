//! The client's nodes and their selection by latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};

use tokio_rustls::TlsConnector;

use crate::client::OptionsError;
use crate::diagnosis::{ConnectionProblem, LastProblem};
use crate::{plain, tls};

/// The timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between keep-alive pings.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);
/// The timeout for a keep-alive ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The latency added to a node after a failed call, so that other nodes are preferred for a while.
const FAILURE_PENALTY: Duration = Duration::from_secs(1);

/// One node.
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    connector: Option<TlsConnector>,
    troubles: Arc<LastProblem>,
    /// The moving average of the response latency, in microseconds.
    distance_us: AtomicU64,
}

impl Node {
    pub(crate) fn new(address: &str, connector: Option<TlsConnector>) -> Result<Self, OptionsError> {
        let invalid = || OptionsError::Endpoint(address.to_owned());
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(invalid());
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|_| invalid())?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE_EVERY)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let troubles = Arc::default();
        let channel = match &connector {
            Some(connector) => tls::channel(&endpoint, connector.clone(), &troubles),
            None => plain::channel(&endpoint, &troubles),
        };
        Ok(Self { address: address.to_owned(), channel, connector, troubles, distance_us: AtomicU64::new(0) })
    }

    /// Returns the diagnosed problem with the latest connection, if any.
    pub(crate) fn trouble(&self) -> Option<ConnectionProblem> {
        self.troubles.newest()
    }

    /// Returns the same node with a separate connection that performs a full TLS handshake.
    pub(crate) fn with_new_connection(&self) -> Self {
        let connector = self.connector.as_ref().map(tls::without_sessions);
        let node = Self::new(&self.address, connector).expect("INVARIANT: the address was one before");
        node.distance_us.store(self.distance_us.load(Ordering::Relaxed), Ordering::Relaxed);
        node
    }

    pub(crate) fn answered_in(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let old = self.distance_us.load(Ordering::Relaxed);
        let new = if old == 0 { took } else { old - old / 8 + took / 8 };
        self.distance_us.store(new, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self) {
        let penalty = u64::try_from(FAILURE_PENALTY.as_micros()).unwrap_or(u64::MAX);
        let old = self.distance_us.load(Ordering::Relaxed);
        self.distance_us.store(old.saturating_add(penalty).min(10 * penalty), Ordering::Relaxed);
    }
}

/// Chooses the node for an attempt: `leader` if it is a known endpoint, otherwise the nodes in order of latency.
pub(crate) fn choose<'a>(nodes: &'a [Node], attempt: usize, leader: Option<&str>) -> &'a Node {
    if let Some(leader) = nodes.iter().find(|node| Some(node.address.as_str()) == leader) {
        return leader;
    }
    let mut order: Vec<&Node> = nodes.iter().collect();
    order.sort_by_key(|node| node.distance_us.load(Ordering::Relaxed));
    order[attempt % order.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_nearest_node_is_tried_first_unless_a_leader_is_named() {
        let nodes: Vec<Node> =
            ["a:1", "b:2", "c:3"].iter().filter_map(|address| Node::new(address, None).ok()).collect();
        nodes[0].answered_in(Duration::from_millis(30));
        nodes[1].answered_in(Duration::from_millis(1));
        nodes[2].answered_in(Duration::from_millis(10));
        let chosen = |attempt, leader| choose(&nodes, attempt, leader).address.clone();
        assert_eq!([0, 1, 2, 3].map(|attempt| chosen(attempt, None)), ["b:2", "c:3", "a:1", "b:2"]);
        assert_eq!(chosen(1, Some("a:1")), "a:1");
        assert_eq!(chosen(1, Some("elsewhere:9")), "c:3", "a leader that the client does not know");
        nodes[1].failed();
        assert_eq!(chosen(0, None), "c:3", "a failed node is deprioritized for a while");
    }
}
