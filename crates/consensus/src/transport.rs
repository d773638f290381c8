//! How bytes reach other nodes: implemented by whoever owns the sockets.

use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_model::NodeId;

/// Why a call got no answer. Whether the other node acted on it is unknown, but for [`TransportError::Refused`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The node cannot be reached.
    #[error("node {to} at `{address}` cannot be reached: {why}")]
    Unreachable {
        /// Who.
        to: NodeId,
        /// Where.
        address: String,
        /// What the network said.
        why: String,
    },
    /// The node did not answer in time.
    #[error("node {to} did not answer within {waited:?}")]
    TimedOut {
        /// Who.
        to: NodeId,
        /// How long it was waited for.
        waited: Duration,
    },
    /// The node answered that it will not serve the call; it did nothing.
    #[error("node {to} refuses the call: {why}")]
    Refused {
        /// Who.
        to: NodeId,
        /// What it said.
        why: String,
    },
}

/// Kinds of traffic that must not wait for each other, nor delay heartbeats, votes and lease messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Traffic {
    /// Log entries and snapshots.
    Log,
    /// Small forwarded writes that add.
    Writes,
    /// Large forwarded writes.
    LargeWrites,
}

/// Calls to other nodes of the group.
pub trait Transport: Send + Sync + 'static {
    /// Sends a small message and waits for its answer, at most `timeout`. It never waits behind an enqueued message.
    fn call(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;

    /// Queues a message of any size and waits for its answer. The call has no deadline: it fails when the link stops making progress.
    ///
    /// Messages of [`Traffic::Log`] reach the node in the order of the calls to this function. A message may be skipped if its future
    /// is dropped.
    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;

    /// Opens any missing connection that an election or a new leader would need. Returns at once.
    fn connect(&self, _to: NodeId, _address: &str) {}

    /// Sends a note, which has no answer, behind those that were sent to the node before. Returns at once; the note may be
    /// lost, or arrive late.
    fn send(&self, to: NodeId, address: &str, note: Vec<u8>);
}
