//! Chooses the version from which a read is served.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_consensus::clock::Reading;
use portcullis_consensus::{Reached, ReadError, ReadWatermark, View as Shown};
use portcullis_eval::{Program, Snapshot};
use portcullis_lease::read::Began;
use portcullis_model::{Clock, ConsistencyToken, GroupId, Revision, TenantId, Timestamp};
use portcullis_schema::Schema;
use portcullis_storage::state::{HistoryError, View};
use tokio::time::Instant;

use crate::node::Node;
use crate::read::decide::DecideError;
use crate::write::propose::WriteError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Reflects every write acknowledged anywhere before the read began.
    Linearizable,
    /// Linearizable, but a decision that is changing is denied immediately instead of waiting.
    FailClosed,
    /// At least as fresh as a token.
    AtLeast(ConsistencyToken),
    /// Exactly at a token, if that revision is retained.
    Exactly(ConsistencyToken),
    /// Exactly at a timestamp, if that time is retained.
    ExactlyAt(Timestamp),
    /// The node's current state, with its age.
    MinimizeLatency,
}

impl Freshness {
    /// Returns whether it selects an exact revision or time.
    pub fn is_historical(self) -> bool {
        matches!(self, Self::Exactly(_) | Self::ExactlyAt(_))
    }
}

/// A version that a read may be served from.
#[derive(Clone, Debug)]
pub struct Served {
    pub view: Arc<View>,
    /// The revision that later reads must reach to be at least as fresh as this one could have been.
    pub token: Revision,
    /// How freshness was established.
    pub by: ServedBy,
    /// The read watermark, if the read was served under the lease.
    pub(crate) counted: Option<ReadWatermark>,
    /// The pending entries that a read without a lease took into account, because they were delayed.
    pub(crate) overtaken: Option<ReadWatermark>,
    /// The evaluation time, for a historical read.
    pub(crate) then: Option<Clock>,
    /// The time since the replica was last known to be up to date. Set only for reads that accept any age.
    pub age: Option<Duration>,
}

impl Served {
    /// Describes a read served under the lease, from a view and its read watermark.
    pub(crate) fn by_lease(began: &Began, view: &Shown, by: ServedBy, counted: ReadWatermark) -> Self {
        // The result may depend on entries that are in this node's log and not visible yet.
        let mark = view.mark();
        let token = Revision(began.token(mark).max(mark.registered.index));
        Self {
            view: Arc::clone(&view.state),
            token,
            age: None,
            by,
            counted: Some(counted),
            overtaken: None,
            then: None,
        }
    }

    /// Describes a read that needs no lease, of a view in which the entries up to `index` are delayed.
    pub(crate) fn overtaking(view: &Shown, index: u64, by: ServedBy) -> Self {
        let token = Revision(index.max(view.mark().base));
        Self {
            view: Arc::clone(&view.state),
            token,
            age: None,
            by,
            counted: None,
            overtaken: Some(view.counted()),
            then: None,
        }
    }

    /// Returns the evaluation time of a historical read.
    pub fn as_of(&self) -> Option<Timestamp> {
        self.then.map(|then| then.reading)
    }

    pub fn schema(&self, tenant: &TenantId) -> Option<&Schema> {
        self.view.resident.tenant(tenant)?.program().map(Program::schema)
    }
}

/// How a read's freshness was established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// By this node's lease, without waiting.
    Lease,
    /// By the lease, after waiting for pending entries to become visible.
    Waiting,
    /// By a read index from the leader, because this node had no lease.
    Leader,
    /// Not established, because the read was not linearizable.
    Nothing,
}

impl std::fmt::Display for ServedBy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Lease => "lease",
            Self::Waiting => "waited",
            Self::Leader => "leader",
            Self::Nothing => "unproven",
        })
    }
}

/// Why a read cannot be served. A retry, here or at another node, is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    #[error("this node cannot prove that its answer would be fresh: {0}")]
    NotFresh(#[from] ReadError),
    #[error(
        "the token is of the shard with id {given}, and the tenant is in that with id {own}: use a token that this cluster returned for the same tenant"
    )]
    OtherGroup { given: GroupId, own: GroupId },
    #[error(
        "revision {requested} is no longer kept: history begins at revision {floor}; request that revision or a later \
         one, and raise the setting `history-retention-s` to keep more in future"
    )]
    NotRetained {
        requested: Revision,
        /// The oldest retained revision.
        floor: Revision,
    },
    #[error(
        "the change records up to revision {upto} have been pruned: start after \
         that revision, and raise the setting `change-retention-s` to keep more in future"
    )]
    Pruned {
        /// The last pruned revision.
        upto: Revision,
    },
    #[error(
        "the time {requested} has not passed yet: it is {now} on this node; request an earlier time, or the latest \
     state"
    )]
    TimeNotOver {
        requested: Timestamp,
        /// This node's clock reading.
        now: Timestamp,
    },
    #[error(
        "the time {requested} is not retained: history begins at {begins}; request that time or a later one, and \
         raise the setting `history-retention-s` to keep more in future"
    )]
    TimeNotRetained {
        requested: Timestamp,
        /// The earliest readable time.
        begins: Timestamp,
    },
    /// No later write is visible on this node, so a write from before the requested time may still be in flight.
    #[error(
        "cannot read at {requested}: no later write is visible on this node, so an earlier one may still be in \
         flight, and the leader could not rule that out: {why}"
    )]
    TimeNotSettled {
        requested: Timestamp,
        /// Why the leader's no-op write failed.
        why: WriteError,
    },
    /// The tenant was too large at that revision to rebuild.
    #[error("{0}")]
    PastTooLarge(String),
    /// An incomplete erasure has renamed only some of the rows of that revision.
    #[error("{0}")]
    PartlyErased(String),
    #[error("tenant `{0}` was deleted during the read, with its history: use another tenant")]
    TenantDeleted(TenantId),
    #[error("the deadline expired before the historical state was rebuilt")]
    Late,
    #[error("this node cannot read its state: try another node")]
    Failed,
    #[error("this node is stopping: try another node")]
    Stopping,
    /// The revision belongs to the cluster that this one was restored from.
    #[error(
        "revision {requested} is from before this cluster was restored, and changes after revision {kept} may be lost: \
         read the current state without the token or cursor, and continue from there"
    )]
    Lost {
        requested: Revision,
        /// The last revision that the restore is known to have kept.
        kept: Revision,
    },
    #[error("{}", portcullis_machine::shard::Refusal::Moving(.0.clone()))]
    Moving(TenantId),
    #[error(
        "tenant `{tenant}` was moved from shard `{from}` at {at}, and its history begins there: read its current state \
         without the token or cursor, or request a later time"
    )]
    Moved {
        tenant: TenantId,
        from: String,
        at: Timestamp,
        /// Whether a time was requested, as opposed to a revision.
        is_time: bool,
    },
}

impl From<HistoryError> for ViewError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Compacted { requested, floor } => Self::NotRetained { requested, floor },
            HistoryError::TooLarge => Self::PastTooLarge(error.to_string()),
            HistoryError::PartlyErased(_) => Self::PartlyErased(error.to_string()),
            HistoryError::Late => Self::Late,
            HistoryError::Store(portcullis_storage::state::StoreError::Pruned { upto }) => Self::Pruned { upto },
            HistoryError::Store(error) => Self::failed(&error),
        }
    }
}

impl ViewError {
    /// Logs a storage error and returns the error that callers see.
    pub(crate) fn failed(error: &(dyn std::error::Error + 'static)) -> Self {
        tracing::error!(error, "the state cannot be read");
        Self::Failed
    }
}

impl Node {
    /// Chooses the version for a read of a tenant, waiting for it until `deadline`.
    ///
    /// Every decision goes through here or through [`Checks::decide`](crate::facets::Checks::decide), and every
    /// list through [`Reads::source`](crate::facets::Reads::source). Only
    /// published state is ever served.
    pub(crate) async fn view(
        &self,
        freshness: Freshness,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        match freshness {
            Freshness::Linearizable | Freshness::FailClosed => Ok(self.prove_fresh(deadline).await?),
            Freshness::AtLeast(token) => {
                let served = self.at_least(token, deadline).await?;
                self.shards().require_not_lost(tenant, token)?;
                Ok(served)
            }
            Freshness::Exactly(token) => self.exactly(token, tenant, deadline).await,
            Freshness::ExactlyAt(time) => self.exactly_at(time, tenant, deadline).await,
            Freshness::MinimizeLatency => Ok(self.local_view()),
        }
    }

    /// Returns a version that includes every write acknowledged anywhere before the call.
    pub async fn prove_fresh(&self, deadline: Instant) -> Result<Served, ViewError> {
        loop {
            let Ok((began, _)) = self.group.begin_read() else { return self.view_without_lease(deadline).await };
            let requested_at = self.process.clock.read();
            if self.group.unless_cut_off(self.group.wait_registered(&began, deadline)).await?.is_some() {
                self.was_fresh(requested_at);
                return Ok(self.newest(ServedBy::Lease));
            }
        }
    }

    /// Waits until every write that was acknowledged anywhere before the call is published on this node, or delayed.
    pub async fn reach_fresh(&self, deadline: Instant) -> Result<Reached, ViewError> {
        loop {
            let Ok((began, _)) = self.group.begin_read() else { return self.reach_read_index(deadline).await };
            let requested_at = self.process.clock.read();
            let index = began.registered().index;
            let published = tokio::select! {
                biased;
                published = self.group.unless_cut_off(self.group.wait_registered(&began, deadline)) => published?,
                () = self.group.until_delayed(index) => return Ok(Reached::Delayed(index)),
            };
            if published.is_some() {
                self.was_fresh(requested_at);
                return Ok(Reached::Published);
            }
        }
    }

    /// Returns whether this node can serve a linearizable check from its lease now.
    pub fn holds_lease(&self) -> bool {
        self.group.begin_read().is_ok()
    }

    /// Returns a wait, until `deadline` at most, for the entries that are pending now. Returns `None` if there are none, or if no
    /// revalidation can pass anyway.
    pub fn pending_writes(self: &Arc<Self>, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        let (began, view) = self.group.begin_read().ok()?;
        if view.pending() == 0 {
            return None;
        }
        let node = Arc::clone(self);
        Some(Box::pin(async move {
            // The revalidation that follows decides, however the wait has ended.
            let _ = node.group.wait_registered(&began, deadline).await;
        }))
    }

    /// Fails unless a token is from a tenant's history, and this node has reached it.
    pub async fn validate_token(
        &self,
        token: ConsistencyToken,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<(), ViewError> {
        if token.group == self.group_id || !self.process.directory().has_listed(token.group) {
            let revision = self.check_group(token)?;
            if revision > self.visible() {
                Box::pin(self.group.unless_cut_off(self.group.wait_reached(revision.0, deadline))).await?;
            }
            self.history().check_not_lost(revision)?;
        }
        self.shards().require_not_lost(tenant, token)
    }

    pub(crate) async fn at_least(&self, token: ConsistencyToken, deadline: Instant) -> Result<Served, ViewError> {
        // Revisions of two shards cannot be compared, and a linearizable read is at least as fresh as any token.
        if token.group != self.group_id && self.process.directory().has_listed(token.group) {
            return Box::pin(self.prove_fresh(deadline)).await;
        }
        let revision = self.check_group(token)?;
        self.group.unless_cut_off(self.group.wait_published(revision.0, deadline)).await?;
        self.history().check_not_lost(revision)?;
        Ok(self.newest(ServedBy::Nothing))
    }

    pub(crate) fn local_view(&self) -> Served {
        let age = self.age();
        Served { age: Some(age), ..self.newest(ServedBy::Nothing) }
    }

    /// Returns the time since the replica was last known to include every acknowledged write.
    pub(crate) fn age(&self) -> Duration {
        let last_fresh = *self.last_fresh.borrow();
        // A clock that went backwards proves nothing about the age.
        self.process.clock.read().eager_since(&last_fresh).unwrap_or(Duration::MAX)
    }

    /// Returns a version proven fresh by a read index from the leader, for a node without a lease.
    pub(crate) async fn view_without_lease(&self, deadline: Instant) -> Result<Served, ViewError> {
        self.view_of_read_index(self.reach_read_index(deadline).await?, deadline).await
    }

    pub(crate) async fn reach_read_index(&self, deadline: Instant) -> Result<Reached, ViewError> {
        let requested_at = self.process.clock.read();
        let reached = self.group.unless_cut_off(self.group.wait_fresh(deadline)).await;
        let reached = reached.map_err(|error| if self.cluster().is_some() { error } else { ReadError::NoCluster })?;
        // The age is that of the published state, which lacks delayed entries.
        if reached == Reached::Published {
            self.was_fresh(requested_at);
        }
        Ok(reached)
    }

    pub(crate) async fn view_of_read_index(&self, reached: Reached, deadline: Instant) -> Result<Served, ViewError> {
        if let Reached::Delayed(index) = reached {
            self.group.wait_published(index, deadline).await?;
        }
        Ok(self.newest(ServedBy::Leader))
    }

    /// Returns the index of a token whose entry is delayed, if a read of the tenant may be at least as fresh as that token.
    pub(crate) async fn delayed_token(
        &self,
        token: ConsistencyToken,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Option<u64>, ViewError> {
        if token.group != self.group_id {
            return Ok(None);
        }
        let reached = self.group.unless_cut_off(self.group.wait_reached(token.revision.0, deadline)).await?;
        let Reached::Delayed(index) = reached else { return Ok(None) };
        self.history().check_not_lost(token.revision)?;
        self.shards().require_not_lost(tenant, token)?;
        Ok(Some(index))
    }

    /// Returns a tenant's schema as published on this node, if any. It may be older than an acknowledged schema write.
    pub fn published_schema(&self, tenant: &TenantId) -> Option<Schema> {
        self.newest(ServedBy::Nothing).schema(tenant).cloned()
    }

    /// Like [`Self::published_schema`], followed by the models of a store.
    pub fn published_schemas(&self, tenant: &TenantId) -> Vec<Schema> {
        let view = self.reader.view();
        view.resident.tenant(tenant).into_iter().flat_map(|index| index.schemas()).cloned().collect()
    }

    fn newest(&self, by: ServedBy) -> Served {
        let view = Arc::clone(&self.reader.view());
        Served { token: view.revision, view, by, counted: None, overtaken: None, then: None, age: None }
    }

    /// Records when the replica was known to be up to date. Proofs may finish out of order, so an older one never
    /// replaces a newer one.
    fn was_fresh(&self, requested_at: Reading) {
        let now = self.process.clock.read();
        self.last_fresh.send_if_modified(|known| {
            // If the clock has gone backwards, the stored reading is meaningless.
            let is_older = known.eager_since(&requested_at).is_some() && now.eager_since(known).is_some();
            if !is_older {
                *known = requested_at;
            }
            !is_older
        });
    }

    pub(crate) fn check_group(&self, token: ConsistencyToken) -> Result<Revision, ViewError> {
        let own = self.group_id();
        if token.group == own { Ok(token.revision) } else { Err(ViewError::OtherGroup { given: token.group, own }) }
    }
}
