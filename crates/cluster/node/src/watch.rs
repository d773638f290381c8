//! Watches: streams of changes in log order, one whole commit at a time, from any retained revision.
//!
//! Every node has the same record of each change, so a watcher's position is just a revision, and it can resume on any
//! node after a failure or a snapshot. A watcher pulls the published records after its position when its next event is
//! requested. Only a wake-up is pushed to it, so a slow watcher blocks nothing.
//!
//! INVARIANT: only published changes are delivered, and only visible entries are published (R12).

mod affected;
mod backlog;
mod check_wakers;
mod filter;
mod notifier;
mod records;
mod tail;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use portcullis_consensus::ReadError;
use portcullis_fault::Point;
use portcullis_lease::Fault;
use portcullis_machine::{Change, Effect, Item};
use portcullis_model::{Actor, ConsistencyToken, Context, Reason, Revision, TenantId, Timestamp};
use portcullis_storage::state::{ErasureCount, UnfinishedErasure};
use tokio::time::Instant;

use crate::facets::Watches;
use crate::node::Node;
use crate::quotas::quota::{OverQuota, Watching};
use crate::read::view::ViewError;
pub use check_wakers::CheckWaker;
pub(crate) use filter::concerned;
pub use filter::{ChangeKind, WatchFilter};
use notifier::{Subscription, WatchNotifier};
pub use records::Records;
use tail::Tail;

/// How long a node may fail to prove its freshness before it ends its watches. It may be partitioned, and they would
/// silently miss changes.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// The same for a node that has no leader, so that a watcher leaves it as soon as other clients do.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// How often an idle watcher advances its position, so that it never lags far behind.
const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Watched {
    pub tenant: TenantId,
    pub filter: WatchFilter,
    pub checkpoint_every: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// The changes of one command.
    Commit(Commit),
    /// All changes up to this revision have been delivered.
    Checkpoint(Revision),
    /// The last checkpoint before the tenant moves. The next shard accepts it, so it is sent even if no others are.
    Handover(Revision),
}

/// The changes of one command, delivered together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    pub revision: Revision,
    /// Its time, by the leader's clock.
    pub at: Timestamp,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// The caller's metadata for watchers.
    pub metadata: Option<Context>,
    /// Its effects that match the filter, in order; never empty.
    pub effects: Vec<Effect>,
}

impl WatchEvent {
    /// Returns the revision from which to resume without gaps or duplicates.
    pub fn position(&self) -> Revision {
        match self {
            Self::Commit(commit) => commit.revision,
            Self::Checkpoint(revision) | Self::Handover(revision) => *revision,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// This node cannot read the changes.
    #[error(transparent)]
    View(#[from] ViewError),
    #[error("tenant `{0}` does not exist: create it, or use another tenant")]
    TenantMissing(TenantId),
    /// The watch began in a deleted tenant whose name another has now.
    #[error(
        "tenant `{tenant}` was deleted, and revision {created} created another of that name: read its current state, \
         and watch from there"
    )]
    TenantRecreated {
        tenant: TenantId,
        /// When the present tenant was created.
        created: Revision,
    },
    /// This node may be partitioned, and would silently miss changes.
    #[error("this node has been unable to confirm that it is up to date for {age:?}: watch on another node")]
    Stale {
        /// The time since it was last known to be up to date.
        age: Duration,
    },
    #[error("this node has reached its limit of {max} watchers: watch on another node")]
    TooMany { max: usize },
    #[error(transparent)]
    OverQuota(#[from] OverQuota),
}

/// All watchers of a node.
#[derive(Default)]
pub(crate) struct Watchers {
    backlogs: backlog::Backlogs,
    checks: check_wakers::Tenants,
    count: AtomicUsize,
    notifier: WatchNotifier,
    tail: Tail,
}

impl Watches<'_> {
    pub fn watchers(self) -> usize {
        self.node.watchers.count.load(Ordering::Relaxed)
    }

    /// Returns how long a watcher may leave an event unread before it must be disconnected.
    pub fn watcher_patience(self) -> Duration {
        self.node.process.config.watcher_patience
    }

    /// Starts a watch after a token, or after every write acknowledged anywhere before the call. Waits until `deadline`
    /// for this node to reach that revision.
    pub async fn watch(
        self,
        watched: Watched,
        mut since: Option<ConsistencyToken>,
        deadline: Instant,
    ) -> Result<Watcher, WatchError> {
        let permit = Permit::take(&self.node.shared(), &watched.tenant)?;
        self.node.process.points.wait(Point::WatchBegun).await;
        // Subscribe first, so that every later change wakes the watcher.
        let subscription = notifier::subscribe(&self.node.shared(), &watched.tenant);
        if let Some(token) = &mut since {
            let shards = self.node.shards();
            let position = crate::Position::Token(*token);
            *token = shards.resume(&watched.tenant, position, Some(&watched.filter), deadline).await?.unwrap_or(*token);
        }
        let served = match since {
            Some(token) => {
                // The token is a position here, which only this shard's revisions can be.
                self.node.check_group(token)?;
                self.node.at_least(token, deadline).await?
            }
            None => self.node.prove_fresh(deadline).await?,
        };
        let position = since.map_or(served.view.revision, |token| token.revision);
        if served.view.resident.is_held(&watched.tenant) {
            return Err(ViewError::Moving(watched.tenant).into());
        }
        let created = served.view.resident.created(&watched.tenant);
        let exists = created.is_some();
        if !exists && position >= served.view.revision {
            return Err(WatchError::TenantMissing(watched.tenant));
        }
        let floor = self.node.reader.history_floor().map_err(|error| ViewError::failed(&*error.0))?;
        if position < floor {
            return Err(ViewError::NotRetained { requested: position, floor }.into());
        }
        self.check_not_stale()?;
        Ok(Watcher {
            watched,
            position,
            read: VecDeque::new(),
            erasures: self.node.reader.erasure_count(),
            unfinished: self.node.history().unfinished_erasures()?,
            reached: position,
            created,
            exists,
            has_left: false,
            subscription,
            next_checkpoint: Instant::now(),
            permit,
        })
    }

    fn check_not_stale(self) -> Result<(), WatchError> {
        let age = self.node.age();
        let is_stale = age > STALE_AFTER || (age > CUT_OFF_AFTER && !self.node.shards().is_ready());
        if is_stale { Err(WatchError::Stale { age }) } else { Ok(()) }
    }
}

/// A permit for one of the node's watchers.
struct Permit {
    node: Arc<Node>,
    /// Also counts against the tenant's quota.
    _watching: Option<Watching>,
}

impl Permit {
    fn take(node: &Arc<Node>, tenant: &TenantId) -> Result<Self, WatchError> {
        let watching = node.metering().admit_watcher(tenant)?;
        let max = node.process.config.watchers_max;
        let one_more = |count| (count < max).then_some(count + 1);
        match node.watchers.count.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(Self { node: Arc::clone(node), _watching: watching }),
            Err(_) => Err(WatchError::TooMany { max }),
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.node.watchers.count.fetch_sub(1, Ordering::Relaxed);
    }
}

pub struct Watcher {
    watched: Watched,
    /// All changes up to this revision have been delivered.
    position: Revision,
    /// Records that were read but not yet processed.
    read: VecDeque<Arc<Change>>,
    /// The erasures that they reflect.
    erasures: ErasureCount,
    /// The erasures that were unfinished at that count, whose names the records may still have.
    unfinished: Vec<UnfinishedErasure>,
    /// The revision up to which records were read.
    reached: Revision,
    /// When the tenant that existed at the start of the watch was created. Earlier changes are another tenant's.
    created: Option<Revision>,
    /// Whether the tenant was seen to exist.
    exists: bool,
    /// Whether the position is that of the fence of a move.
    has_left: bool,
    subscription: Subscription,
    next_checkpoint: Instant,
    permit: Permit,
}

impl Watcher {
    /// Returns the revision from which to resume without gaps or duplicates.
    pub fn position(&self) -> Revision {
        self.position
    }

    /// Returns whether no tenant had the name when the watch started, so that it can deliver only a deleted one's changes.
    pub fn is_of_deleted_tenant(&self) -> bool {
        self.created.is_none()
    }

    /// Waits for the next event. The first event is a checkpoint. Cancel-safe.
    pub async fn next(&mut self) -> Result<WatchEvent, WatchError> {
        loop {
            if self.has_left {
                return Err(ViewError::Moving(self.watched.tenant.clone()).into());
            }
            if let Some(commit) = self.next_buffered()? {
                self.permit.node.process.points.pass(Point::WatchBeforeCommit);
                return Ok(WatchEvent::Commit(commit));
            }
            if self.has_left {
                return Ok(WatchEvent::Handover(self.position));
            }
            let quiet = self.permit.node.watchers.notifier.quiet();
            if self.subscription.is_quiet().map_err(|_| ViewError::from(ReadError::Stopped))? {
                self.reached = self.reached.max(quiet);
                self.position = self.reached;
            }
            if Instant::now() >= self.next_checkpoint {
                self.permit.node.watches().check_not_stale()?;
                self.next_checkpoint = Instant::now() + self.watched.checkpoint_every;
                self.permit.node.process.points.pass(Point::WatchBeforeCheckpoint);
                return Ok(WatchEvent::Checkpoint(self.position));
            }
            if self.subscription.is_caught_up() {
                self.subscription.wait(self.next_checkpoint.min(Instant::now() + POLL_EVERY)).await;
            } else {
                self.read_on().await?;
            }
        }
    }

    /// Reads the next published records after the position, or marks the watcher as caught up.
    async fn read_on(&mut self) -> Result<(), WatchError> {
        self.subscription.forget();
        let Node { watchers, reader, .. } = &*self.permit.node;
        let view = Arc::clone(&reader.view());
        if self.position < view.revision {
            let batch = watchers.tail.read(reader, self.position, view.revision).await?;
            self.permit.node.process.points.wait(Point::WatchRecordsRead).await;
            if self.erasures != batch.erasures {
                self.unfinished = self.permit.node.history().unfinished_erasures()?;
            }
            self.read = batch.changes;
            self.reached = batch.reached;
            self.erasures = batch.erasures;
            return Ok(());
        }
        self.subscription.catch_up();
        self.exists |= view.resident.tenant(&self.watched.tenant).is_some();
        if self.exists { Ok(()) } else { Err(WatchError::TenantMissing(self.watched.tenant.clone())) }
    }

    /// Processes buffered records until one matches the filter.
    fn next_buffered(&mut self) -> Result<Option<Commit>, WatchError> {
        if !self.read.is_empty() && self.erasures != self.permit.node.reader.erasure_count() {
            self.read = VecDeque::new();
            self.reached = self.position;
        }
        while let Some(change) = self.read.pop_front() {
            let follows = change.revision.0 == self.position.0 + 1;
            self.position = change.revision;
            if !follows && self.permit.node.process.faults.has(Fault::WatchSkipsFailover) {
                continue;
            }
            let successor = self.created.filter(|created| change.revision <= *created);
            if change.drops(&self.watched.tenant) {
                // The client must learn of the deletion, or it would keep what it has cached.
                let tenant = self.watched.tenant.clone();
                return Err(match successor {
                    Some(created) => WatchError::TenantRecreated { tenant, created },
                    None => WatchError::TenantMissing(tenant),
                });
            }
            if successor.is_some() {
                continue;
            }
            let leaves =
                |effect: &Effect| matches!(effect.item(), Some((of, Item::Moved)) if *of == self.watched.tenant);
            if change.effects.iter().any(leaves) {
                if self.is_of_deleted_tenant() {
                    return Err(WatchError::TenantMissing(self.watched.tenant.clone()));
                }
                self.has_left = true;
                return Ok(None);
            }
            let masked = UnfinishedErasure::mask(&self.unfinished, &change);
            if let Some(commit) = self.watched.commit(masked.as_ref().unwrap_or(&change)) {
                return Ok(Some(commit));
            }
        }
        self.position = self.reached;
        Ok(None)
    }
}

impl Watched {
    /// Builds the event for a change. Filters by the tenant of each effect, not that of the command.
    fn commit(&self, change: &Change) -> Option<Commit> {
        let effects = change.effects.iter().filter(|effect| self.filter.selects(&self.tenant, effect));
        let effects: Vec<Effect> = effects.cloned().collect();
        (!effects.is_empty()).then(|| Commit {
            revision: change.revision,
            at: change.at,
            actor: change.actor.clone(),
            reason: change.reason.clone(),
            metadata: change.metadata.clone(),
            effects,
        })
    }
}
