//! Calls to other nodes, over gRPC.
//!
//! Each kind of traffic has its own connection to a peer, so that none waits behind another in a socket buffer. The control
//! connection carries heartbeats, votes, Confirm rounds, lease messages and forwarded revocations. The others are [`Queue`]s.

mod by_peer;
mod queue;

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{Traffic, Transport, TransportError};
use portcullis_model::{GroupId, NodeId};
use portcullis_node::{Node, ROOT_GROUP};
use portcullis_pki::tls::{CLUSTERS_DIFFER, Credentials};
use portcullis_wire::peer::CallRequest;
use portcullis_wire::peer::peer_client::PeerClient;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::connection::{CONNECT_TIMEOUT, ConnectError, Dial, Dialler};
use crate::dispatch::forward;
use crate::peer::sender;
use crate::serving::PEER_MESSAGE_BYTES_MAX;
use crate::{meter, peer, tls};
use by_peer::ByPeer;
use queue::Queue;

/// Keepalive interval, which detects idle connections that died in a partition.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection made by a [`Dial`] keeps the state of reset streams.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);
/// Maximum number of one-way messages queued per peer.
const NOTES_MAX: usize = 1_024;
/// Minimum interval between attempts to open a one-way stream.
const POST_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// A node's connections to its peers, opened on first use.
pub struct GrpcTransport {
    group: GroupId,
    links: Arc<Links>,
    /// Each group has streams of its own, so that a slow one delays no other.
    posts: ByPeer<Option<Post>>,
    queues: ByPeer<Vec<(Traffic, Arc<Queue>)>>,
}

/// The connections, which all groups of a node share.
struct Links {
    me: NodeId,
    /// The runtime that the transport was created in. It owns all connections, whichever runtime makes a call.
    runtime: Handle,
    way: Connector,
    node: OnceLock<Weak<Node>>,
    is_muted: AtomicBool,
    channels: ByPeer<Vec<(Purpose, Channel)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Control,
    Stream(Traffic),
    /// The calls of clients.
    Forwarding,
}

enum Connector {
    /// TCP without authentication.
    Plain,
    /// TCP with mutual TLS.
    Proven(Credentials),
    /// A custom dialer.
    Dialled(Dial),
}

/// A stream of one-way messages to a peer.
struct Post {
    notes: mpsc::Sender<CallRequest>,
    begun: Instant,
}

impl GrpcTransport {
    /// Creates a transport without TLS. Its connections will belong to the current runtime.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn new(me: NodeId) -> Arc<Self> {
        Self::make(me, Connector::Plain)
    }

    /// Like `new`, with mutual TLS.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn proving(me: NodeId, credentials: Credentials) -> Arc<Self> {
        Self::make(me, Connector::Proven(credentials))
    }

    pub fn dialling(me: NodeId, dial: Dial) -> Arc<Self> {
        Self::make(me, Connector::Dialled(dial))
    }

    fn make(me: NodeId, way: Connector) -> Arc<Self> {
        let links = Links {
            me,
            runtime: Handle::current(),
            way,
            node: OnceLock::new(),
            is_muted: AtomicBool::new(false),
            channels: ByPeer::default(),
        };
        Self::of(ROOT_GROUP, Arc::new(links))
    }

    fn of(group: GroupId, links: Arc<Links>) -> Arc<Self> {
        Arc::new(Self { group, links, posts: ByPeer::default(), queues: ByPeer::default() })
    }

    /// Returns a client for the calls that this node forwards to another.
    pub(crate) fn forwarding(&self, node: NodeId, address: &str) -> Result<PeerClient<Channel>, ConnectError> {
        self.check_unmuted(node)?;
        self.channel_for(node, address, Purpose::Forwarding).map(client)
    }

    fn caller(&self) -> (Option<Weak<Node>>, GroupId) {
        (self.links.node.get().cloned(), self.group)
    }

    /// Attaches the node, so that calls carry its cluster id. Until then they carry none.
    pub fn identify(&self, node: &Arc<Node>) {
        // Attaching a second node is a caller error; the first is kept.
        let _ = self.links.node.set(Arc::downgrade(node));
    }

    /// While muted, nothing is sent to other nodes: calls other than probes fail, and one-way messages are dropped.
    pub fn set_muted(&self, is_muted: bool) {
        self.links.is_muted.store(is_muted, Ordering::Release);
    }

    fn check_unmuted(&self, to: NodeId) -> Result<(), ConnectError> {
        if to != self.links.me && self.links.is_muted.load(Ordering::Acquire) {
            return Err(ConnectError::Muted(self.links.me));
        }
        Ok(())
    }

    fn cluster(&self) -> Vec<u8> {
        let node = self.links.node.get().and_then(Weak::upgrade);
        let encode = |node: Arc<Node>| Some(sender::encode(node.cluster()?, node.process().incarnation(self.group)));
        node.and_then(encode).unwrap_or_default()
    }

    /// Returns the control connection to a node.
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, ConnectError> {
        self.check_unmuted(node)?;
        self.channel_for(node, address, Purpose::Control)
    }

    /// Returns a connection, also while the transport is muted.
    fn channel_for(&self, node: NodeId, address: &str, purpose: Purpose) -> Result<Channel, ConnectError> {
        self.links.channels.with(node, address, |channels| {
            if let Some((_, channel)) = channels.iter().find(|(known, _)| *known == purpose) {
                return Ok(channel.clone());
            }
            let channel = self.new_channel(node, address, purpose)?;
            channels.push((purpose, channel.clone()));
            Ok(channel)
        })
    }

    fn queue(&self, node: NodeId, address: &str, traffic: Traffic) -> Result<Arc<Queue>, ConnectError> {
        self.check_unmuted(node)?;
        self.queues.with(node, address, |queues| {
            if let Some((_, queue)) = queues.iter().find(|(known, _)| *known == traffic) {
                return Ok(Arc::clone(queue));
            }
            let channel = self.channel_for(node, address, Purpose::Stream(traffic))?;
            let queue = Arc::new(Queue::start(&self.links.runtime, channel));
            queues.push((traffic, Arc::clone(&queue)));
            Ok(queue)
        })
    }

    fn new_channel(&self, node: NodeId, address: &str, purpose: Purpose) -> Result<Channel, ConnectError> {
        let mut endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        if purpose == Purpose::Forwarding {
            endpoint = endpoint
                .initial_stream_window_size(forward::WINDOWS.0)
                .initial_connection_window_size(forward::WINDOWS.1);
        }
        let endpoint = endpoint
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEP_ALIVE_EVERY)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let _within = self.links.runtime.enter();
        Ok(match &self.links.way {
            Connector::Plain => endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy(),
            // The dialer times the TCP connection and the handshake separately.
            Connector::Proven(credentials) => {
                endpoint.connect_with_connector_lazy(Dialler(tls::dial(credentials, node)?))
            }
            Connector::Dialled(dial) => {
                // Reset streams expire by the system clock, which the simulation does not control.
                let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT).http2_reset_stream_duration(REMEMBERED_FOR);
                endpoint.connect_with_connector_lazy(Dialler(Arc::clone(dial)))
            }
        })
    }

    pub(crate) fn request(&self, to: NodeId, body: Vec<u8>) -> CallRequest {
        CallRequest { cluster: self.cluster(), group: self.group.0, from: self.links.me.0, to: to.0, body }
    }

    fn call_on(
        &self,
        channel: Result<Channel, ConnectError>,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let address = address.to_owned();
        meter::called();
        let request = self.request(to, message);
        let node = self.caller();
        async move {
            let channel = channel.map_err(|error| not_connected(to, &address, &error))?;
            let mut request = Request::new(request);
            request.set_timeout(timeout);
            match tokio::time::timeout(timeout, client(channel).call(request)).await {
                Ok(Ok(answer)) => Ok(answer.into_inner().body),
                Ok(Err(status)) if !matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) => {
                    Err(failure(node, to, address, &status))
                }
                Ok(Err(_)) | Err(_) => Err(TransportError::TimedOut { to, waited: timeout }),
            }
        }
        .boxed()
    }

    /// Returns the queue of one-way messages to a peer, opening the stream if necessary.
    fn post(&self, node: NodeId, address: &str) -> Option<mpsc::Sender<CallRequest>> {
        self.check_unmuted(node).ok()?;
        self.posts.with(node, address, |current| {
            if let Some(post) = current {
                if !post.notes.is_closed() {
                    return Some(post.notes.clone());
                }
                // A stream that failed immediately is likely to fail again, so back off.
                if post.begun.elapsed() < POST_AGAIN_AFTER {
                    return None;
                }
            }
            let channel = self.channel(node, address).ok()?;
            let (post, notes) = mpsc::channel(NOTES_MAX);
            self.links.runtime.spawn(carry(channel, notes));
            *current = Some(Post { notes: post.clone(), begun: Instant::now() });
            Some(post)
        })
    }
}

/// Sends one-way messages on one stream until it fails. Messages still queued are lost; newer ones supersede them.
async fn carry(channel: Channel, notes: mpsc::Receiver<CallRequest>) {
    let mut client = PeerClient::new(channel);
    if let Err(status) = client.post(ReceiverStream::new(notes)).await {
        tracing::debug!(%status, "a stream of one-way messages failed");
    }
}

impl Transport for GrpcTransport {
    fn call(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.call_on(self.channel(to, address), to, address, message, timeout)
    }

    fn probe(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.call_on(self.channel_for(to, address, Purpose::Control), to, address, message, timeout)
    }

    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        meter::called();
        let reply = self.queue(to, address, traffic).map(|queue| queue.push(self.request(to, message)));
        let address = address.to_owned();
        let node = self.caller();
        async move {
            let reply = reply.map_err(|error| not_connected(to, &address, &error))?;
            let reply = reply.await.unwrap_or_else(|_| Err(Status::unavailable("this node is stopping")));
            reply.map_err(|status| failure(node, to, address, &status))
        }
        .boxed()
    }

    fn chunks_delivered(&self, to: NodeId, address: &str) -> u64 {
        self.queue(to, address, Traffic::Log).map_or(0, |queue| queue.receipts())
    }

    fn for_group(&self, group: GroupId) -> Option<Arc<dyn Transport>> {
        Some(Self::of(group, Arc::clone(&self.links)))
    }

    fn connect(&self, to: NodeId, address: &str) {
        // Open streams do not count as a use of their connections, which the next vote needs.
        self.links.channels.with(to, address, |_| ());
        // The one-way stream keeps the control connection open. An unusable address is reported by later calls to it.
        self.post(to, address);
        if let Ok(queue) = self.queue(to, address, Traffic::Log) {
            queue.connect();
        }
    }

    fn send(&self, to: NodeId, address: &str, note: Vec<u8>) {
        meter::noted();
        let Some(post) = self.post(to, address) else { return };
        // One-way messages are best effort, so drop this one if the queue is full.
        let _ = post.try_send(self.request(to, note));
    }
}

fn not_connected(to: NodeId, address: &str, error: &ConnectError) -> TransportError {
    TransportError::Unreachable { to, address: address.to_owned(), why: error.to_string() }
}

fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// Converts the error of a call. If it says that this node was removed, or its replica superseded, stops that.
fn failure(
    (node, group): (Option<Weak<Node>>, GroupId),
    to: NodeId,
    address: String,
    status: &Status,
) -> TransportError {
    let why = cause(status);
    if let Some(node) = node.and_then(|node| node.upgrade()) {
        if let Some(later) = sender::later_incarnation(status) {
            node.process().learn_incarnation(group, later);
        }
        // A node leaves another shard than the root when the directory says so.
        if group == ROOT_GROUP
            && let Some(left) = peer::says_removed(status)
        {
            node.shards().delete_when_stopped(left);
            node.stop_as_removed(why.clone());
        }
    }
    match status.code() {
        Code::FailedPrecondition => TransportError::Refused { to, why },
        _ if why.contains(CLUSTERS_DIFFER) => TransportError::Refused { to, why },
        _ => TransportError::Unreachable { to, address, why },
    }
}

/// The message of a status, never empty, followed by its root cause: a failed connection only says `tcp connect error` itself.
fn cause(status: &Status) -> String {
    let message = if status.message().is_empty() { status.code().description() } else { status.message() };
    let root = std::iter::successors(status.source(), |&error| error.source()).last().map(ToString::to_string);
    match root {
        Some(root) if !message.contains(&root) => format!("{message}: {root}"),
        Some(_) | None => message.to_owned(),
    }
}
