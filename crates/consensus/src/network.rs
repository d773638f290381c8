//! Implements openraft's network on our [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use portcullis_fault::Point;
use portcullis_lease::Fault;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::candidacy::{Candidacy, PADDING_BYTES, PreVote};
use crate::convert::{self, log_id, position, vote, wire_vote};
use crate::followers::{Follower, Followers};
use crate::heartbeat::Heartbeats;
use crate::leases::Leases;
use crate::log_store::LogStore;
use crate::peer::{Ballot, Request, Response, Transfer, TransferAnswer};
use crate::pipeline;
use crate::snapshot::{self, SnapshotData};
use crate::tiebreak::Tiebreak;
use crate::transport::{Traffic, Transport, TransportError};
use crate::types::{Peer, Types, Vote};

/// Makes connections to peers.
pub(crate) struct Network {
    pub(crate) me: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) tiebreak: Arc<Tiebreak>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) log: LogStore,
}

/// openraft's client of one peer.
pub(crate) struct Connection {
    link: Arc<Link>,
    /// The log to replicate; `None` for a client that sends only heartbeats or snapshots.
    log: Option<LogStore>,
    heartbeats: Heartbeats,
    tiebreak: Arc<Tiebreak>,
    candidacy: Arc<Candidacy>,
}

/// Sends requests to one peer.
pub(crate) struct Link {
    me: u64,
    pub(crate) to: u64,
    peer: Peer,
    transport: Arc<dyn Transport>,
    followers: Arc<Followers>,
    pub(crate) leases: Arc<Leases>,
}

impl Network {
    fn connection(&self, to: u64, peer: &Peer, log: Option<LogStore>) -> Connection {
        let link = Link {
            me: self.me,
            to,
            peer: peer.clone(),
            transport: Arc::clone(&self.transport),
            followers: Arc::clone(&self.followers),
            leases: Arc::clone(&self.leases),
        };
        Connection {
            link: Arc::new(link),
            log,
            heartbeats: Heartbeats::default(),
            tiebreak: Arc::clone(&self.tiebreak),
            candidacy: Arc::clone(&self.candidacy),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, Some(self.log.clone()))
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, None)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Connection {
        self.connection(target, node, None)
    }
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

    /// Sends a pre-vote as an entry would be sent. Falls back to a plain one if the peer rejects it, as releases before 0.3.0 do.
    async fn padded_pre_vote(&self, ballot: Ballot, timeout: Duration) -> Result<Response, RPCError<Types>> {
        let request = Request::PaddedPreVote(ballot.clone(), vec![0; PADDING_BYTES]);
        self.leases.points.wait(sent(&request)).await;
        match tokio::time::timeout(timeout, self.enqueue(codec::encode(&request))).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => self.call(RPCTypes::Vote, Request::PreVote(ballot), timeout).await,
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

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    /// Handles only heartbeats; entries go through [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        assert!(rpc.entries.is_empty(), "INVARIANT: a heartbeat carries no entries");
        self.heartbeats.send(&self.link, &rpc, &option).await
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<StreamAppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        match self.log.clone() {
            Some(log) => future::ready(Ok(pipeline::send(Arc::clone(&self.link), log, input))).boxed(),
            None => stream_append_sequential(self, input, option),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if let Response::Vote(answer) =
            self.link.call(RPCTypes::Vote, Request::Vote(convert::ballot(&rpc)), option.hard_ttl()).await?
        {
            if answer.granted {
                // Record the promise before openraft counts the vote, so that it is available when this node
                // becomes leader.
                let silent = Duration::from_nanos(answer.silent_ns);
                self.link.leases.promised(rpc.vote.leader_id.term, self.link.to, silent);
            }
            Ok(convert::vote_response(&answer))
        } else {
            Err(self.link.unexpected_reply())
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let ballot = convert::ballot(&rpc);
        let timeout = option.hard_ttl();
        let leases = &self.link.leases;
        let is_unfit = leases.verdict.demotion().is_some() || self.candidacy.is_too_slow(leases.sync_time());
        let response = match self.candidacy.pre_vote(Instant::now(), is_unfit) {
            PreVote::Skipped => return Err(self.link.unusable("is not asked for a vote yet, so that others go first")),
            PreVote::Padded if !leases.faults().has(Fault::PlainPreVote) => {
                self.link.padded_pre_vote(ballot, timeout).await?
            }
            PreVote::Padded | PreVote::Plain => {
                self.link.call(RPCTypes::Vote, Request::PreVote(ballot), timeout).await?
            }
        };
        if let Response::Vote(mut answer) = response {
            // openraft would pause this campaign in favour of a node with a longer log, which may be unable to lead.
            answer.last = None;
            answer.granted &= !self.tiebreak.has_withdrawn(Instant::now(), rpc.vote.leader_id.term);
            Ok(convert::vote_response(&answer))
        } else {
            Err(self.link.unexpected_reply())
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        snapshot::send(&self.link, vote, snapshot, cancel).await
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "any other reply is an error")]
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let transfer = Transfer {
            from: wire_vote(req.from_leader()),
            to: *req.to_node_id(),
            last: req.last_log_id().map(position),
        };
        match self.link.call(RPCTypes::TransferLeader, Request::TransferLeader(transfer), option.hard_ttl()).await? {
            Response::TransferLeader(TransferAnswer::Accepted) => Ok(Ok(())),
            Response::TransferLeader(TransferAnswer::VoteChanged { expected, actual }) => {
                Ok(Err(TransferLeaderError::VoteChanged { expected: vote(expected), actual: vote(actual) }))
            }
            Response::TransferLeader(TransferAnswer::NotFlushed { expected, actual }) => {
                let expected = expected.map(log_id);
                let actual = actual.map(log_id);
                Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual }))
            }
            _ => Err(self.link.unexpected_reply()),
        }
    }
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
        Request::Snapshot(_) => Point::TransportSnapshotBeforeSend,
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
        Request::Snapshot(_) => Point::TransportSnapshotReceived,
        Request::Application(_) => Point::TransportApplicationReceived,
    }
}
