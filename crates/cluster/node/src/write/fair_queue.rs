//! A fair queue that limits concurrency, so that a busy tenant delays only itself.

mod queue;

use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_model::TenantId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use queue::Queue;
pub(crate) use queue::{Cost, Priority, SlotLimits};

/// A call was not admitted because its tenant has too many concurrent calls.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("tenant `{0}` has too many concurrent requests: send fewer at a time")]
pub struct Overloaded(pub TenantId);

/// Limits concurrency, and admits tenants round-robin.
pub(crate) struct FairQueue {
    started: Instant,
    queue: Mutex<Queue<oneshot::Sender<Permit>>>,
}

/// A permit for some slots, which are released when it is dropped.
pub(crate) struct Permit {
    fair_queue: Arc<FairQueue>,
    tenant: TenantId,
    cost: Cost,
    /// Whether the slots are released elsewhere, so that dropping must not release them.
    is_void: bool,
}

impl FairQueue {
    pub(crate) fn new(slots: SlotLimits) -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), queue: Mutex::new(Queue::new(slots)) })
    }

    /// Waits for a permit. An urgent call is refused only at the deadline.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        tenant: &TenantId,
        cost: Cost,
        deadline: Instant,
    ) -> Result<Permit, Overloaded> {
        let waits = {
            let mut queue = self.queue();
            if queue.acquire(self.started.elapsed(), tenant, cost) {
                return Ok(self.permit(tenant.clone(), cost));
            }
            let (waiter, waits) = oneshot::channel();
            queue.wait(tenant, cost, waiter).map_err(|_| Overloaded(tenant.clone()))?;
            waits
        };
        match tokio::time::timeout_at(deadline, waits).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(Overloaded(tenant.clone())),
        }
    }

    /// Like [`FairQueue::acquire`], and raises the call to the priority that `may_overtake` returns before it has a permit.
    pub(crate) async fn acquire_or_overtake(
        self: &Arc<Self>,
        tenant: &TenantId,
        cost: Cost,
        deadline: Instant,
        may_overtake: impl Future<Output = Option<Priority>>,
    ) -> Result<Permit, Overloaded> {
        let priority = tokio::select! {
            biased;
            Ok(permit) = self.acquire(tenant, cost, deadline) => return Ok(permit),
            Some(priority) = may_overtake => priority,
            else => return Err(Overloaded(tenant.clone())),
        };
        self.acquire(tenant, Cost { priority, ..cost }, deadline).await
    }

    /// Notes a call that skips the queue, so that its tenant's next one finds less work ahead of it.
    pub(crate) fn note_neighbour(&self, tenant: &TenantId) {
        self.queue().note_neighbour(self.started.elapsed(), tenant);
    }

    fn release(self: &Arc<Self>, tenant: &TenantId, cost: Cost) {
        self.queue().release(tenant, cost);
        loop {
            let next = self.queue().next(self.started.elapsed());
            let Some((tenant, cost, waiter)) = next else { return };
            if let Err(mut permit) = waiter.send(self.permit(tenant, cost)) {
                // The waiter has been cancelled.
                permit.is_void = true;
                self.queue().release(&permit.tenant, permit.cost);
            }
        }
    }

    fn permit(self: &Arc<Self>, tenant: TenantId, cost: Cost) -> Permit {
        Permit { fair_queue: Arc::clone(self), tenant, cost, is_void: false }
    }

    fn queue(&self) -> MutexGuard<'_, Queue<oneshot::Sender<Permit>>> {
        self.queue.lock().expect("INVARIANT: nothing panics while holding the queue")
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if !self.is_void {
            self.fair_queue.release(&self.tenant, self.cost);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    const ONE: Cost = Cost { slots: 1, priority: Priority::Normal };

    #[tokio::test(start_paused = true)]
    async fn a_call_overtakes_its_tenants_waiters_within_the_shared_limit() {
        let fair_queue = FairQueue::new(SlotLimits { all: 9, alone: 8, beside_idle: 1, shared: 1 });
        let tenant: TenantId = "t".parse().unwrap();
        fair_queue.note_neighbour(&"quiet".parse().unwrap());
        let soon = Instant::now() + Duration::from_secs(1);
        let acquire = |overtakes| fair_queue.acquire_or_overtake(&tenant, ONE, soon, std::future::ready(overtakes));
        let first = acquire(None).await.unwrap();
        let (mut addition, mut ban) = (Box::pin(acquire(None)), Box::pin(acquire(Some(Priority::High))));
        assert!((&mut addition).now_or_never().is_none() && (&mut ban).now_or_never().is_none());
        drop(first);
        let permit = ban.await.unwrap();
        assert_eq!(addition.await.err(), Some(Overloaded(tenant.clone())));
        drop(permit);
        assert!(acquire(None).now_or_never().is_some_and(|permit| permit.is_ok()), "the abandoned places are free");
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_waiters_block_nobody() {
        let fair_queue = FairQueue::new(SlotLimits { all: 1, alone: 1, beside_idle: 1, shared: 1 });
        let tenant: TenantId = "t".parse().unwrap();
        let soon = Instant::now() + Duration::from_secs(1);
        let acquire = || fair_queue.acquire(&tenant, ONE, soon);
        let first = acquire().await.unwrap();
        let (mut gone, mut late) = (Box::pin(acquire()), Box::pin(acquire()));
        assert!((&mut gone).now_or_never().is_none() && (&mut late).now_or_never().is_none());
        drop(gone);
        drop(first);
        let permit = late.await.unwrap();
        // A waiter that is granted a permit and then dropped without being polled releases it.
        let mut unasked = Box::pin(acquire());
        assert!((&mut unasked).now_or_never().is_none());
        drop(permit);
        drop(unasked);
        let _held = acquire().await.unwrap();
        assert_eq!(acquire().await.err(), Some(Overloaded(tenant.clone())));
        assert_eq!(Instant::now(), soon);
    }
}
