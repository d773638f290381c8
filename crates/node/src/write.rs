//! Writes: to the leader, wherever it is.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{
    Ack, Acked, CallError, Group, ProposeError, Proposed, ReadError, Reply, Ticket, Timing, Traffic, TransportError,
};
use portcullis_fault::Point;
use portcullis_lease::Fault;
use portcullis_machine::{Outcome, Refusal};
use portcullis_model::{NodeId, Revision, TenantId, limit};
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::draft::{Action, Adds, Draft};
use crate::health::LowDisk;
use crate::internal::{Answer, Message};
use crate::node::Node;
use crate::quota::{Load, OverQuota};
use crate::turnstile::{Crowded, Place, Places};
use crate::write_budget::{Permit, SMALL_WRITE_BYTES_MAX};

/// How long a write waits before it looks for a leader again.
const LEADER_PAUSE: Duration = Duration::from_millis(20);

/// How many entries may wait to become visible before what adds is refused. What takes away never is.
const PENDING_MAX: u64 = 10_000;

/// How long a write that adds may wait for its turn at the leader before it is refused.
const TURN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a deletion of many relationships may, before it goes on all the same. Other removals never wait.
const URGENT_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a write that was answered is taken to hold up others at the most.
const VISIBLE_TIMEOUT: Duration = Duration::from_mins(1);

/// How many writes may be under way: proposed, and not visible yet. What is under way when a write comes is ahead of it, so a
/// tenant has few places while others write as well.
const WRITERS: Places = Places { all: 256, alone: 192, shared: 16 };

/// How many times as many may be under way where the way to other nodes takes longer than all the rest.
const WIDE_AREA: usize = 8;

/// How many writes may be under way in a group that lives by these times.
pub(crate) fn places(timing: Timing) -> Places {
    let times = if timing.heartbeat > Timing::LAN.heartbeat { WIDE_AREA } else { 1 };
    Places { all: WRITERS.all * times, alone: WRITERS.alone * times, shared: WRITERS.shared * times }
}

/// A write that was carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Where.
    pub revision: Revision,
    /// What came of it.
    pub outcome: Outcome,
    /// What it had reached when it was answered.
    pub acked: Acked,
}

/// Why a write was not carried out, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// It was refused where it was judged. Nothing was changed.
    #[error("{refusal}")]
    Refused {
        /// Where it was judged.
        revision: Revision,
        /// Why.
        refusal: Refusal,
    },
    /// No leader was found in time. Nothing was changed; a retry is safe.
    #[error("no leader was found in time: the cluster has lost its majority, or is electing")]
    NoLeader,
    /// There is no leader because this node belongs to no cluster. Nothing was changed.
    #[error("this node has no leader: {}", ReadError::NoCluster)]
    NoCluster,
    /// It may or may not have been carried out, now or later. A retry is safe under the same idempotency key.
    #[error("the outcome is unknown: {0}; try again with the same idempotency key")]
    Unknown(String),
    /// A disk is nearly full, and what is left is kept for what takes away. Nothing was changed; a retry is safe, and
    /// helps once there is space.
    #[error(
        "node {} has {} bytes of disk left, and {} are kept so that revocations still succeed: free some space; until \
         then only revocations and deletions are taken",
        .0.node, .0.free_bytes, .0.reserve_bytes
    )]
    LowDisk(LowDisk),
    /// The write depends on the time, which is in doubt. Nothing was changed; a retry is safe, and helps once it is confirmed.
    #[error(
        "the clocks are {0} ms apart from each other or from the log, so access cannot be granted for a time: correct them; if they \
         are right, run `cluster reset-time`"
    )]
    ClockDeviates(i64),
    /// Too many entries wait to become visible. Nothing was changed; a retry is safe, and helps once the holder that holds
    /// them up has caught up or lost its lease.
    #[error(
        "{0} entries wait to become visible, and {PENDING_MAX} are the most: until there are fewer, only revocations and \
         deletions are taken; see `cluster status` for who holds them up"
    )]
    TooManyPending(u64),
    /// The tenant has used up a quota, and the write would add. Nothing was changed.
    #[error(transparent)]
    OverQuota(#[from] OverQuota),
    /// The tenant writes too much at a time. Nothing was changed; a retry is safe, and helps once less is under way.
    #[error(transparent)]
    Crowded(#[from] Crowded),
    /// It may take something away, so its writer must not be answered while a node may still show it. Nothing was changed.
    #[error(
        "`ack = quorum` is for writes that only add: revocations, deletions and updates are answered once no node can show \
         what was before; leave it out"
    )]
    AckTooEarly,
    /// The caller has lost a right that it needs while the write was under way. Nothing was changed.
    #[error("{0}")]
    RightLost(String),
    /// What the caller may do, or holds, had to be looked at again and again. Nothing was changed; a retry is safe.
    #[error(
        "so much is taken away from others that what the caller may do and holds had to be looked at again each time: try again"
    )]
    RightsChanging,
    /// This node cannot take it. Nothing was changed; a retry at another node is safe.
    #[error("this node cannot take the write: {0}")]
    Failed(String),
}

/// What came of one attempt.
enum Attempt {
    Done(Proposed),
    /// It was not proposed, and may be tried again.
    NotProposed,
    Unknown(String),
    Failed(WriteError),
}

impl Node {
    /// Carries out a write, at the leader. A write with an idempotency key is tried again while its outcome is unknown.
    pub fn write(&self, draft: Draft, deadline: Instant) -> BoxFuture<'_, Result<Written, WriteError>> {
        // Boxed so that it is compiled here, and not again in every method of every interface.
        self.carry_out(draft, deadline).boxed()
    }

    async fn carry_out(&self, mut draft: Draft, deadline: Instant) -> Result<Written, WriteError> {
        if draft.ack == Ack::Quorum && draft.action.adds() != Adds::Only {
            return Err(WriteError::AckTooEarly);
        }
        self.charge(&draft.tenant, Load::Write(draft.action.adds()))?;
        if self.faults.has(Fault::FilterByTaker) {
            draft.action = self.by_ids(&draft.tenant, draft.action);
        }
        let mut unknown = None;
        loop {
            match self.attempt(&draft, deadline).await {
                Attempt::Done(Proposed { reply: Reply { revision, result }, acked }) => {
                    return match result {
                        Ok(outcome) => Ok(Written { revision, outcome, acked }),
                        Err(refusal) => Err(WriteError::Refused { revision, refusal }),
                    };
                }
                // That this attempt came to nothing says nothing of those before it.
                Attempt::Failed(error) => return Err(unknown.map_or(error, WriteError::Unknown)),
                Attempt::NotProposed => {}
                Attempt::Unknown(why) if draft.idempotency_key.is_none() => return Err(WriteError::Unknown(why)),
                Attempt::Unknown(why) => {
                    unknown = Some(why);
                    draft.idempotency_key.take_if(|_| self.faults.has(Fault::RetryWithoutKey));
                }
            }
            if Instant::now() + LEADER_PAUSE >= deadline {
                if self.cluster().is_none() {
                    return Err(WriteError::NoCluster);
                }
                return Err(unknown.map_or(WriteError::NoLeader, WriteError::Unknown));
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    /// Names the grants that match a filter here and now, in place of the filter.
    fn by_ids(&self, tenant: &TenantId, action: Action) -> Action {
        let Action::RevokeByFilter(filter) = &action else { return action };
        let found = self
            .reader
            .present()
            .and_then(|present| present.grants(tenant, filter, true, None, limit::ENDED_BY_FILTER_MAX));
        found.map_or(action, |page| Action::RevokeGrants(page.items.into_iter().map(|grant| grant.id).collect()))
    }

    async fn attempt(&self, draft: &Draft, deadline: Instant) -> Attempt {
        let Some((leader, peer)) = self.group.leader() else { return Attempt::NotProposed };
        if leader == self.id() {
            return match tokio::time::timeout_at(deadline, self.write_as_leader(draft.clone(), None)).await {
                Ok(answer) => attempt(answer),
                Err(_) => Attempt::Unknown("the deadline came first".to_owned()),
            };
        }
        self.points.wait(Point::WriteForwardBeforeSend).await;
        let ticket = self.entropy.bytes();
        let awaited = match draft.ack {
            Ack::Everywhere => self.group.await_direct(&peer, ticket),
            Ack::Quorum => None,
        };
        let message = Message::Write(Box::new(draft.clone()), awaited.as_ref().map(|_| ticket));
        let timeout = deadline.saturating_duration_since(Instant::now());
        let message = codec::encode(&message);
        let called = if message.len() > SMALL_WRITE_BYTES_MAX {
            self.group.enqueue(leader, &peer, Traffic::LargeWrites, message, timeout)
        } else if draft.action.adds() == Adds::Not {
            self.group.call(leader, &peer, message, timeout)
        } else {
            self.group.enqueue(leader, &peer, Traffic::Writes, message, timeout)
        };
        // The call goes on when the write is answered before it: whoever leads has it in hand.
        let mut called = tokio::spawn(called);
        let answered = async {
            match awaited {
                Some(mut awaited) => awaited.answered().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            proposed = answered => {
                self.points.pass(Point::LeaseDirectBeforeAnswer);
                Attempt::Done(proposed)
            }
            called = &mut called => {
                self.points.pass(Point::WriteForwardAnswered);
                match called {
                    Ok(called) => attempt_elsewhere(called),
                    Err(error) => Attempt::Unknown(error.to_string()),
                }
            }
            // A leader that was cut off does not say so, and whoever leads now knows what became of the write by its key.
            () = self.group.until_other_leader(leader), if draft.idempotency_key.is_some() => {
                Attempt::Unknown("another node came to lead while the write was under way".to_owned())
            }
        }
    }

    /// Stamps and proposes a write, if this node leads.
    pub(crate) async fn write_as_leader(&self, draft: Draft, taken_by: Option<(NodeId, Ticket)>) -> Answer {
        let adds = draft.action.adds() != Adds::Not;
        if let Some(low) = self.low_disk().filter(|_| adds) {
            return Answer::LowDisk(low);
        }
        let (place, permit) = match self.admit_write(&draft).await {
            Ok(admitted) => admitted,
            Err(Crowded(tenant)) => return Answer::Crowded(tenant),
        };
        match self.over_quota(&draft) {
            Ok(None) => {}
            Ok(Some(over)) => return Answer::OverQuota(over),
            Err(error) => return Answer::Failed(error.to_string()),
        }
        let clock = match self.clock_for(&draft.action).await {
            Ok(clock) => clock,
            Err(by_ms) => return Answer::ClockDeviates(by_ms),
        };
        let pending = self.group.newest().pending();
        if pending > PENDING_MAX && adds {
            return Answer::TooManyPending(pending);
        }
        let version = match self.version_to_propose() {
            Ok(Some(version)) => version,
            Ok(None) => return Answer::NotLeader,
            Err(error) => return Answer::Failed(error.to_string()),
        };
        let needed = draft.since();
        if needed > version {
            return Answer::Failed(format!(
                "it needs version {needed}, and the active version of the cluster is {version}: upgrade every node"
            ));
        }
        let ack = draft.ack;
        let envelope = draft.stamp(version, clock, self.entropy.bytes(), self.entropy.bytes());
        self.points.wait(Point::WriteBeforePropose).await;
        let mut proposing = Proposing { group: &self.group, permit: Some(permit) };
        let proposed = self.group.propose(&envelope, ack, taken_by).await;
        let permit = proposing.permit.take().expect("INVARIANT: it was set above");
        self.points.wait(Point::WriteBeforeAnswer).await;
        match proposed {
            Ok(proposed) => {
                match proposed.acked {
                    Acked::Everywhere { .. } => permit.visible(),
                    // It delays later writes for as long as one that is answered only when it is visible.
                    Acked::Quorum => hold_until_visible(&self.group, proposed.reply.revision.0, place, permit),
                }
                Answer::Wrote(proposed)
            }
            Err(ProposeError::NotLeader { .. }) => Answer::NotLeader,
            // Of a node that is stopping it is not known either whether the entry is in the log.
            Err(ProposeError::Unknown | ProposeError::Stopped) => Answer::Unknown,
        }
    }

    /// Waits until a write may be proposed. Only writes that add can be refused.
    async fn admit_write(&self, draft: &Draft) -> Result<(Option<Place>, Permit), Crowded> {
        let (tenant, turn, bytes) = (&draft.tenant, draft.action.turn(), codec::encode(draft).len());
        if !turn.urgent {
            let deadline = Instant::now() + TURN_TIMEOUT;
            let place = self.writers.enter(tenant, turn, deadline).await?;
            let permit = self.write_budget.acquire(tenant, bytes, deadline).await;
            return Ok((Some(place), permit.ok_or_else(|| Crowded(tenant.clone()))?));
        }
        let is_bulk = turn.places > 1;
        let place =
            if is_bulk { self.writers.enter(tenant, turn, Instant::now() + URGENT_TIMEOUT).await.ok() } else { None };
        Ok((place, self.write_budget.take(bytes)))
    }

    /// Where clients reach whoever leads, as far as this node knows.
    pub fn leader_address(&self) -> Option<String> {
        self.group.leader().map(|(_, peer)| peer.client)
    }

    /// Who leads, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.leader().map(|(leader, _)| leader)
    }
}

/// Holds the permit of a proposal in progress. If the caller stops waiting, the entry still occupies the links, and its retries must
/// not pile up behind it.
struct Proposing<'a> {
    group: &'a Arc<Group>,
    permit: Option<Permit>,
}

impl Drop for Proposing<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take().filter(|_| tokio::runtime::Handle::try_current().is_ok()) {
            hold_until_visible(self.group, self.group.status().last_log.unwrap_or(0), None, permit);
        }
    }
}

fn hold_until_visible(group: &Arc<Group>, index: u64, place: Option<Place>, permit: Permit) {
    let group = Arc::clone(group);
    tokio::spawn(async move {
        // An error means that it takes very long, or that the node is stopping.
        if group.wait_published(index, Instant::now() + VISIBLE_TIMEOUT).await.is_ok() {
            permit.visible();
        }
        drop(place);
    });
}

fn attempt_elsewhere(called: Result<Vec<u8>, CallError>) -> Attempt {
    match called {
        Ok(answer) => match codec::decode(&answer) {
            Ok(answer) => attempt(answer),
            Err(error) => Attempt::Unknown(error.to_string()),
        },
        Err(CallError::Transport(TransportError::Refused { .. })) => Attempt::NotProposed,
        Err(error) => Attempt::Unknown(error.to_string()),
    }
}

fn attempt(answer: Answer) -> Attempt {
    match answer {
        Answer::Wrote(proposed) => Attempt::Done(proposed),
        Answer::NotLeader => Attempt::NotProposed,
        Answer::Unknown => Attempt::Unknown("the leader changed while the write was under way".to_owned()),
        Answer::Failed(why) => Attempt::Failed(WriteError::Failed(why)),
        Answer::LowDisk(low) => Attempt::Failed(WriteError::LowDisk(low)),
        Answer::TooManyPending(pending) => Attempt::Failed(WriteError::TooManyPending(pending)),
        Answer::ClockDeviates(by_ms) => Attempt::Failed(WriteError::ClockDeviates(by_ms)),
        Answer::OverQuota(over) => Attempt::Failed(WriteError::OverQuota(over)),
        Answer::Crowded(tenant) => Attempt::Failed(WriteError::Crowded(Crowded(tenant))),
        Answer::Administered(_)
        | Answer::About(_)
        | Answer::MayLead(_)
        | Answer::Reaches(_)
        | Answer::Proofs(_)
        | Answer::StateHash(_)
        | Answer::Replication(_) => Attempt::Unknown("the leader answered another question".to_owned()),
    }
}
