//! `portcullis.peer.v1.Peer`: calls from other nodes.

mod exchange;
pub(crate) mod sender;

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::AnswerError;
use portcullis_model::{GroupId, NodeId};
use portcullis_node::{Node, TypeErased};
use portcullis_wire::Domain;
use portcullis_wire::peer::peer_server::Peer;
use portcullis_wire::peer::{CallRequest, CallResponse, ExchangeRequest, ForwardPart, PostResponse, forward_part};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::{ErrorDetails, StatusExt};

use crate::dispatch::forward;
use crate::{ConnectionInfo, Dispatcher, error};

/// The error reason that informs a node that it was removed.
const REMOVED: &str = "NODE_REMOVED";
/// The key in its metadata for the shards whose data the node deletes. A node that was down gets no directory any more.
const LEFT: &str = "left-shards";
/// The most shards that it names, so that it fits in a header.
const LEFT_MAX: usize = 1_000;

#[derive(Clone)]
pub(crate) struct Service {
    /// The replica of the root.
    pub(crate) node: TypeErased<Arc<Node>>,
    /// Answers forwarded calls, if this node serves clients.
    pub(crate) dispatcher: Option<Arc<Dispatcher>>,
    /// Whether the listener has stopped. A stream of one-way messages would otherwise keep it open.
    pub(crate) stopped: watch::Receiver<bool>,
    /// Whether peers must authenticate with a certificate.
    pub(crate) proves: bool,
}

#[tonic::async_trait]
impl Peer for Service {
    type ExchangeStream = exchange::Responses;
    type ForwardStream = forward::Parts;

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let body = self.answer(peer_of(&request), request.into_inner()).await?;
        Ok(Response::new(CallResponse { body }))
    }

    async fn exchange(
        &self,
        request: Request<Streaming<ExchangeRequest>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        Ok(Response::new(exchange::serve(self.clone(), peer_of(&request), request.into_inner())))
    }

    async fn forward(&self, request: Request<Streaming<ForwardPart>>) -> Result<Response<Self::ForwardStream>, Status> {
        let peer = peer_of(&request);
        let mut parts = request.into_inner();
        let Some(forward_part::Kind::Request(mut head)) = parts.message().await?.and_then(|part| part.kind) else {
            return Err(Status::invalid_argument("the call has no head"));
        };
        let route = head.route.take().unwrap_or_default();
        self.check_certificate(peer, route.from)?;
        let addressee = self.addressee(&route)?;
        self.check_member(&addressee, route.from)?;
        let dispatcher = self.dispatcher.clone().ok_or_else(|| Status::unimplemented("this node serves no clients"))?;
        Box::pin(forward::serve(dispatcher, head, parts)).await
    }

    async fn post(&self, request: Request<Streaming<CallRequest>>) -> Result<Response<PostResponse>, Status> {
        let peer_of = peer_of(&request);
        let mut grace = RetirementGrace::default();
        let mut notes = request.into_inner();
        let mut stopped = self.stopped.clone();
        loop {
            let note = tokio::select! {
                note = notes.message() => note?,
                _ = stopped.wait_for(|stopped| *stopped) => return Err(Status::unavailable("the node is stopping")),
            };
            let Some(note) = note else { return Ok(Response::new(PostResponse {})) };
            self.check_certificate(peer_of, note.from)?;
            let addressee = self.addressee(&note)?;
            if grace.are_over(Instant::now(), || self.check_member(&addressee, note.from).is_err()) {
                return Err(Status::failed_precondition(format!("node id {} is retired", note.from)));
            }
            let received = addressee.receive(NodeId(note.from), &note.body);
            received.map_err(|error| Status::invalid_argument(error.to_string()))?;
        }
    }
}

/// How long one-way messages are still accepted from a retired node. It may hold a lease for that long, and its
/// registrations still matter.
const RETIREMENT_GRACE: Duration = Duration::from_secs(90);
/// How often to check whether the sender of a one-way stream has been retired.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The grace period of a one-way stream that was open when its sender was retired.
#[derive(Default)]
struct RetirementGrace {
    checked_at: Option<Instant>,
    retired: Option<Instant>,
}

impl RetirementGrace {
    /// Returns whether the sender is retired and its grace period has ended.
    fn are_over(&mut self, now: Instant, is_retired: impl FnOnce() -> bool) -> bool {
        if self.checked_at.is_none_or(|checked_at| now >= checked_at + CHECK_EVERY) {
            self.checked_at = Some(now);
            self.retired = is_retired().then(|| self.retired.unwrap_or(now));
        }
        self.retired.is_some_and(|retired| now >= retired + RETIREMENT_GRACE)
    }
}

impl Service {
    async fn answer(&self, peer: Option<NodeId>, request: CallRequest) -> Result<Vec<u8>, Status> {
        self.check_certificate(peer, request.from)?;
        let addressee = self.addressee(&request)?;
        self.check_member(&addressee, request.from)?;
        addressee.answer(NodeId(request.from), &request.body).await.map_err(|error| match error {
            AnswerError::GateClosed { .. } => Status::failed_precondition(error.to_string()),
            AnswerError::Malformed(_) => Status::invalid_argument(error.to_string()),
            AnswerError::Snapshot(_) | AnswerError::Stopped => Status::unavailable(error.to_string()),
        })
    }

    /// Refuses a node that has left the addressed shard, or the cluster, which only the root knows.
    fn check_member(&self, addressee: &Node, from: u64) -> Result<(), Status> {
        check_sender(addressee, from)?;
        if addressee.is_root() { Ok(()) } else { check_sender(&self.node, from) }
    }

    /// Returns the replica that a call is for. Rejects calls addressed to another cluster, group or node.
    fn addressee(&self, request: &CallRequest) -> Result<TypeErased<Arc<Node>>, Status> {
        let own = self.node.cluster();
        let (theirs, incarnation) = sender::decode(&request.cluster).unzip();
        match (own, theirs) {
            (Some(own), Some(theirs)) if own == theirs => {}
            (Some(own), Some(theirs)) => {
                return Err(Status::failed_precondition(format!(
                    "the cluster identities differ: this is a node of cluster {own}, and the call is from cluster {theirs}"
                )));
            }
            // A node must not vote or follow before the cluster has admitted it under its id.
            (None, _) => return Err(Status::failed_precondition("this node belongs to no cluster yet")),
            (_, None) => return Err(Status::failed_precondition("the call has no cluster id")),
        }
        if request.to != self.node.id().0 {
            return Err(Status::failed_precondition(format!(
                "this is node {}, and the call is for node {}",
                self.node.id(),
                request.to
            )));
        }
        let incarnation = incarnation.unwrap_or_default();
        let latest = self.node.process().learn_incarnation(GroupId(request.group), incarnation);
        if latest > incarnation {
            // A node outside the root would only wait for a directory.
            check_sender(&self.node, request.from)?;
            return Err(sender::superseded(request.group, latest));
        }
        let is_root = request.group == self.node.group_id().0;
        let replica = if is_root {
            Some(self.node.clone())
        } else {
            self.node.process().replica(GroupId(request.group)).map(TypeErased::from)
        };
        let replica = replica.filter(|replica| !replica.is_superseded());
        replica.ok_or_else(|| Status::failed_precondition(format!("this node has no group {}", request.group)))
    }

    /// Rejects calls from a node that presented no certificate, or that of another node.
    fn check_certificate(&self, peer: Option<NodeId>, from: u64) -> Result<(), Status> {
        match peer {
            _ if !self.proves => Ok(()),
            Some(peer) if peer.0 == from => Ok(()),
            Some(peer) => Err(Status::permission_denied(format!(
                "the call claims to be from node {from}, but the certificate belongs to node {peer}"
            ))),
            None => Err(Status::permission_denied("the peer presented no certificate")),
        }
    }
}

/// Rejects calls from a retired node once it is no longer a voter.
fn check_sender(node: &Node, from: u64) -> Result<(), Status> {
    let from = NodeId(from);
    match node.is_excluded(from) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let why =
                format!("node id {from} is retired: move the node's data folder aside and let it join under a new id");
            // While its removal is in progress, the other nodes may still need its vote.
            if !node.has_left(from) {
                return Err(error::status(Code::FailedPrecondition, "NODE_RETIRED", why));
            }
            let directory = node.process().directory();
            let left: Vec<String> = directory.left_by(from).rev().take(LEFT_MAX).map(|it| it.id.to_string()).collect();
            let details = ErrorDetails::with_error_info(REMOVED, Domain::NAME, [(LEFT.to_owned(), left.join(","))]);
            Err(Status::with_error_details(Code::FailedPrecondition, why, details))
        }
        Err(error) => Err(Status::failed_precondition(error.to_string())),
    }
}

/// Returns the shards that this node has left, if the status says that it was removed from the cluster.
pub(crate) fn says_removed(status: &Status) -> Option<Vec<GroupId>> {
    let info = status.get_details_error_info().filter(|info| info.reason == REMOVED)?;
    let ids = info.metadata.get(LEFT).into_iter().flat_map(|ids| ids.split(','));
    Some(ids.filter_map(|id| id.parse().ok().map(GroupId)).collect())
}

/// Returns the node id from the connection's certificate.
fn peer_of<T>(request: &Request<T>) -> Option<NodeId> {
    request.extensions().get::<ConnectionInfo>()?.node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_node_is_accepted_until_its_lease_must_have_expired() {
        let (mut grace, begun) = (RetirementGrace::default(), Instant::now());
        assert!(!grace.are_over(begun, || false));
        assert!(!grace.are_over(begun, || unreachable!("the result is cached")));
        let retired = begun + CHECK_EVERY;
        assert!(!grace.are_over(retired, || true));
        assert!(!grace.are_over(retired + RETIREMENT_GRACE - CHECK_EVERY, || true));
        assert!(grace.are_over(retired + RETIREMENT_GRACE, || true));
    }
}
