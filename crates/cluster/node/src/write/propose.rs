//! The write path: forwarding to the leader, admission and proposal.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{
    Ack, Acked, CallError, ProposeError, Proposed, ReadError, Reply, Ticket, Timing, Traffic, TransportError,
};
use portcullis_fault::Point;
use portcullis_lease::Fault;
use portcullis_machine::command::{Adds, QuotaClass, RevokeByFilter, RevokeGrants};
use portcullis_machine::elevation::Elevation;
use portcullis_machine::{
    Command, Guards, Operation, Outcome, Output, Proposal, Refusal, RefusalKind, VERSION_MIN, shard,
};
use portcullis_model::{Actor, NodeId, Revision, Subject, TenantId, Verified, limit};
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::facets::Writes;
use crate::internal::Answer;
use crate::quotas::quota::OverQuota;
use crate::read::view::ViewError;
use crate::shards::{ShardError, Unconfirmed};
use crate::span::{Kind, Span, Value};
use crate::tasks::health::LowDisk;
use crate::write::fair_queue::{Cost, Overloaded, Priority, SlotLimits};
use crate::write::guards::UNDECIDED_WAIT;
use crate::write::permits::{HeldPermits, Permits};
use crate::write::traced::forwarding;
use crate::write::write_budget::SMALL_WRITE_BYTES_MAX;
use crate::write::write_request::WriteRequest;

/// How long a write waits before it looks for a leader again.
const LEADER_PAUSE: Duration = Duration::from_millis(20);

/// The number of not-yet-visible entries above which additions are refused. Revocations never are.
const PENDING_MAX: u64 = 10_000;

/// How long an addition may wait in the leader's fair queue before it is refused.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a write waits before it overtakes its tenant's additions, if it only narrows access. Finding that out costs reads.
const OVERTAKE_AFTER: Duration = Duration::from_millis(250);

/// Limits on those reads, each of which takes a blocking thread.
pub(crate) const PROBES: SlotLimits = SlotLimits { all: 4, alone: 1, beside_idle: 1, shared: 1 };

/// How long a bulk deletion waits in the queue before it proceeds anyway. Other removals never wait at the leader.
const URGENT_TIMEOUT: Duration = Duration::from_millis(100);

/// Limits on writes in flight (proposed and not yet visible). A new write waits behind all of them, so a tenant gets
/// few slots while others are writing too.
const WRITERS: SlotLimits = SlotLimits { all: 256, alone: 192, beside_idle: 32, shared: 16 };

/// The limits in wide-area clusters, where writes in flight mostly wait for the network and hardly delay each other.
const WIDE_AREA_WRITERS: SlotLimits = SlotLimits { all: 2_048, alone: 1_536, beside_idle: 1_536, shared: 128 };

/// Returns the limits on writes in flight for a group's timing.
pub(crate) fn slot_limits(timing: Timing) -> SlotLimits {
    if timing.heartbeat > Timing::LAN.heartbeat { WIDE_AREA_WRITERS } else { WRITERS }
}

/// An applied write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written<O = Outcome> {
    pub revision: Revision,
    pub outcome: O,
    /// The acknowledgement level that it reached.
    pub acked: Acked,
}

impl Written {
    /// Restores the type of the output that [`WriteRequest::untyped`] forgot.
    pub fn typed<O: Output>(self) -> Result<Written<O>, WriteError> {
        let Self { revision, outcome, acked } = self;
        Ok(Written { revision, outcome: O::from_outcome(outcome).ok_or(WriteError::UnexpectedOutcome)?, acked })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The state machine refused it. Nothing was changed.
    #[error("{refusal}")]
    Refused { revision: Revision, refusal: Refusal },
    /// No leader was found in time. Nothing was changed; a retry is safe.
    #[error("no leader was found before the deadline: the cluster has lost its majority or is electing a leader")]
    NoLeader,
    /// There is no leader because this node belongs to no cluster. Nothing was changed.
    #[error("this node has no leader: {}", ReadError::NoCluster)]
    NoCluster,
    /// It may have been applied, or may be applied later. A retry with the same idempotency key is safe.
    #[error("the outcome is unknown: {0}; try again with the same idempotency key")]
    Unknown(String),
    /// A disk is nearly full, and the remaining space is reserved for revocations. Nothing was changed; a retry is
    /// safe, and helps once there is space.
    #[error(
        "node {} has {} bytes of disk left, and {} are reserved so that revocations still succeed: free some \
         space; until then only revocations and deletions are accepted",
        .0.node, .0.free_bytes, .0.reserve_bytes
    )]
    LowDisk(LowDisk),
    /// The write depends on the time, which is unconfirmed. Nothing was changed; a retry is safe, and helps once it is
    /// confirmed.
    #[error(
        "the clocks are {0} ms apart from each other or from the log, so time-limited access cannot be \
         granted: correct them; if they are right, run `cluster reset-time`"
    )]
    ClockDeviates(i64),
    /// Too many entries are waiting to become visible. Nothing was changed; a retry is safe, and helps once the lagging
    /// lease holder has caught up or lost its lease.
    #[error(
        "{0} entries are waiting to become visible, and the limit is {PENDING_MAX}: until there are fewer, \
         only revocations and deletions are accepted; see `cluster status` for the lagging node"
    )]
    TooManyPending(u64),
    /// The tenant has exhausted a quota, and the write adds data. Nothing was changed.
    #[error(transparent)]
    OverQuota(#[from] OverQuota),
    /// The tenant has too many writes in flight. Nothing was changed; a retry is safe, and helps once there are fewer.
    #[error(transparent)]
    Crowded(#[from] Overloaded),
    /// The write may revoke access, so it must not be acknowledged while a node may still serve the old state. Nothing
    /// was changed.
    #[error(
        "`ack = quorum` is for writes that only add: revocations, deletions and updates are acknowledged once \
         no node can serve the old state; omit it"
    )]
    AckTooEarly,
    /// The caller lost a required right while the write was in flight. Nothing was changed.
    #[error("{0}")]
    RightLost(String),
    /// Concurrent changes invalidated the caller's authorization, or what its write was based on. Nothing was changed; a retry is safe.
    #[error(
        "concurrent changes invalidated the caller's rights, or the data that the write relies on: retry the request"
    )]
    RightsChanging,
    /// A guard stayed undecided until the deadline. Nothing was changed; a retry is safe.
    #[error(
        "a guard kept depending on pending writes, on access that is about to expire, or on an unconfirmed time: retry the request"
    )]
    GuardChanging,
    /// The caller's rights could not be tested on a fresh state. Nothing was changed; a retry is safe.
    #[error(transparent)]
    Unproven(Box<ViewError>),
    /// A shard that has a say in the caller's rights did not answer. Nothing was changed; a retry is safe.
    #[error(transparent)]
    Unreachable(ShardError),
    /// This node cannot accept the write. Nothing was changed; a retry at another node is safe.
    #[error("this node cannot accept the write: {0}")]
    Failed(String),
    /// It was applied in the root, and these shards may still accept what it revoked. A retry with the same idempotency key waits
    /// for them again.
    #[error("{0}")]
    Unconfirmed(Unconfirmed),
    /// The leader's reply belongs to another kind of command, which only a faulty build can cause.
    #[error("the write was applied, but returned an outcome of an unexpected type")]
    UnexpectedOutcome,
}

impl From<ViewError> for WriteError {
    fn from(error: ViewError) -> Self {
        Self::Unproven(Box::new(error))
    }
}

/// The shards in which a write to `system` is in force when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum InForce {
    InAllShards,
    /// In the root and in this shard. That suffices if the write only adds, or if the call waits for all shards later whenever
    /// another one may read what it removed.
    Here,
}

enum Attempt {
    Done(Proposed),
    /// It was not proposed, and may be tried again.
    NotProposed,
    /// Likewise, because of a guard. The leader has already waited.
    Undecided,
    Unknown(String),
    Failed(WriteError),
}

impl<'n> Writes<'n> {
    /// Executes a write through the leader. A write with an idempotency key is retried while its outcome is unknown.
    pub fn write(self, write_request: WriteRequest, deadline: Instant) -> BoxFuture<'n, Result<Written, WriteError>> {
        self.write_until(write_request, InForce::InAllShards, deadline)
    }

    /// Like [`Writes::write`], and may spare a write to `system` the wait for other shards.
    pub fn write_until(
        self,
        write_request: WriteRequest,
        in_force: InForce,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Written, WriteError>> {
        // Boxed so that it is compiled here, and not again in every method of every interface.
        self.execute_write(write_request, in_force, deadline).boxed()
    }

    /// Builds an internal write by this node in the `system` tenant.
    pub(crate) fn internal_write_request(self, command: impl Operation) -> WriteRequest {
        let caller: Subject = format!("node:{}", self.node.id()).parse().expect("INVARIANT: a node id is a subject");
        WriteRequest {
            tenant: TenantId::system(),
            actor: Actor { caller, on_behalf_of: None, verified: Verified::Internal },
            reason: None,
            idempotency_key: None,
            preconditions: Vec::new(),
            ack: Ack::Everywhere,
            metadata: None,
            proposal: command.proposal().untyped(),
        }
    }

    /// Executes a write of the node itself in `system`.
    pub(crate) fn write_internal(
        self,
        command: impl Operation,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<Written, WriteError>> {
        self.write(self.internal_write_request(command), deadline)
    }

    async fn execute_write(
        self,
        mut write_request: WriteRequest,
        in_force: InForce,
        deadline: Instant,
    ) -> Result<Written, WriteError> {
        if write_request.ack == Ack::Quorum && write_request.adds() != Adds::Only {
            return Err(WriteError::AckTooEarly);
        }
        let WriteRequest { tenant, proposal, ack, .. } = &write_request;
        if !self.node.is_root() && proposal.command().belongs_to_root(tenant) {
            return self.node.shards().write_at_root(write_request, in_force, deadline).await;
        }
        let concerns_shards =
            self.node.is_root() && in_force == InForce::InAllShards && proposal.command().waits_for_shards(tenant);
        let waits_for_shards = concerns_shards && *ack == Ack::Everywhere;
        let selects = self.node.is_root() && *tenant == TenantId::system() && proposal.command().selects_removals();
        let lost = if selects { self.node.shards().lost()? } else { None };
        if lost.is_some() {
            // A retry must select again, instead of getting this incomplete result.
            write_request.idempotency_key = None;
        }
        let lost = if waits_for_shards { lost } else { None };
        self.node.metering().charge_write(&write_request).await?;
        if self.node.process.faults.has(Fault::FilterByTaker) {
            write_request.proposal = self.by_ids(&write_request.tenant, write_request.proposal);
        }
        let mut unknown = None;
        loop {
            let begun = Instant::now();
            match self.attempt(&write_request, deadline).await {
                Attempt::Done(Proposed { reply: Reply { revision, result }, mut acked }) => {
                    if waits_for_shards {
                        self.confirm(&write_request, revision, result.as_ref().err(), deadline).await?;
                    } else if concerns_shards && self.node.process.is_sharded() {
                        // It may be visible in the whole root, but the other shards may not have copied it.
                        acked = Acked::Quorum;
                    }
                    if let Err(Refusal::TenantMissing(_) | Refusal::Shard(shard::Refusal::Moving(_))) = &result
                        && self.node.process.is_sharded()
                    {
                        // The tenant's idempotency records may have moved with it.
                        if let Some(why) = unknown {
                            return Err(WriteError::Unknown(why));
                        }
                        // The call is routed again by this replica's state.
                        let applied = self.node.reads().wait_applied(&write_request.tenant, revision, deadline);
                        applied.await.map_err(|_| WriteError::NoLeader)?;
                    }
                    let outcome = result.map_err(|refusal| WriteError::Refused { revision, refusal })?;
                    return lost
                        .map_or(Ok(Written { revision, outcome, acked }), |lost| Err(WriteError::Unconfirmed(lost)));
                }
                // An earlier attempt with an unknown outcome may still have been applied.
                Attempt::Failed(error) => return Err(unknown.map_or(error, WriteError::Unknown)),
                Attempt::NotProposed => {}
                // An attempt that the deadline interrupts would have an unknown outcome.
                Attempt::Undecided if Instant::now() + 2 * begun.elapsed().max(UNDECIDED_WAIT) >= deadline => {
                    return Err(unknown.map_or(WriteError::GuardChanging, WriteError::Unknown));
                }
                Attempt::Undecided => continue,
                Attempt::Unknown(why) if write_request.idempotency_key.is_none() => {
                    return Err(WriteError::Unknown(why));
                }
                Attempt::Unknown(why) => {
                    unknown = Some(why);
                    if self.node.process.faults.has(Fault::RetryWithoutKey) {
                        write_request.idempotency_key = None;
                    }
                }
            }
            if Instant::now() + LEADER_PAUSE >= deadline {
                if self.node.cluster().is_none() {
                    return Err(WriteError::NoCluster);
                }
                return Err(unknown.map_or(WriteError::NoLeader, WriteError::Unknown));
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
    }

    /// Waits until a write to `system` is in force in every shard. So does a refusal from which a caller that repeats a write
    /// concludes that it is.
    async fn confirm(
        self,
        request: &WriteRequest,
        revision: Revision,
        refusal: Option<&Refusal>,
        deadline: Instant,
    ) -> Result<(), ShardError> {
        let is_done = |refusal: &Refusal| {
            refusal.kind() == RefusalKind::AlreadyExists
                || (refusal.kind() == RefusalKind::NotFound && request.adds() != Adds::Only)
        };
        if !refusal.is_none_or(is_done) {
            return Ok(());
        }
        let mut confirmed = self.node.shards().await_copies(revision, None, deadline).await;
        if confirmed.is_ok()
            && refusal.is_some()
            && let Some(lost) = self.node.shards().lost()?
        {
            confirmed = Err(ShardError::Unconfirmed(lost));
        }
        if let Err(ShardError::Unconfirmed(unconfirmed)) = &mut confirmed {
            unconfirmed.refusal = refusal.map(ToString::to_string);
        }
        confirmed
    }

    /// Replaces a revocation filter with the ids of the grants that currently match on this node.
    fn by_ids(self, tenant: &TenantId, proposal: Proposal) -> Proposal {
        let Command::RevokeByFilter(RevokeByFilter { filter }) = proposal.command() else { return proposal };
        let found = self
            .node
            .reader
            .present()
            .and_then(|present| present.grants(tenant, filter, true, None, limit::ENDED_BY_FILTER_MAX));
        let Ok(page) = found else { return proposal };
        RevokeGrants { ids: page.items.into_iter().map(|grant| grant.id).collect() }.proposal().untyped()
    }

    async fn attempt(self, write_request: &WriteRequest, deadline: Instant) -> Attempt {
        let Some((leader, peer)) = self.node.group.leader() else { return Attempt::NotProposed };
        if leader == self.node.id() {
            return match tokio::time::timeout_at(deadline, self.write_as_leader(write_request.clone(), None)).await {
                Ok(answer) => attempt(answer),
                Err(_) => Attempt::Unknown("the deadline expired".to_owned()),
            };
        }
        self.node.process.points.wait(Point::WriteForwardBeforeSend).await;
        let ticket = self.node.process.entropy.bytes();
        let awaited = match write_request.ack {
            Ack::Everywhere => self.node.group.await_direct(&peer, ticket),
            Ack::Quorum => None,
        };
        let mut span = Span::child("write.forward", Kind::Client);
        span.set("portcullis.leader", Value::Number(leader.0));
        let message = forwarding(write_request, awaited.as_ref().map(|_| ticket), &span);
        let timeout = deadline.saturating_duration_since(Instant::now());
        let message = codec::encode(&message);
        let called = if message.len() > SMALL_WRITE_BYTES_MAX {
            self.node.group.enqueue(leader, &peer, Traffic::LargeWrites, message, timeout)
        } else if write_request.adds() == Adds::Not {
            self.node.group.call(leader, &peer, message, timeout)
        } else {
            self.node.group.enqueue(leader, &peer, Traffic::Writes, message, timeout)
        };
        // Spawned so that the call continues if the write is acknowledged directly while the leader is still processing
        // it.
        let mut called = tokio::spawn(called);
        let answered = async {
            match awaited {
                Some(mut awaited) => awaited.answered().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            proposed = answered => {
                self.node.process.points.pass(Point::LeaseDirectBeforeAnswer);
                Attempt::Done(proposed)
            }
            called = &mut called => {
                self.node.process.points.pass(Point::WriteForwardAnswered);
                match called {
                    Ok(called) => attempt_elsewhere(called),
                    Err(error) => Attempt::Unknown(error.to_string()),
                }
            }
            // A partitioned leader never responds. The new leader can determine the outcome from the idempotency key.
            () = self.node.group.until_other_leader(leader), if write_request.idempotency_key.is_some() => {
                Attempt::Unknown("another node became the leader while the write was in flight".to_owned())
            }
        }
    }

    /// Stamps and proposes a write, if this node leads.
    pub(crate) async fn write_as_leader(
        self,
        write_request: WriteRequest,
        taken_by: Option<(NodeId, Ticket)>,
    ) -> Answer {
        let Ok(_precompiled) = self.precompile(&write_request).await else {
            return Answer::Crowded(write_request.tenant);
        };
        if let Some(low) = self.node.monitor().low_disk()
            && !self.may_use_reserve(&write_request).await
        {
            return Answer::LowDisk(low);
        }
        let permits = match self.admit_write(&write_request).await {
            Ok(admitted) => admitted,
            Err(Overloaded(tenant)) => return Answer::Crowded(tenant),
        };
        match self.node.metering().over_quota(&write_request) {
            Ok(None) => {}
            Ok(Some(over)) => return Answer::OverQuota(over),
            Err(error) => return Answer::Failed(error.to_string()),
        }
        let pending = self.node.group.newest().pending();
        if pending > PENDING_MAX && !self.may_use_reserve(&write_request).await {
            return Answer::TooManyPending(pending);
        }
        let clock = match self.node.clock_for(write_request.proposal.command()).await {
            Ok(clock) => clock,
            Err(by_ms) => return Answer::ClockDeviates(by_ms),
        };
        let version = match self.node.version_to_propose(write_request.proposal.command()) {
            Ok(Some(version)) => version,
            Ok(None) => return Answer::NotLeader,
            Err(error) => return Answer::Failed(error.to_string()),
        };
        let needed = write_request.proposal.declaration().since;
        if needed > version.max(VERSION_MIN) {
            return Answer::Failed(format!(
                "it needs version {needed}, and the active version of the cluster is {version}: upgrade every node"
            ));
        }
        let ack = write_request.ack;
        let envelope =
            write_request.stamp(version, clock, self.node.process.entropy.bytes(), self.node.process.entropy.bytes());
        self.node.process.points.wait(Point::WriteBeforePropose).await;
        let held = HeldPermits::new(self.node, permits);
        let proposed = if Guards::among(&envelope.preconditions).is_some() {
            // Boxed so that it does not enlarge the future of every write.
            Box::pin(self.replicate_guarded(envelope, ack, taken_by, &held)).await
        } else {
            self.replicate(&envelope, ack, taken_by, None, &|index| held.hold_until_visible(index)).await
        };
        // The write delays later ones until it is visible, even though it is acknowledged earlier.
        if let Ok(Proposed { reply, acked: Acked::Quorum }) = &proposed {
            held.hold_until_visible(reply.revision.0);
        }
        let permits = held.take();
        self.node.process.points.wait(Point::WriteBeforeAnswer).await;
        match proposed {
            Ok(proposed) => {
                if let Some(permits) = permits {
                    permits.budget.visible();
                }
                Answer::Wrote(proposed)
            }
            Err(ProposeError::NotLeader { .. }) => Answer::NotLeader,
            Err(ProposeError::Outdated) => Answer::Undecided,
            // On a stopping node it is also unknown whether the entry is in the log.
            Err(ProposeError::Unknown | ProposeError::Stopped) => Answer::Unknown,
        }
    }

    /// Returns whether a write is accepted while a disk is nearly full or too many entries are pending.
    async fn may_use_reserve(self, write_request: &WriteRequest) -> bool {
        // A new access review revokes nothing yet, and stores a row for each of its grants.
        let opens_review = matches!(write_request.proposal.command(), Command::Elevate(Elevation::CreateReview(_)));
        // A change of a role has the priority of a removal, but may only widen.
        let changes_role =
            matches!(write_request.proposal.declaration().quota, QuotaClass::Role(..) | QuotaClass::RoleEdit(_));
        (write_request.adds() == Adds::Not && !changes_role)
            || (!opens_review && self.node.metering().only_narrows(write_request).await)
    }

    /// Waits until a write may be proposed. Only writes that add can be refused.
    async fn admit_write(self, write_request: &WriteRequest) -> Result<Permits, Overloaded> {
        let _span = Span::child("write.queue", Kind::Internal);
        let tenant = &write_request.tenant;
        let cost = write_request.cost();
        let bytes = codec::encoded_len(write_request);
        let permits = |slot, budget| Permits { tenant: tenant.clone(), bytes, slot, budget };
        if cost.priority != Priority::Urgent {
            let deadline = Instant::now() + QUEUE_TIMEOUT;
            let is_large = bytes > SMALL_WRITE_BYTES_MAX;
            let is_single = !is_large && write_request.proposal.declaration().quota.items() <= 1;
            let probed = tokio::sync::OnceCell::new();
            let narrows = || probed.get_or_init(|| self.may_use_reserve(write_request));
            let overtakes = async {
                tokio::time::sleep(OVERTAKE_AFTER).await;
                let raised = if is_single { Priority::Single } else { Priority::High };
                let priority = if is_large { Priority::Normal } else { raised };
                let turn = self.node.probes.acquire(tenant, Cost { slots: 1, priority }, deadline).await;
                (turn.is_ok() && *narrows().await).then_some(raised)
            };
            let backlogs = &self.node.backlogs;
            // Most batches of an import find a backlog, and probing each would decide it twice.
            let probe_at = Instant::now() + if is_large { OVERTAKE_AFTER } else { Duration::ZERO };
            let has_room = backlogs.wait_for_room(tenant, bytes, probe_at).await
                || *narrows().await
                || backlogs.wait_for_room(tenant, bytes, deadline).await;
            if has_room
                && let Ok(queue_permit) = self.node.writers.acquire_or_overtake(tenant, cost, deadline, overtakes).await
                && let Some(permit) = self.node.write_budget.acquire(tenant, bytes, deadline).await
            {
                return Ok(permits(Some(queue_permit), permit));
            }
            // A single ban proceeds like a single deletion. Lists are refused, or a block list could fill the log ahead of it.
            if !(is_single && *narrows().await) {
                return Err(Overloaded(tenant.clone()));
            }
        }
        let is_bulk = cost.slots > 1;
        let queue_permit = if is_bulk {
            self.node.writers.acquire(tenant, cost, Instant::now() + URGENT_TIMEOUT).await.ok()
        } else {
            self.node.writers.note_neighbour(tenant);
            None
        };
        Ok(permits(queue_permit, self.node.write_budget.take(bytes)))
    }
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
        Answer::Undecided => Attempt::Undecided,
        Answer::Unknown => Attempt::Unknown("the leader changed while the write was in flight".to_owned()),
        Answer::Failed(why) => Attempt::Failed(WriteError::Failed(why)),
        Answer::LowDisk(low) => Attempt::Failed(WriteError::LowDisk(low)),
        Answer::TooManyPending(pending) => Attempt::Failed(WriteError::TooManyPending(pending)),
        Answer::ClockDeviates(by_ms) => Attempt::Failed(WriteError::ClockDeviates(by_ms)),
        Answer::OverQuota(over) => Attempt::Failed(WriteError::OverQuota(over)),
        Answer::Crowded(tenant) => Attempt::Failed(WriteError::Crowded(Overloaded(tenant))),
        Answer::Administered(_)
        | Answer::About(_)
        | Answer::MayLead(_)
        | Answer::Reaches(_)
        | Answer::Proofs(_)
        | Answer::StateHash(_)
        | Answer::SchemaCompiled
        | Answer::Process(_)
        | Answer::Announced(_)
        | Answer::Shard(_)
        | Answer::Loading(_)
        | Answer::DecisionLog(_)
        | Answer::Replication(_) => Attempt::Unknown("the leader sent an unexpected response".to_owned()),
    }
}
