//! The interface for sending bytes to other nodes, implemented by the layer that owns the sockets.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_model::{GroupId, NodeId};

/// An error from a call to another node. Except for [`TransportError::Refused`], the node may or may not have acted on
/// the call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    #[error("node {to} at `{address}` cannot be reached: {why}")]
    Unreachable { to: NodeId, address: String, why: String },
    #[error("node {to} did not answer within {waited:?}")]
    TimedOut { to: NodeId, waited: Duration },
    /// The node rejected the call without acting on it.
    #[error("node {to} refuses the call: {why}")]
    Refused { to: NodeId, why: String },
}

/// Kinds of traffic that must not wait for each other, nor delay heartbeats, votes and lease messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Traffic {
    /// Log entries and snapshots.
    Log,
    /// Small forwarded writes that add access.
    Writes,
    /// Large forwarded writes.
    LargeWrites,
}

/// Calls to other nodes of the group.
pub trait Transport: Send + Sync + 'static {
    /// Sends a small message and waits up to `timeout` for the reply. The message is never queued behind an enqueued
    /// one.
    fn call(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;

    /// Like [`Self::call`], but also works while the transport holds back this node's other messages.
    fn probe(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.call(to, address, message, timeout)
    }

    /// Queues a message of any size and waits for the reply. The call has no deadline: it fails when the link stops
    /// making progress.
    ///
    /// Messages of [`Traffic::Log`] reach the node in the order of the calls to this function. A message may be skipped
    /// if its future is dropped.
    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;

    /// Returns a count that rises whenever the node acknowledges a part of the [`Traffic::Log`] sent to it. It shows progress within
    /// a large message.
    fn chunks_delivered(&self, _to: NodeId, _address: &str) -> u64 {
        0
    }

    /// Returns a transport for another Raft group of the same node, if this one can serve several.
    fn for_group(&self, _group: GroupId) -> Option<Arc<dyn Transport>> {
        None
    }

    /// Opens any missing connection that an election or a new leader would need. Returns at once.
    fn connect(&self, _to: NodeId, _address: &str) {}

    /// Sends a one-way message, after those already sent to the node. Returns immediately; the message may be lost or
    /// delayed.
    fn send(&self, to: NodeId, address: &str, note: Vec<u8>);
}
