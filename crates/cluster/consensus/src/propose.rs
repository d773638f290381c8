//! Proposing commands, and deciding when to acknowledge them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::alias::WriteResponderOf;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use portcullis_fault::Point;
use portcullis_lease::{Fault, Position};
use portcullis_machine::Envelope;
use portcullis_machine::command::{Adds, Command, Scope};
use portcullis_machine::shard::ShardCommand;
use portcullis_model::{NodeId, Verified};
use portcullis_storage::codec;
use tokio::sync::SetOnce;

use crate::convert::wire_vote;
use crate::group::Group;
use crate::leases::{Awaited, Listing, Ticket};
use crate::log_store::{leased, stored_id};
use crate::lookahead::{ProposalBasis, Proposing};
use crate::peer::WireVote;
use crate::snapshot::spawn_blocking;
use crate::types::{Ack, Acked, LogId, Peer, Proposal, Proposed, Reply, Types};

/// The delay between listing the sessions and appending the entry, in the mutant that reverses that order.
const APPENDED_LATE: Duration = Duration::from_secs(3);

/// A larger reply is returned only in the leader's response, because as a one-way message it would delay the lease
/// messages after it.
const LISTED_REPLY_BYTES_MAX: usize = 8 * 1_024;

/// A larger addition is part of a bulk load, which gains nothing by overtaking.
const OVERTAKING_BYTES_MAX: usize = 16 * 1_024;

/// Lease holders, as pairs of node and incarnation.
type Sessions = BTreeSet<(u64, u64)>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<(NodeId, Peer)>,
    },
    /// The command may or may not be applied. A retry is safe with an idempotency key.
    #[error("the outcome is unknown: the leader changed while the write was in progress")]
    Unknown,
    #[error("the node is stopping")]
    Stopped,
    /// Nothing was proposed.
    #[error("the proposal's basis may no longer hold")]
    Outdated,
}

impl Group {
    /// Proposes a stamped command and waits until it has reached the guarantee `ack`. Leader only. `forwarder` is the
    /// forwarder, if it may acknowledge the write directly.
    pub fn propose<'a>(
        &'a self,
        envelope: &'a Envelope,
        ack: Ack,
        forwarder: Option<(NodeId, Ticket)>,
    ) -> BoxFuture<'a, Result<Proposed, ProposeError>> {
        self.propose_watched(envelope, ack, forwarder, None, &|_| {})
    }

    /// Like [`Self::propose`]. Calls `when_delayed` with the entry's index if it is [delayed](crate::Reached::Delayed) before its answer.
    /// With a `basis`, the entry is appended only while that holds.
    pub fn propose_watched<'a, 'b: 'a>(
        &'a self,
        envelope: &'a Envelope,
        ack: Ack,
        forwarder: Option<(NodeId, Ticket)>,
        basis: Option<ProposalBasis<'b>>,
        when_delayed: &'a (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'a, Result<Proposed, ProposeError>> {
        async move {
            if self.leases.verdict.is_giving_way() {
                return Err(ProposeError::NotLeader { leader: None });
            }
            let command = Bytes::from(codec::encode(envelope));
            let may_overtake = may_overtake(envelope, command.len());
            let proposing = Proposing::new(command);
            let appended = &proposing.appended;
            let tells_repeated = self.leases.faults().has(Fault::OutcomeBeforeVisible);
            let (progress, committed, mut done) = if ack == Ack::Quorum || forwarder.is_some() || tells_repeated {
                let (progress, committed, done) = ProgressResponder::new();
                (progress, Some(committed), done)
            } else {
                let (progress, done) = ProgressResponder::complete_only();
                (progress, None, done)
            };
            let sessions = if self.leases.faults().has(Fault::ListedBeforeAppend) && forwarder.is_some() {
                let listed = self.leases.live();
                tokio::time::sleep(APPENDED_LATE).await;
                Some(listed)
            } else {
                None
            };
            self.send(&proposing, progress, basis).await?;
            self.leases.points.wait(Point::WriteProposed).await;
            let at_commit = async {
                let listed = forwarder.map(|forwarder| (forwarder, sessions.clone()));
                let (committed, is_notified) = self.notify_meanwhile(committed?, listed, appended).await;
                // A failed proposal is never reported as committed, only through `done`.
                let entry = leased(stored_id(&committed?));
                let is_notified_now = |reply: &Reply| ack == Ack::Quorum || reply.revision.0 < entry.index;
                if (ack == Ack::Quorum || tells_repeated)
                    && let Some(reply) = self.foresee(entry).await.filter(is_notified_now)
                {
                    self.leases.points.pass(Point::ForesightBeforeAnswer);
                    return Some(Proposed { reply, acked: Acked::Quorum });
                }
                if let Some((to, ticket)) = forwarder
                    && (is_notified || self.notify(to, ticket, entry, sessions).await)
                {
                    self.leases.send_committed(to, ticket);
                }
                None
            };
            let overtaking = async {
                self.leases.applying.may_be_slow().await;
                let entry = *appended.wait().await;
                self.until_delayed(entry.index).await;
                when_delayed(entry.index);
                if !may_overtake {
                    return std::future::pending().await;
                }
                Box::pin(self.overtaking_answer(&envelope.tenant, entry)).await
            };
            let is_speculated = ack == Ack::Quorum || forwarder.is_some() || tells_repeated;
            let early = tokio::select! {
                biased;
                done = &mut done => {
                    let decided = decided(done);
                    if is_speculated {
                        self.speculator.forget(decided.is_ok());
                    }
                    return decided;
                }
                Some(early) = at_commit => early,
                early = overtaking => early,
            };
            let speculator = is_speculated.then(|| Arc::clone(&self.speculator));
            let overtaker = Arc::clone(&self.overtaker);
            let answered = early.reply.clone();
            tokio::spawn(async move {
                let applied = decided(done.await).inspect(|applied| overtaker.verify(&answered, &applied.reply));
                speculator.inspect(|speculator| speculator.forget(applied.is_ok()));
            });
            Ok(early)
        }
        .boxed()
    }

    async fn send(
        &self,
        proposing: &Arc<Proposing>,
        progress: WriteResponderOf<Types>,
        basis: Option<ProposalBasis<'_>>,
    ) -> Result<(), ProposeError> {
        let proposal = Proposal { command: proposing.command.clone(), proposing: Some(Arc::clone(proposing)) };
        let sent = if let Some(basis) = basis {
            let send = |term| {
                let write = self.raft.write(proposal).responder(progress);
                let write =
                    if self.leases.faults().has(Fault::GuardInAnyTerm) { write } else { write.with_leader(term) };
                // This waits only if Raft's queue is full.
                tokio::task::unconstrained(write.into_future()).now_or_never()
            };
            self.announcements.send_on(basis, proposing, send).ok_or(ProposeError::Outdated)?
        } else {
            self.announcements.announce(proposing);
            self.raft.client_write_ff(proposal, Some(progress)).await
        };
        sent.map_err(|_| ProposeError::Stopped)
    }

    /// The speculator repeats the entries of all tenants. That may take long, and the write must be able to overtake them meanwhile.
    async fn foresee(&self, entry: Position) -> Option<Reply> {
        let mut turn = self.speculator.turn().await;
        spawn_blocking(move || turn.foresee(entry)).await.flatten()
    }

    /// Waits until a proposal is committed or has failed. Meanwhile, sends the forwarder its listing once the entry is
    /// appended. Returns the committed log ID, if any, and whether the listing was sent.
    async fn notify_meanwhile(
        &self,
        committed: impl Future<Output = Result<LogId, impl Sized>>,
        forwarder: Option<((NodeId, Ticket), Option<Sessions>)>,
        appended: &SetOnce<Position>,
    ) -> (Option<LogId>, bool) {
        let Some(((to, ticket), sessions)) = forwarder else {
            return (committed.await.ok(), false);
        };
        let notify = async {
            let entry = *appended.wait().await;
            self.notify(to, ticket, entry, sessions).await
        };
        tokio::pin!(committed, notify);
        tokio::select! {
            is_notified = &mut notify => (committed.await.ok(), is_notified),
            committed = &mut committed => (committed.ok(), false),
        }
    }

    /// Sends the forwarder the listing and outcome of an appended write. Returns whether it was sent.
    async fn notify(&self, to: NodeId, ticket: Ticket, entry: Position, sessions: Option<Sessions>) -> bool {
        if self.leases.is_fenced() {
            return false;
        }
        // The entry is in the log, so while this node leads in the entry's term, this is the membership as of the entry
        // or later.
        let me = self.me;
        let term = entry.epoch.0;
        let voters = self.raft.with_raft_state(move |state| {
            let leads = wire_vote(state.vote_ref()) == WireVote { term, node: me, committed: true };
            leads.then(|| state.membership_state.effective().membership().get_joint_config().clone())
        });
        let Ok(Some(voters)) = voters.await else { return false };
        let is_small = |reply: &Reply| codec::encode(reply).len() <= LISTED_REPLY_BYTES_MAX;
        let Some(reply) = self.foresee(entry).await.filter(is_small) else { return false };
        self.leases.send_listing(to, ticket, Listing { entry, voters, sessions, reply })
    }

    /// Starts tracking a write that is about to be sent to `leader`, so that this node can acknowledge it directly.
    /// Returns `None` unless the two are in different regions, since nothing would be gained.
    pub fn await_direct(&self, leader: &Peer, ticket: Ticket) -> Option<Awaited> {
        let own = self.leases.region()?;
        let is_far = leader.region.as_ref().is_some_and(|region| *region != own);
        is_far.then(|| self.leases.await_direct(ticket))
    }
}

/// Returns whether a write may be answered before it is applied. The node's own tasks, and the commands that manage the cluster, read
/// their results from the replica. So do restrictions, to learn whether SCIM is enabled. A schema must stay precompiled until it is
/// applied.
fn may_overtake(Envelope { actor, command, .. }: &Envelope, bytes: usize) -> bool {
    let declaration = command.declaration();
    let is_bulk = matches!(
        command,
        Command::WriteSchema(_) | Command::WriteModel(_) | Command::ApplyConfiguration(_) | Command::ImportRecords(_)
    ) || (declaration.adds == Adds::Only && bytes > OVERTAKING_BYTES_MAX);
    let enables_scim = matches!(command, Command::Idp(step) if matches!(**step, portcullis_machine::idp::IdpCommand::ConfigureScim(_)));
    let is_of_callers = matches!(declaration.scope, Scope::Tenant | Scope::Rights)
        || matches!(command, Command::CreateTenant(_) | Command::CreateStore(_));
    // A later copy may hold a revocation, and continues from this one.
    let is_copy = matches!(command, Command::Shard(step) if matches!(**step, ShardCommand::CopySystem(_)));
    is_copy || (actor.verified != Verified::Internal && !enables_scim && is_of_callers && !is_bulk)
}

fn decided<E>(done: Result<ClientWriteResult<Types>, E>) -> Result<Proposed, ProposeError> {
    match done {
        Ok(Ok(response)) => Ok(response.data.expect("INVARIANT: a command has a reply")),
        Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
            let leader = forward.leader_id.map(NodeId).zip(forward.leader_node);
            Err(ProposeError::NotLeader { leader })
        }
        Ok(Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        )) => Err(ProposeError::Unknown),
        // Consensus stopped while the proposal was in flight.
        Err(_) => Err(ProposeError::Stopped),
    }
}
