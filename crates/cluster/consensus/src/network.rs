//! Implements openraft's network on our [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use portcullis_lease::Fault;
use tokio::time::Instant;

use crate::candidacy::{Candidacy, PreVote};
use crate::convert::{self, log_id, position, vote, wire_vote};
use crate::followers::Followers;
use crate::heartbeat::Heartbeats;
use crate::leases::Leases;
use crate::link::Link;
use crate::log_store::LogStore;
use crate::peer::{Request, Response, Transfer, TransferAnswer};
use crate::pipeline;
use crate::snapshot;
use crate::snapshot_data::SnapshotData;
use crate::tiebreak::Tiebreak;
use crate::transport::Transport;
use crate::types::{Peer, Types, Vote};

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

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    /// Handles only heartbeats; entries go through [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        assert!(rpc.entries.is_empty(), "INVARIANT: a heartbeat carries no entries");
        let answer = self.heartbeats.send(&self.link, &rpc, &option).await?;
        convert::append_result(&answer, rpc.prev_log_id, rpc.prev_log_id).ok_or_else(|| self.link.unexpected_reply())
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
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
