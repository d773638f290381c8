//! Keeps a shard's copy of `system` current, and lets a write to `system` wait until every shard has it.
//!
//! 1. The shard's leader asks the root for the changes after its position: every second, and at once when a write
//!    waits.
//! 2. Any replica of the root supplies them, or a dump, which the leader reduces to its differences from the copy.
//! 3. The leader proposes the rows. A waiting write is confirmed by any replica that has published its position.
//!
//! [`portcullis_machine::shard::copy`] has the rules, S1 to S8.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_fault::Fault;
use portcullis_machine::Command;
use portcullis_machine::shard::copy::Rows;
use portcullis_machine::shard::{CopySystem, Phase, Progress, ShardCommand};
use portcullis_model::{GroupId, Revision, TenantId};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::state::{StoreError, Supply};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Reply, Request, ShardError, Unconfirmed};
use crate::facets::Shards;
use crate::node::Node;
use crate::tasks::health::Alarm;
use crate::tasks::scheduler::propose;

pub(super) const ASK_EVERY: Duration = Duration::from_secs(1);
/// The pause before a failed attempt is repeated while a write waits.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The first timeout of a request to the root. Each time it runs out, it doubles up to the second, because a dump may be large.
const SUPPLY_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_mins(2));
/// How often a waiting follower tells its leader again, which may have changed.
const WAKE_EVERY: Duration = Duration::from_millis(250);
/// How long the root may be silent before the leader raises an alarm.
const ALARM_AFTER: Duration = Duration::from_secs(10);

/// What a replica of a shard knows about its copy besides the state.
pub(crate) struct CopyState {
    /// The highest position that a write waits for.
    wanted: watch::Sender<Revision>,
    /// Since when this node has led without bringing the copy up to date.
    failing_since: Mutex<Option<Instant>>,
    /// Whether the root last told this leader that it has another history.
    pub(super) is_root_reverted: AtomicBool,
    /// When this replica of the root last told a shard so.
    pub(super) refused_at: watch::Sender<Option<Instant>>,
}

impl Default for CopyState {
    fn default() -> Self {
        Self {
            wanted: watch::Sender::new(Revision::default()),
            failing_since: Mutex::default(),
            is_root_reverted: AtomicBool::new(false),
            refused_at: watch::Sender::new(None),
        }
    }
}

impl CopyState {
    pub(super) fn want(&self, position: Revision) {
        self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, position.max(*wanted)) < position);
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        if self.is_root_reverted.load(Ordering::Acquire) {
            return Some(Alarm::RootReverted);
        }
        let silent_for = self.failing_since().map(|since| since.elapsed()).filter(|time| *time >= ALARM_AFTER)?;
        Some(Alarm::SystemCopyStale { seconds: silent_for.as_secs() })
    }

    fn failing_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.failing_since.lock().expect("INVARIANT: nothing panics while holding it")
    }
}

/// Runs on each replica of a shard other than the root, until it is dropped.
pub(crate) async fn keep_copying(node: Weak<Node>) {
    let Some(mut wanted) = node.upgrade().map(|node| node.copy.wanted.subscribe()) else { return };
    let mut timeout = SUPPLY_TIMEOUTS.0;
    let mut last_removals = None;
    loop {
        let Some(node) = node.upgrade() else { return };
        let at_least = *wanted.borrow_and_update();
        let status = node.group_status();
        let system = TenantId::system();
        let begun = Instant::now();
        // A new leader's position may be stale until it has reached its term, and its batch would be refused (S2).
        if status.leads
            && (status.has_applied_term
                || node.group.delayed().is_some() && node.reads().tenant_rows(&system, begun + ASK_EVERY).await.is_ok())
        {
            node.copy.failing_since().get_or_insert(begun);
            match copy_once(&node, at_least, &mut last_removals, begun + timeout).await {
                Ok(()) => {
                    *node.copy.failing_since() = None;
                    timeout = SUPPLY_TIMEOUTS.0;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot copy `system` from the root");
                    if begun.elapsed() >= timeout {
                        timeout = (2 * timeout).min(SUPPLY_TIMEOUTS.1);
                    }
                }
            }
        } else {
            node.copy.is_root_reverted.store(false, Ordering::Release);
            *node.copy.failing_since() = None;
        }
        let is_behind = node.shards().progress().is_some_and(|progress| progress.position < at_least);
        drop(node);
        let _ = tokio::time::timeout(if is_behind { RETRY_PAUSE } else { ASK_EVERY }, wanted.changed()).await;
    }
}

/// `last_removals` is the last batch that left the position as it was. The root repeats it until its long command ends.
async fn copy_once(
    node: &Arc<Node>,
    at_least: Revision,
    last_removals: &mut Option<CopySystem>,
    deadline: Instant,
) -> Result<(), ShardError> {
    let shards = node.shards();
    // The last batch may have overtaken a long command.
    let reader = node.group.reader_of(&TenantId::system());
    let progress = reader.shard_progress().map_err(|error| ShardError::failed(&error))?;
    let Some(Progress { shard, position: continues, .. }) = progress else { return Ok(()) };
    // The search for a host is short, so that a long timeout is spent only on a transfer.
    let host = shards.find_host(ROOT_GROUP, Instant::now() + ASK_EVERY).await?;
    let incarnation = node.incarnation().unwrap_or_default();
    let request = Request::Supply { shard, incarnation, after: continues, at_least };
    // A dump may fill a slow link, where the host would seem silent. Only the timeout, which grows, may end it.
    let supplied = shards.call_node(host, ROOT_GROUP, request, deadline);
    // S7. Both are sent at once, so that a revocation waits for no further round trip.
    let compared = async {
        let Some(copied) = shards.copied_history()? else { return Ok(()) };
        let reply = shards.call_node(host, ROOT_GROUP, Request::MayFollow(copied), deadline).await?;
        let compared = shards.note_comparison(&reply);
        if compared.is_err() {
            shards.announce_history(copied).await;
        }
        compared
    };
    let (compared, supplied) = futures::future::join(compared, supplied).await;
    let reply = compared.and(supplied);
    let Reply::Supply(supply) = reply.inspect_err(|_| shards.forget_host(ROOT_GROUP))? else {
        return Err(ShardError::UnexpectedReply);
    };
    let Some(Supply { position, is_dump, reduces_rights, mut rows }) = supply else { return Ok(()) };
    if is_dump && !node.process.faults.has(Fault::DumpKeepsRows) {
        // Only expiries and blocks change the copy meanwhile. A dump removes neither, and what it keeps expires again.
        let whole: Rows = rows.into_iter().collect();
        rows = read(node, move || Ok(whole.changed_from(reader.present()?.dump(shard)?).into_vec())).await?;
    }
    let copy = CopySystem { continues, position, reduces_rights, rows };
    let removals = (position == continues).then(|| copy.clone());
    if removals.is_some() && removals == *last_removals {
        return Ok(());
    }
    if propose(node, node.reached_clock(), Command::Shard(Box::new(ShardCommand::CopySystem(copy)))).await {
        *last_removals = removals;
        Ok(())
    } else {
        Err(ShardError::failed(&"the copy was not applied"))
    }
}

pub(super) async fn read<T: Send + 'static>(
    node: &Node,
    rows: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, ShardError> {
    let read = node.process.pool.block(rows).await.map_err(|error| ShardError::failed(&error))?;
    read.map_err(|error| ShardError::failed(&error))
}

impl<'n> Shards<'n> {
    /// Returns how far this replica has copied the root; `None` in the root, and in a shard that is not initialised.
    pub fn progress(self) -> Option<Progress> {
        self.node.reader.shard_progress().ok().flatten()
    }

    /// Waits until the root's changes up to `revision` are visible in every shard that serves callers, or in `only` (S6).
    /// Fails with the names of those that have not confirmed them in time.
    pub fn await_copies(
        self,
        revision: Revision,
        only: Option<GroupId>,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<(), ShardError>> {
        async move {
            let node = self.node;
            let unknown = |error: &dyn std::fmt::Display| {
                ShardError::Unknown(format!("this node cannot tell whether every shard has the change: {error}"))
            };
            // Creating a shard counts as a reduction of rights, so no write that was authorized without seeing it commits.
            if node.reader.shard_head().map_err(|error| unknown(&error))?.is_none() {
                return self.require_no_refused_shard();
            }
            node.group.wait_published(revision.0, deadline).await.map_err(|error| unknown(&error))?;
            // A later head and later shards only make the wait longer.
            let head = node.reader.shard_head().map_err(|error| unknown(&error))?.unwrap_or_default();
            let faults = node.process.faults;
            if faults.has(Fault::NoWaitForShards) || (faults.has(Fault::NoWaitIfUnchanged) && head < revision) {
                return Ok(());
            }
            let mut listed = node.reader.present().and_then(|rows| rows.shards()).map_err(|error| unknown(&error))?;
            listed.retain(|shard| shard.state == Phase::Serving && only.is_none_or(|only| shard.id == only));
            // A shard that has already confirmed this head need not be asked again.
            listed.retain(|shard| self.copied().get(&shard.id).is_none_or(|copied| *copied < head));
            self.read_directory().await.map_err(|error| unknown(&error))?;
            let waits = listed.into_iter().map(async |shard| {
                if !self.confirms(shard.id, head, deadline).await {
                    return Some(shard.name);
                }
                self.copied().entry(shard.id).and_modify(|copied| *copied = head.max(*copied)).or_insert(head);
                None
            });
            let unconfirmed: Vec<String> = join_all(waits).await.into_iter().flatten().collect();
            if unconfirmed.is_empty() {
                self.require_no_refused_shard()
            } else {
                Err(ShardError::Unconfirmed(Unconfirmed { shards: unconfirmed, refusal: None }))
            }
        }
        .boxed()
    }

    /// Waits until this replica has published a position of the root. A replica applies only what is visible, so no lease holder of
    /// the shard can then answer without it.
    pub(super) async fn await_own_copy(self, position: Revision, deadline: Instant) -> Result<(), ShardError> {
        let node = self.node;
        let mut published = node.group.published();
        let mut wake_at = Instant::now();
        loop {
            // This precedes the read, so that a publication in between still ends the wait below.
            published.mark_unchanged();
            let rows = node.reader.present().map_err(|error| ShardError::failed(&error))?;
            let (progress, _) = rows.copied_rights().map_err(|error| ShardError::failed(&error))?;
            let is_comparable = !node.copy.is_root_reverted.load(Ordering::Acquire);
            if is_comparable && progress.is_some_and(|progress| progress.position >= position) {
                let reached = node.group.wait_published(rows.revision().0, deadline).await;
                return reached.map_err(|error| self.unreachable(node.group_id, &error));
            }
            drop(rows);
            if Instant::now() >= wake_at {
                // Another replica may be in contact with the leader.
                if Instant::now() >= deadline || !self.is_ready() {
                    return Err(self.unreachable(node.group_id, &"it has not copied the change"));
                }
                wake_at = (Instant::now() + WAKE_EVERY).min(deadline);
                if let Some(leader) = node.leader() {
                    let _ = self.call_node(leader, node.group_id, Request::Wake(position), wake_at).await;
                }
            }
            if let Ok(Err(stopped)) = tokio::time::timeout_at(wake_at, published.changed()).await {
                return Err(self.unreachable(node.group_id, &stopped));
            }
        }
    }

    /// Reads what a copy lacks from this replica of the root, which holds only visible changes (S1).
    pub(super) async fn supply(
        self,
        shard: GroupId,
        incarnation: Revision,
        after: Revision,
        at_least: Revision,
        deadline: Instant,
    ) -> Result<Option<Supply>, ShardError> {
        let node = self.node;
        // A replica that is cut off from its own leader would report for ever that there is nothing new.
        if !self.is_ready() {
            return Err(self.unreachable(ROOT_GROUP, &format!("node {} has no leader", node.id())));
        }
        let reached = node.group.wait_published(at_least.0, deadline.min(Instant::now() + ASK_EVERY)).await;
        reached.map_err(|error| self.unreachable(ROOT_GROUP, &error))?;
        let system = TenantId::system();
        if let Some(index) = node.group.delayed() {
            node.group.try_overtake(&system, index).await;
        }
        let ahead = node.group.reader_of(&system);
        if ahead.shard_head().is_ok_and(|head| head <= Some(after)) {
            return Ok(None);
        }
        self.require_reconciled(shard, incarnation)?;
        let reader = node.reader.clone();
        read(node, move || {
            let rows = reader.present()?;
            let mut supply = rows.supply(shard, after)?;
            if let Some(supply) = &mut supply {
                supply.rows.extend(rows.history_row(supply.position)?);
            }
            let position = supply.as_ref().map_or(after, |supply| supply.position);
            let ahead = ahead.present()?;
            let is_ahead = ahead.revision() > rows.revision();
            if !is_ahead || supply.as_ref().is_some_and(|supply| supply.is_dump) {
                return Ok(supply);
            }
            // S8. They follow every batch, which could otherwise restore a right that an earlier one has removed.
            let removals = ahead.removals(shard, position, &rows)?;
            if removals.is_empty() {
                return Ok(supply);
            }
            let all: Rows = supply.into_iter().flat_map(|supply| supply.rows).chain(removals).collect();
            Ok(Some(Supply { position, is_dump: false, reduces_rights: true, rows: all.into_vec() }))
        })
        .await
    }

    fn copied(self) -> MutexGuard<'n, std::collections::BTreeMap<GroupId, Revision>> {
        self.node.process.shards.copied.lock().expect("INVARIANT: nothing panics while holding it")
    }
}
