//! The worker pool for expensive evaluations. It keeps them from delaying short calls, and schedules tenants fairly.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread::available_parallelism;

use portcullis_model::TenantId;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::write::fair_queue::{Cost, FairQueue, Overloaded, Priority, SlotLimits};

/// The number of checks that justifies moving to another thread, which costs about as much as a few checks.
pub(crate) const LONG: usize = 64;

const ONE: Cost = Cost { slots: 1, priority: Priority::Normal };

/// A worker pool for expensive evaluations.
pub(crate) struct WorkerPool {
    fair_queue: Arc<FairQueue>,
    /// The pool's runtime. Without one, work runs on the caller's task.
    threads: Option<Handle>,
}

impl WorkerPool {
    /// Returns the thread count: one per CPU, which a single tenant may use, plus one for another tenant.
    pub(crate) fn threads() -> usize {
        available_parallelism().map_or(1, NonZeroUsize::get) + 1
    }

    pub(crate) fn new(threads: Option<Handle>) -> Self {
        let alone = Self::threads() - 1;
        let slots = SlotLimits { all: alone + 1, alone, beside_idle: alone, shared: alone.div_ceil(2) };
        Self { fair_queue: FairQueue::new(slots), threads }
    }

    /// Polls `work` in the background, if the pool has threads. It must pass its evaluations to [`WorkerPool::run`].
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        Some(self.threads.as_ref()?.spawn(work))
    }

    /// Runs work that blocks its thread. Without threads it runs at once, which keeps a simulation deterministic.
    pub(crate) async fn block<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        if self.threads.is_some() { tokio::task::spawn_blocking(work).await } else { Ok(work()) }
    }

    /// Runs work for a tenant once the fair queue admits it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        deadline: Instant,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Overloaded> {
        let permit = self.fair_queue.acquire(tenant, ONE, deadline).await?;
        let Some(threads) = &self.threads else { return Ok(work.await) };
        let work = threads.spawn(async move {
            let done = work.await;
            drop(permit);
            done
        });
        match work.await {
            Ok(done) => Ok(done),
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The node is stopping.
                Err(_) => Err(Overloaded(tenant.clone())),
            },
        }
    }
}
