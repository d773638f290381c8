//! One node: its connection, its latency and its recent failures.

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::diagnosis::{ConnectionProblem, LastProblem};
use crate::error::OptionsError;
use crate::forwarded::Forwarded;
use crate::tls::Connector;
use crate::{plain, tls};

/// The timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between keep-alive pings.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);
/// The timeout for a keep-alive ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long other nodes are preferred after a failure. It doubles with each trial, up to [`AVOID_MAX`].
const AVOID_MIN: Duration = Duration::from_secs(2);
/// The longest time between two trials of a node that keeps failing.
const AVOID_MAX: Duration = Duration::from_secs(30);
/// The shortest wait for a decision before a second node is asked.
pub(crate) const HEDGE_DELAY_MIN: Duration = Duration::from_millis(20);

/// One node.
pub(crate) struct Node {
    /// The configured `host:port`. TLS verifies this host.
    pub(crate) endpoint: String,
    /// The address to connect to, if the host has several.
    pub(crate) address: Option<SocketAddr>,
    /// The name that distinguishes this node from the client's others.
    pub(crate) label: String,
    pub(crate) channel: Channel,
    pub(crate) forwarded: Forwarded,
    connector: Option<Connector>,
    pub(crate) troubles: Arc<LastProblem>,
    record: Mutex<Record>,
}

#[derive(Clone, Copy, Default)]
struct Record {
    /// The moving average of the latency of all calls. It is zero before the first response.
    latency: Duration,
    /// The same for decisions only, which are much faster than writes.
    decision_latency: Duration,
    /// Set from a failure to the next response: until when the node is avoided, and the length of that period.
    avoided: Option<(Instant, Duration)>,
    /// Whether a failed connection has been logged since the last response.
    is_reported: bool,
}

impl Node {
    pub(crate) fn new(endpoint: &str, connector: Option<Connector>) -> Result<Self, OptionsError> {
        Self::connect(endpoint, None, connector)
    }

    /// Returns the node at one address of this node's host.
    pub(crate) fn at(&self, address: SocketAddr) -> Self {
        Self::connect(&self.endpoint, Some(address), self.connector.clone())
            .expect("INVARIANT: the endpoint was valid before")
    }

    /// Returns the same node with a separate connection that performs a full TLS handshake.
    pub(crate) fn with_new_connection(&self) -> Self {
        let connector = self.connector.as_ref().map(tls::without_sessions);
        let node =
            Self::connect(&self.endpoint, self.address, connector).expect("INVARIANT: the endpoint was valid before");
        *node.record() = *self.record();
        node
    }

    fn connect(
        endpoint: &str,
        address: Option<SocketAddr>,
        connector: Option<Connector>,
    ) -> Result<Self, OptionsError> {
        let invalid = || OptionsError::Endpoint(endpoint.to_owned());
        let (host, port) = endpoint.rsplit_once(':').ok_or_else(invalid)?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(invalid());
        }
        let settings = Endpoint::from_shared(format!("http://{endpoint}"))
            .map_err(|_| invalid())?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE_EVERY)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let troubles = Arc::default();
        let channel = match &connector {
            Some(connector) => tls::channel(&settings, address, connector.clone(), &troubles),
            None => plain::channel(&settings, address, &troubles),
        };
        let label = address.map_or_else(|| endpoint.to_owned(), |address| format!("{endpoint} ({})", address.ip()));
        let endpoint = endpoint.to_owned();
        let record = Mutex::default();
        Ok(Self { endpoint, address, label, channel, forwarded: Forwarded::default(), connector, troubles, record })
    }

    /// Returns the diagnosed problem with the latest connection, if any.
    pub(crate) fn trouble(&self) -> Option<ConnectionProblem> {
        self.troubles.newest()
    }

    /// Returns whether this is the node that advertises `address`.
    pub(crate) fn is_at(&self, address: &str) -> bool {
        self.address.map_or(self.endpoint == address, |own| address.parse() == Ok(own))
    }

    /// Returns whether the node is avoided, and its latency. Lower is better.
    pub(crate) fn rank(&self, now: Instant) -> (bool, Duration) {
        let record = self.record();
        (record.avoided.is_some_and(|(until, _)| now < until), record.latency)
    }

    /// Returns how long to wait for this node's decision before asking another.
    pub(crate) fn hedge_delay(&self) -> Duration {
        (self.record().decision_latency * 2).max(HEDGE_DELAY_MIN)
    }

    /// Records the start of an attempt. If it is the trial of a node that had failed, other calls keep away meanwhile.
    pub(crate) fn attempted(&self, now: Instant) {
        let mut record = self.record();
        if let Some((_, period)) = record.avoided.filter(|(until, _)| now >= *until) {
            let period = (period * 2).min(AVOID_MAX);
            record.avoided = Some((now + period, period));
        }
    }

    pub(crate) fn answered_in(&self, took: Duration, is_decision: bool) {
        let average = |old: Duration| if old.is_zero() { took } else { (old * 7 + took) / 8 };
        let mut record = self.record();
        record.avoided = None;
        record.is_reported = false;
        record.latency = average(record.latency);
        if is_decision {
            record.decision_latency = average(record.decision_latency);
        }
    }

    /// Records an error that any node would have returned.
    pub(crate) fn refused(&self) {
        let mut record = self.record();
        record.avoided = None;
        record.is_reported = false;
    }

    /// Logs the first of a series of failed connections, which the other nodes would otherwise hide. Returns whether it did.
    pub(crate) fn report_unreachable(&self, status: &Status) -> bool {
        // A status that the node sent has no source.
        let is_first = status.source().is_some() && !std::mem::replace(&mut self.record().is_reported, true);
        if is_first {
            let cause = self.trouble().map_or_else(|| status.message().to_owned(), |problem| problem.to_string());
            tracing::warn!(node = self.label, cause, "cannot reach a Portcullis node");
        }
        is_first
    }

    pub(crate) fn failed(&self) {
        let mut record = self.record();
        let period = record.avoided.map_or(AVOID_MIN, |(_, period)| period);
        record.avoided = Some((Instant::now() + period, period));
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Fingerprint;
    use portcullis_wire::v1::StatusRequest;
    use portcullis_wire::v1::cluster_client::ClusterClient;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::TrustBundle;

    #[tokio::test]
    async fn an_unreachable_node_is_reported_once_until_it_answers() {
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let node = Node::new(&closed.to_string(), None).unwrap();
        let failure = ClusterClient::new(node.channel.clone()).status(StatusRequest {}).await.unwrap_err();
        assert!(!node.report_unreachable(&Status::unavailable("no leader")));
        assert_eq!([(); 2].map(|()| node.report_unreachable(&failure)), [true, false]);
        node.refused();
        assert!(node.report_unreachable(&failure));
    }

    #[tokio::test]
    async fn a_node_at_one_address_keeps_the_name_of_its_host_for_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connector = TrustBundle::Fingerprint(Fingerprint([0; 32])).connector(None).unwrap();
        let node = Node::new("localhost:1", Some(connector)).unwrap().at(listener.local_addr().unwrap());
        let mut cluster = ClusterClient::new(node.channel.clone());
        let client_hello = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut bytes = vec![0; 4_096];
            let length = stream.read(&mut bytes).await.unwrap();
            String::from_utf8_lossy(&bytes[..length]).into_owned()
        };
        let (result, client_hello) = tokio::join!(cluster.status(StatusRequest {}), client_hello);
        assert!(result.is_err() && client_hello.contains("localhost"));
    }
}
