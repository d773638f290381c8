//! Runs the moves of tenants. The destination's leader [pulls](pull) the tenant from the source, so that its data passes through no
//! other node. The root's leader [starts and ends](supervise) that. All progress is in the logs, so a new leader continues.
//! Afterwards, readers [resume](position) in the destination.
//!
//! INVARIANT: every request may be repeated or arrive late, because the receiver's log decides whether it is still due.
//!
//! [`portcullis_machine::shard::moves`] has the steps and the rules, M1 to M5.

mod position;
mod pull;
mod source;
mod supervise;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_machine::event::PendingEvent;
use portcullis_machine::shard::moves::{
    Batch, Cursor, ListedMove, Move, MovePhase, MoveStep, MovedWebhook, Stage, StepMove,
};
use portcullis_model::{EventPlace, GroupId, Object, Revision, TenantId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;

pub use position::Position;

use super::{Reply, Request, ShardError};
use crate::facets::Shards;
use crate::node::Node;
use crate::read::view::ViewError;
use crate::watch::WatchFilter;

const POLL_EVERY: Duration = Duration::from_millis(200);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of undelivered events and dead letters at the fence. They go into one log entry while calls wait.
const BACKLOG_BYTES_MAX: u64 = 8 * 1_024 * 1_024;
/// The id with which the root asks a shard about a move that has not begun.
const NO_MOVE: Revision = Revision(0);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A request to the source or the destination of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MoveRequest {
    /// Takes a step if it is due, and replies with the status.
    Step(MoveStep),
    /// Pauses the tenant and fences it, unless the source blocks other callers than these.
    Fence(Vec<Object>),
    /// Asks the source for the batch after a cursor, once it has published `at_least`.
    Rows {
        cursor: Option<Cursor>,
        at_least: Revision,
    },
    /// Asks the source for the undelivered events after a revision, once it has published `at_least`.
    Events {
        after: Revision,
        at_least: Revision,
    },
    Status,
    /// Asks the source whether the tenant changed between a position and the fence. Without a filter, any change counts.
    HasChanged(Since, Option<WatchFilter>),
}

/// A [`Position`] in the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Since {
    Revision(Revision),
    Time(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MoveReply {
    Status(MoveStatus),
    Rows(RowBatch),
    Events(Outbox),
    HasChanged(bool),
}

/// A move as its source or destination sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    /// `None` if the shard has not heard of the move, or knows a later one.
    pub stage: Option<Stage>,
    /// In the destination, what delays the move.
    pub obstacle: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowBatch {
    pub(crate) batch: Batch,
    /// The source's last revision that the destination needs so far.
    pub(crate) upto: Revision,
    /// The root's last revision that the source has.
    pub(crate) position: Revision,
    pub(crate) stage: Stage,
}

/// The webhooks of a tenant, and events that they need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outbox {
    pub(crate) webhooks: Vec<MovedWebhook>,
    pub(crate) events: Vec<(EventPlace, PendingEvent)>,
    /// The revision up to which undelivered events were read.
    pub(crate) reached: Revision,
    /// Whether that is all so far. After the fence, the reply then has the dead letters too.
    pub(crate) is_complete: bool,
    /// Before the fence, the size of the dead letters, counted until it exceeds what can be handed over.
    pub(crate) letters_bytes: u64,
}

/// What delays the moves to this shard.
#[derive(Default)]
pub(crate) struct Obstacles {
    /// For each move that this replica runs as the leader.
    by_tenant: Mutex<BTreeMap<TenantId, String>>,
    /// Why the shard cannot make the backups that it needs.
    missing_location: OnceLock<String>,
}

impl Obstacles {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TenantId, String>> {
        self.by_tenant.lock().expect("INVARIANT: nothing panics while holding it")
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Root,
    Destination,
}

/// Runs on each replica until it is dropped.
pub(crate) async fn run_moves(node: Weak<Node>) {
    let mut running: BTreeMap<(Role, Revision), JoinHandle<()>> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        for (_, task) in running.extract_if(.., |_, task| task.is_finished()) {
            // Otherwise the panic would be lost, and the task would be started again below.
            if let Some(Err(Ok(panic))) = task.now_or_never().map(|ended| ended.map_err(JoinError::try_into_panic)) {
                std::panic::resume_unwind(panic);
            }
        }
        let weak = || node.clone();
        let Some(node) = node.upgrade() else { return };
        if !leads(&node) {
            continue;
        }
        if node.is_root() {
            for ListedMove { tenant_move, .. } in node.process.directory().moves.values() {
                running
                    .entry((Role::Root, tenant_move.id))
                    .or_insert_with(|| tokio::spawn(supervise::run(weak(), tenant_move.clone())));
            }
        }
        for transit in node.reader.view().resident.transits().filter(|it| matches!(it.stage, Stage::Arriving(_))) {
            let tenant_move = &transit.tenant_move;
            running
                .entry((Role::Destination, tenant_move.id))
                .or_insert_with(|| tokio::spawn(pull::run(weak(), tenant_move.clone())));
        }
    }
}

fn leads(node: &Node) -> bool {
    node.leader() == Some(node.id()) && !node.is_stopping.load(Ordering::Acquire)
}

impl<'n> Shards<'n> {
    /// Returns a tenant's last move, in the root.
    pub fn listed_move(self, tenant: &TenantId) -> Result<Option<ListedMove>, ViewError> {
        self.node.reader.listed_move(tenant).map_err(|error| ViewError::failed(&error))
    }

    /// Asks the destination how far a move is.
    pub fn move_status(
        self,
        tenant_move: &'n Move,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<MoveStatus, ShardError>> {
        async move { self.ask(tenant_move.to, tenant_move, MoveRequest::Status, deadline).await?.status() }.boxed()
    }

    /// Returns why a shard would take over no tenant, if it answers in time.
    pub async fn refusal_of_moves(self, tenant: &TenantId, to: GroupId, deadline: Instant) -> Option<String> {
        let id = NO_MOVE;
        let generation = Revision::default();
        let tenant_move = Move { tenant: tenant.clone(), id, generation, from: self.node.group_id, to };
        self.move_status(&tenant_move, deadline).await.ok()?.obstacle
    }

    async fn ask(
        self,
        shard: GroupId,
        tenant_move: &Move,
        request: MoveRequest,
        deadline: Instant,
    ) -> Result<MoveReply, ShardError> {
        let reply = self.call(shard, Request::Move(Box::new((tenant_move.clone(), request))), deadline).await?;
        if let Reply::Move(reply) = reply { Ok(*reply) } else { Err(ShardError::UnexpectedReply) }
    }

    /// Has a shard take a step, and returns its status afterwards.
    pub(super) async fn take_step(
        self,
        shard: GroupId,
        tenant_move: &Move,
        step: MoveStep,
    ) -> Result<MoveStatus, ShardError> {
        // A recovered root may list a move with a shard that has been deleted or given up since.
        if shard != GroupId::FIRST
            && self.node.is_root()
            && self.node.process.directory().shards().all(|it| it.id != shard)
        {
            return Ok(MoveStatus { stage: Some(Stage::Cancelled), obstacle: None });
        }
        self.ask(shard, tenant_move, MoveRequest::Step(step), Instant::now() + STEP_TIMEOUT).await?.status()
    }

    pub(super) async fn answer_move(
        self,
        tenant_move: Move,
        request: MoveRequest,
        deadline: Instant,
    ) -> Result<MoveReply, ShardError> {
        match request {
            MoveRequest::Step(step) => self.step(&tenant_move, step, deadline).await?,
            MoveRequest::Fence(blocked) => self.fence(&tenant_move, blocked, deadline).await?,
            MoveRequest::Rows { cursor, at_least } => {
                return self.supply_rows(tenant_move, cursor, at_least, deadline).await;
            }
            MoveRequest::Events { after, at_least } => {
                return self.supply_events(tenant_move, after, at_least, deadline).await;
            }
            MoveRequest::HasChanged(since, filter) => {
                let has_changed = self.has_changed(tenant_move, since, filter, deadline).await;
                return has_changed.map(MoveReply::HasChanged).map_err(|error| ShardError::failed(&error));
            }
            MoveRequest::Status => {
                // Only the leader runs the move, so only it knows what delays it.
                if let Some(leader) = self.node.leader().filter(|leader| *leader != self.node.id()) {
                    let request = Request::Move(Box::new((tenant_move.clone(), MoveRequest::Status)));
                    if let Reply::Move(reply) = self.call_host(leader, self.node.group_id, request, deadline).await? {
                        return Ok(*reply);
                    }
                }
            }
        }
        Ok(MoveReply::Status(self.own_status(&tenant_move)))
    }

    pub(super) async fn step(self, tenant_move: &Move, step: MoveStep, deadline: Instant) -> Result<(), ShardError> {
        let node = self.node;
        let step = StepMove { tenant_move: tenant_move.clone(), step };
        let is_due = || {
            let view = node.reader.view();
            let known = view.resident.transit(&tenant_move.tenant);
            step.is_due(known.map(|known| &**known))
        };
        // A replica that is behind may wrongly think that the step is not due.
        if !is_due() {
            node.prove_fresh(deadline).await.map_err(|error| self.unreachable(node.group_id, &error))?;
        }
        if !is_due() {
            return Ok(());
        }
        if !node.is_root() {
            // S7. Only the leader has the alarm, so this replica asks the root. The steps out of these two stages delete no complete
            // copy, and must not need the root: callers wait for a fence, and a recovering root for a discard.
            if !matches!(self.own_stage(tenant_move), Some(Stage::Leaving { .. } | Stage::Arriving(_))) {
                node.prove_fresh(deadline).await.map_err(|error| self.unreachable(node.group_id, &error))?;
                self.require_same_history(deadline).await?;
            }
            // The log refuses the step until the copy of `system` has this position.
            self.await_own_copy(step.position_needed(), deadline).await?;
        }
        self.write_and_publish(step, deadline).await
    }

    fn own_stage(self, tenant_move: &Move) -> Option<Stage> {
        let view = self.node.reader.view();
        view.resident
            .transit(&tenant_move.tenant)
            .filter(|it| it.tenant_move.id == tenant_move.id)
            .map(|it| it.stage.clone())
    }

    fn own_status(self, tenant_move: &Move) -> MoveStatus {
        let mut stage = self.own_stage(tenant_move);
        let obstacle = match &mut stage {
            Some(Stage::Arriving(transfer)) => {
                // The key is data of the tenant, and the root may be elsewhere.
                transfer.cursor.iter_mut().for_each(|cursor| cursor.key.clear());
                self.node.obstacles.lock().get(&tenant_move.tenant).cloned()
            }
            Some(Stage::Settled) if !self.is_backed_up(&tenant_move.tenant) => Some(format!(
                "the backups of shard `{}` do not have the tenant yet: see `backup status`",
                self.node.shard_name()
            )),
            None if tenant_move.id == NO_MOVE => self.node.obstacles.missing_location.get().cloned(),
            Some(_) | None => None,
        };
        MoveStatus { stage, obstacle }
    }

    /// Returns whether a restore of this shard would have a tenant that has arrived, or the shard has no backups.
    fn is_backed_up(self, tenant: &TenantId) -> bool {
        let Some(arrival) = self.node.reader.view().resident.arrival(tenant) else { return true };
        let backed_up = Revision(self.node.backed_up.load(Ordering::Acquire));
        backed_up.max(self.node.history().archived().unwrap_or_default()) >= arrival.revision
    }

    /// Records the revision of this shard's newest backup. Until it is first called, the shard counts as having no backups.
    pub fn set_backed_up(self, revision: Revision) {
        self.node.backed_up.store(revision.0, Ordering::Release);
    }

    /// Records why this shard cannot make the backups that it needs. It then takes over no tenant, because the move would never end.
    pub fn set_missing_backup_location(self, why: &str) {
        self.node.obstacles.missing_location.get_or_init(|| why.to_owned());
    }

    /// Returns a move that this shard had fenced by `revision`, and whose tenant is still listed here. Only the fence compares blocks
    /// (M5), so the destination would serve that tenant without a later one.
    pub async fn handover(self, revision: Revision, deadline: Instant) -> Result<Option<Move>, ShardError> {
        let node = self.node;
        node.group
            .wait_published(revision.0, deadline)
            .await
            .map_err(|error| self.unreachable(node.group_id, &error))?;
        let directory = node.process.directory();
        let view = node.reader.view();
        let is_fenced = |stage: &Stage| matches!(stage, Stage::Fenced { fence, .. } if fence.revision < revision);
        let mut fenced = view.resident.transits().filter(|it| is_fenced(&it.stage)).map(|it| &it.tenant_move);
        Ok(fenced.find(|tenant_move| directory.tenants.get(&tenant_move.tenant) == Some(&tenant_move.from)).cloned())
    }

    /// Returns whether a move still reads this shard's history, or the change records after it.
    pub(crate) fn supplies_a_move(self) -> bool {
        let directory = self.node.process.directory();
        let is_taken_over = |tenant_move: &Move| {
            directory
                .moves
                .get(&tenant_move.tenant)
                .is_some_and(|it| it.tenant_move.id == tenant_move.id && it.phase == MovePhase::Releasing)
        };
        self.node.reader.view().resident.transits().any(|transit| {
            matches!(transit.stage, Stage::Leaving { .. } | Stage::Fenced { .. })
                && !is_taken_over(&transit.tenant_move)
        })
    }

    /// Returns whether a source keeps a tenant until this shard has made a backup.
    pub fn awaits_backup(self) -> bool {
        let directory = self.node.process.directory();
        let mut arrived = directory.moves.values().filter(|listed| listed.tenant_move.to == self.node.group_id);
        arrived.any(|listed| !self.is_backed_up(&listed.tenant_move.tenant))
    }

    /// Returns the root's last revision that this replica has.
    fn position(self) -> Revision {
        self.progress()
            .map(|it| it.position)
            .or_else(|| self.node.reader.shard_head().ok().flatten())
            .unwrap_or_default()
    }
}

impl MoveReply {
    fn status(self) -> Result<MoveStatus, ShardError> {
        if let Self::Status(status) = self { Ok(status) } else { Err(ShardError::UnexpectedReply) }
    }
}
