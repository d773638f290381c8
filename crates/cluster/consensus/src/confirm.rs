//! Confirm rounds, by which a leader proves that it was still the leader when the round began.
//!
//! The leader records its commit index and asks every voter of the effective membership whether its vote is still the
//! one that elected this leader. Each voter replies from inside its Raft state. Once a majority of each voter set has
//! confirmed, no newer leader can have acknowledged a write before the round began, because it would have needed a vote
//! from one of the confirming voters. A reply is valid only for the round that it names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use portcullis_fault::{Fault, Point};
use portcullis_lease::round::is_majority;
use portcullis_model::NodeId;
use portcullis_storage::codec;

use crate::clock::Clock;
use crate::convert::wire_vote;
use crate::error::ReadError;
use crate::leadership::{self, Leadership};
use crate::leases::Leases;
use crate::peer::{Confirm, ConfirmAnswer, Request, Response, WireVote};
use crate::state_machine::Raft;
use crate::transport::Transport;
use crate::types::Membership;

pub(crate) struct Confirmer {
    pub(crate) me: u64,
    pub(crate) raft: Raft,
    pub(crate) leadership: Leadership,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) rounds: AtomicU64,
    /// The number of rounds that a majority has confirmed.
    pub(crate) confirmed: AtomicU64,
}

/// The leader's state at the start of a round.
struct Start {
    vote: WireVote,
    /// An index that covers all previously acknowledged writes; `None` until the leader has committed an entry in its
    /// own term.
    index: Option<u64>,
    membership: Membership,
}

impl Confirmer {
    pub(crate) fn new(
        me: u64,
        raft: Raft,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        leases: Arc<Leases>,
    ) -> Arc<Self> {
        Arc::new(Self {
            me,
            leadership: leadership::follow(&raft),
            raft,
            transport,
            clock,
            leases,
            rounds: AtomicU64::new(1),
            confirmed: AtomicU64::new(0),
        })
    }

    /// Confirms leadership and returns an index that covers all writes acknowledged before the call.
    pub(crate) async fn read_index(&self, timeout: Duration) -> Result<u64, ReadError> {
        if self.leases.faults().has(Fault::UnconfirmedReadIndex) {
            return self.start().await?.index.ok_or(ReadError::LeaderTooNew);
        }
        self.prove(timeout).await?.ok_or(ReadError::LeaderTooNew)
    }

    /// Confirms leadership, which also renews the right to grant leases. Returns an index that covers all writes
    /// acknowledged before the call, if this leader has committed an entry in its own term.
    pub(crate) async fn prove(&self, timeout: Duration) -> Result<Option<u64>, ReadError> {
        // The clocks must be read before this node checks its own vote and before it sends any request.
        let began_at = self.clock.read();
        let start = self.start().await?;
        let term = start.vote.term;
        if self.leases.verdict.is_silent(term) {
            return Err(ReadError::GivingWay);
        }
        let number = self.leases.begin_round(began_at, term, start.membership.get_joint_config().clone());
        let count = |voter: u64| {
            if let Some(number) = number {
                self.leases.confirmed(term, number, voter);
            }
        };
        count(self.me);
        let confirm = Confirm { vote: start.vote, round: self.rounds.fetch_add(1, Ordering::Relaxed) };
        let message = codec::encode(&Request::Confirm(confirm));
        self.leases.points.pass(Point::TransportConfirmBeforeSend);
        let mut confirmed_by = BTreeSet::from([self.me]);
        let others = start.membership.voter_ids().filter(|voter| *voter != self.me);
        let mut answers: FuturesUnordered<_> = others
            .filter_map(|voter| {
                let peer = start.membership.get_node(&voter)?;
                let call = self.transport.call(NodeId(voter), &peer.peer, message.clone(), timeout);
                Some(async move { (voter, call.await) })
            })
            .collect();
        loop {
            if is_majority(start.membership.get_joint_config(), &confirmed_by) {
                self.confirmed.fetch_add(1, Ordering::Relaxed);
                // Let the calls to distant voters finish. Cancelling a call resets its stream, and a connection that
                // receives replies on many reset streams is closed, along with all other calls in flight on it.
                tokio::spawn(async move { while answers.next().await.is_some() {} });
                return Ok(start.index);
            }
            let Some((voter, answer)) = answers.next().await else {
                return Err(ReadError::NoQuorum { reached: confirmed_by.len() });
            };
            let answer = answer.ok().and_then(|bytes| codec::decode::<Response>(&bytes).ok());
            if let Some(Response::Confirm(ConfirmAnswer { round, confirmed: true, .. })) = answer
                && round == confirm.round
            {
                confirmed_by.insert(voter);
                count(voter);
            }
        }
    }

    /// Replies to another node's Confirm request, from inside this node's Raft state.
    pub(crate) async fn answer(&self, confirm: Confirm) -> Result<ConfirmAnswer, ReadError> {
        self.leases.helps();
        let vote = self.raft.with_raft_state(|state| wire_vote(state.vote_ref())).await;
        let vote = vote.map_err(|_| ReadError::Stopped)?;
        let confirmed = confirm.vote.committed && vote == confirm.vote;
        Ok(ConfirmAnswer { round: confirm.round, confirmed, wall_ms: self.clock.wall().0 })
    }

    /// Reads the commit index and the vote atomically, before any request is sent.
    async fn start(&self) -> Result<Start, ReadError> {
        let me = self.me;
        let start = self.raft.with_raft_state(move |state| {
            let vote = wire_vote(state.vote_ref());
            let leads = state.server_state == ServerState::Leader && vote.committed && vote.node == me;
            // A commit index from an older term may be below what the leader of that term acknowledged.
            let committed = state.cluster_committed().filter(|id| id.committed_leader_id().term == vote.term);
            let index = committed.map(|id| id.index);
            (leads, vote, index, state.membership_state.effective().membership().clone())
        });
        match start.await.map_err(|_| ReadError::Stopped)? {
            (false, ..) => Err(ReadError::NotLeader),
            (true, vote, index, membership) => {
                // More may be committed than this leader knows, and forwarders may already have acknowledged those
                // writes.
                let answerable = self.leases.answerable(vote.term);
                let index = index.zip(answerable).map(|(committed, answerable)| committed.max(answerable));
                Ok(Start { vote, index, membership })
            }
        }
    }
}
