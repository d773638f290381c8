//! Requests to one peer, and their failpoints.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, future};
use openraft::RPCTypes;
use openraft::errors::{RPCError, Timeout, Unreachable};
use portcullis_fault::Point;
use portcullis_model::NodeId;
use portcullis_storage::codec;

use crate::candidacy::PADDING_BYTES;
use crate::followers::{Follower, Followers};
use crate::leases::Leases;
use crate::peer::{Ballot, Request, Response};
use crate::transport::{Traffic, Transport, TransportError};
use crate::types::{Peer, Types};

/// Sends requests to one peer.
pub(crate) struct Link {
    pub(crate) me: u64,
    pub(crate) to: u64,
    pub(crate) peer: Peer,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) leases: Arc<Leases>,
}

impl Link {
    /// Sends a small request and waits for its reply.
    pub(crate) async fn call(
        &self,
        kind: RPCTypes,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, RPCError<Types>> {
        self.leases.points.wait(sent(&request)).await;
        let to = NodeId(self.to);
        let reply = self.transport.call(to, &self.peer.peer, codec::encode(&request), timeout).await;
        decoded(to, reply).map_err(|error| self.failed(kind, &error))
    }

    /// Queues an encoded append or snapshot part; see [`Transport::enqueue`]. Fails while this leader gives way, because either
    /// would restart the peer's election timer.
    pub(crate) fn enqueue(&self, message: Vec<u8>) -> BoxFuture<'static, Result<Response, TransportError>> {
        let to = NodeId(self.to);
        if self.leases.verdict.is_giving_way() {
            let address = self.peer.peer.clone();
            let why = "this leader is giving way".to_owned();
            return future::ready(Err(TransportError::Unreachable { to, address, why })).boxed();
        }
        self.transport.enqueue(to, &self.peer.peer, Traffic::Log, message).map(move |reply| decoded(to, reply)).boxed()
    }

    /// Sends a pre-vote as an entry would be sent.
    pub(crate) async fn padded_pre_vote(&self, ballot: Ballot, timeout: Duration) -> Result<Response, RPCError<Types>> {
        let request = Request::PaddedPreVote(ballot, vec![0; PADDING_BYTES]);
        self.leases.points.wait(sent(&request)).await;
        match tokio::time::timeout(timeout, self.enqueue(codec::encode(&request))).await {
            Ok(reply) => reply.map_err(|error| self.failed(RPCTypes::Vote, &error)),
            Err(_) => Err(self.timed_out(RPCTypes::Vote, timeout)),
        }
    }

    /// Reads or updates what the leader of `term` has observed of the peer.
    pub(crate) fn follower<T>(&self, term: u64, visit: impl FnOnce(&mut Follower) -> T) -> T {
        self.followers.with(term, self.to, visit)
    }

    pub(crate) fn failed(&self, action: RPCTypes, error: &TransportError) -> RPCError<Types> {
        match error {
            TransportError::TimedOut { waited, .. } => self.timed_out(action, *waited),
            TransportError::Unreachable { .. } | TransportError::Refused { .. } => {
                RPCError::Unreachable(Unreachable::new(error))
            }
        }
    }

    pub(crate) fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RPCError<Types> {
        Timeout { action, id: self.me, target: self.to, timeout }.into()
    }

    pub(crate) fn unexpected_reply(&self) -> RPCError<Types> {
        self.unusable("sent an unexpected reply")
    }

    /// A follower that has lost entries may have lost its vote too, so it is not silently caught up. If openraft saw the conflict, it
    /// would retry without a pause.
    pub(crate) fn reverted(&self) -> RPCError<Types> {
        self.unusable("lacks entries that it has acknowledged")
    }

    /// An error after which openraft pauses and tries again.
    pub(crate) fn unusable(&self, problem: &str) -> RPCError<Types> {
        RPCError::Unreachable(Unreachable::from_string(format!("node {} {problem}", self.to)))
    }
}

fn decoded(to: NodeId, reply: Result<Vec<u8>, TransportError>) -> Result<Response, TransportError> {
    codec::decode(&reply?).map_err(|error| TransportError::Refused { to, why: error.to_string() })
}

/// Returns the failpoint before a request is sent.
fn sent(request: &Request) -> Point {
    match request {
        Request::Append(_) => Point::TransportAppendBeforeSend,
        Request::Vote(_) => Point::TransportVoteBeforeSend,
        Request::PreVote(_) | Request::PaddedPreVote(..) => Point::TransportPreVoteBeforeSend,
        Request::TransferLeader(_) => Point::TransportTransferBeforeSend,
        Request::Confirm(_) => Point::TransportConfirmBeforeSend,
        Request::ReadIndex => Point::TransportReadIndexBeforeSend,
        Request::Snapshot(_) | Request::CompressedSnapshot(_) => Point::TransportSnapshotBeforeSend,
        Request::Application(_) => Point::TransportApplicationBeforeSend,
    }
}

/// Returns the failpoint after a request is received.
pub(crate) fn received(request: &Request) -> Point {
    match request {
        Request::Append(_) => Point::TransportAppendReceived,
        Request::Vote(_) => Point::TransportVoteReceived,
        Request::PreVote(_) | Request::PaddedPreVote(..) => Point::TransportPreVoteReceived,
        Request::TransferLeader(_) => Point::TransportTransferReceived,
        Request::Confirm(_) => Point::TransportConfirmReceived,
        Request::ReadIndex => Point::TransportReadIndexReceived,
        Request::Snapshot(_) | Request::CompressedSnapshot(_) => Point::TransportSnapshotReceived,
        Request::Application(_) => Point::TransportApplicationReceived,
    }
}
