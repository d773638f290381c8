//! Historical reads, at any revision that is still retained.
//!
//! A check at a recent revision uses a version in memory. For an older one, it reads the relationships that it needs from the
//! history. The tenant's roles, grants and locks are loaded first, for one revision at a time. The last few are cached, because callers
//! tend to query the same revision repeatedly.
//!
//! INVARIANT: whether a revision is readable, and its contents, are the same on every node. They depend on where
//! history begins and on whether the tenant exists, never on what this node has in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use portcullis_eval::Budget;
use portcullis_model::{Clock, ConsistencyToken, Revision, TenantId, Timestamp};
use portcullis_storage::state::{ErasureCount, HistoricalIndex, HistoricalReader, HistoryError, Stored, View};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::facets::Checks;
use crate::node::Node;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::list::Source;
use crate::read::view::{Served, ServedBy, ViewError};

/// The number of rebuilt versions that are cached.
const KEPT_MAX: usize = 4;

/// The cache of rebuilt historical versions, most recently used last.
#[derive(Default)]
pub(crate) struct HistoricalViewCache {
    /// At most [`KEPT_MAX`].
    versions: Mutex<VecDeque<Version>>,
}

type Version = ((TenantId, Revision), HistoricalIndex, ErasureCount);

impl HistoricalViewCache {
    /// Drops every version, and with it any erased name.
    pub(crate) async fn clear(&self) {
        self.versions.lock().await.clear();
    }
}

impl Checks<'_> {
    /// Runs an evaluation on the worker pool, at the revision and time of `source`. The result is empty if no check can use the
    /// tenant there, as during its import.
    pub(crate) async fn evaluate_at<T: Default + Send + 'static>(
        self,
        source: &Source,
        tenant: &TenantId,
        deadline: Instant,
        evaluate: impl FnOnce(Stored<'_>, Clock, &Budget<'_>) -> Result<T, CheckError> + Send + 'static,
    ) -> Result<T, DecideError> {
        let revision = self.node.reads().wait_applied(tenant, source.revision(), deadline).await?;
        let token = ConsistencyToken { group: self.node.group_id(), revision };
        let served = self.node.at_revision(token, source.time, tenant, deadline).await?;
        let now = served.then.unwrap_or_else(|| self.node.wall());
        let of = tenant.clone();
        let evaluation = async move {
            let Some(stored) = served.view.tenant(&of) else { return Ok(T::default()) };
            evaluate(stored, now, &Budget::new(&|| Instant::now() >= deadline))
        };
        Ok(self.node.process.pool.run(tenant, deadline, evaluation).await??)
    }
}

impl Node {
    /// Returns the version at a token, evaluated at the leader's timestamp for it. A grant that may have expired by
    /// then does not apply.
    pub(crate) async fn exactly(
        &self,
        token: ConsistencyToken,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        self.at_revision(token, None, tenant, deadline).await
    }

    /// Returns the version at a timestamp, evaluated at that time.
    pub(crate) async fn exactly_at(
        &self,
        time: Timestamp,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        self.shards().require_after_arrival(tenant, time)?;
        let token = self.token_at(time, deadline).await?;
        self.at_revision(token, Some(time), tenant, deadline).await
    }

    /// Returns the version at a token. `time` defaults to that of its last change.
    async fn at_revision(
        &self,
        token: ConsistencyToken,
        time: Option<Timestamp>,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        let past = self.past_of(tenant, token, time.is_some(), deadline).await?;
        let revision = token.revision;
        let there = past.clone();
        let of = tenant.clone();
        let in_memory = self.reader.clone();
        let found = blocking(move || {
            let Some(stamp) = there.stamp(&of)? else { return Ok(None) };
            Ok(Some((stamp, in_memory.view_at(&of, revision)?)))
        });
        let Some((stamp, view)) = found.await? else { return Err(CheckError::TenantMissing(tenant.clone()).into()) };
        let view = match view {
            Some(view) => view,
            None => self.rebuild_view(past, revision, tenant, deadline).await?,
        };
        let then = Some(Clock { reading: time.unwrap_or(stamp), error_ms: 0 });
        Ok(Served { view, token: revision, by: ServedBy::Nothing, counted: None, overtaken: None, then, age: None })
    }

    /// Like [`Self::past`], for a read of a tenant, which must have been in this shard then.
    pub(crate) async fn past_of(
        &self,
        tenant: &TenantId,
        token: ConsistencyToken,
        is_time: bool,
        deadline: Instant,
    ) -> Result<HistoricalReader, ViewError> {
        let past = self.past(token, deadline).await;
        self.shards().require_since_arrival(tenant, token, is_time)?;
        if self.reader.view().resident.is_held(tenant) { Err(ViewError::Moving(tenant.clone())) } else { past }
    }

    /// The state as it was at a token, once it is visible here.
    pub(crate) async fn past(&self, token: ConsistencyToken, deadline: Instant) -> Result<HistoricalReader, ViewError> {
        let revision = self.check_group(token)?;
        self.group.unless_cut_off(self.group.wait_published(revision.0, deadline)).await?;
        self.history().check_not_skipped(revision)?;
        Ok(self.reader.past(revision))
    }

    async fn rebuild_view(
        &self,
        past: HistoricalReader,
        revision: Revision,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Arc<View>, ViewError> {
        let Ok(mut versions) = timeout_at(deadline, self.historical_views.versions.lock()).await else {
            return Err(ViewError::Late);
        };
        let erasures = self.reader.erasure_count();
        versions.retain(|(.., reflected)| *reflected == erasures);
        let key = (tenant.clone(), revision);
        let known = versions.iter().position(|(of, ..)| *of == key).and_then(|position| versions.remove(position));
        let of = tenant.clone();
        let load = move || past.view(&of, known.map(|(_, index, _)| index), &|| Instant::now() >= deadline);
        let (view, index) = blocking(load).await?;
        if versions.len() == KEPT_MAX {
            versions.pop_front();
        }
        versions.push_back((key, index, erasures));
        Ok(Arc::new(view))
    }
}

/// Runs a disk read on a blocking thread. A single-threaded runtime runs it inline, because other threads would make
/// the simulation nondeterministic.
pub(crate) async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, ViewError> {
    Ok(portcullis_consensus::spawn_blocking(read).await.ok_or(ViewError::Stopping)??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_during_shutdown_returns_stopping() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let _entered = handle.enter();
        let read = futures::executor::block_on(blocking(|| Ok(())));
        assert!(matches!(read, Err(ViewError::Stopping)), "{read:?}");
    }
}
