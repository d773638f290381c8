//! A fair queue that limits concurrency, so that a busy tenant delays only itself.

mod queue;

use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_model::TenantId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use queue::Queue;
pub(crate) use queue::{Places, Turn};

/// A call was not admitted because its tenant has too many concurrent calls.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("tenant `{0}` has too many concurrent requests: send fewer at a time")]
pub struct Overloaded(pub TenantId);

/// Limits concurrency, and admits tenants round-robin.
pub(crate) struct FairQueue {
    started: Instant,
    queue: Mutex<Queue<oneshot::Sender<Place>>>,
}

/// A permit for some slots, which are released when it is dropped.
pub(crate) struct Place {
    fair_queue: Arc<FairQueue>,
    tenant: TenantId,
    turn: Turn,
    /// Whether the slots are released elsewhere, so that dropping must not release them.
    is_void: bool,
}

impl FairQueue {
    pub(crate) fn new(places: Places) -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), queue: Mutex::new(Queue::new(places)) })
    }

    /// Waits for a permit. An urgent call is refused only at the deadline.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        tenant: &TenantId,
        turn: Turn,
        deadline: Instant,
    ) -> Result<Place, Overloaded> {
        let waits = {
            let mut queue = self.queue();
            if queue.enter(self.started.elapsed(), tenant, turn) {
                return Ok(self.place(tenant.clone(), turn));
            }
            let (its_turn, waits) = oneshot::channel();
            queue.wait(tenant, turn, its_turn).map_err(|_| Overloaded(tenant.clone()))?;
            waits
        };
        match tokio::time::timeout_at(deadline, waits).await {
            Ok(Ok(place)) => Ok(place),
            Ok(Err(_)) | Err(_) => Err(Overloaded(tenant.clone())),
        }
    }

    fn leave(self: &Arc<Self>, tenant: &TenantId, turn: Turn) {
        self.queue().leave(tenant, turn);
        loop {
            let next = self.queue().next(self.started.elapsed());
            let Some((tenant, turn, its_turn)) = next else { return };
            if let Err(mut place) = its_turn.send(self.place(tenant, turn)) {
                // The waiter has been cancelled.
                place.is_void = true;
                self.queue().leave(&place.tenant, place.turn);
            }
        }
    }

    fn place(self: &Arc<Self>, tenant: TenantId, turn: Turn) -> Place {
        Place { fair_queue: Arc::clone(self), tenant, turn, is_void: false }
    }

    fn queue(&self) -> MutexGuard<'_, Queue<oneshot::Sender<Place>>> {
        self.queue.lock().expect("INVARIANT: nothing panics while holding the queue")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !self.is_void {
            self.fair_queue.leave(&self.tenant, self.turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    const ONE: Turn = Turn { places: 1, urgent: false };

    #[tokio::test(start_paused = true)]
    async fn cancelled_waiters_block_nobody() {
        let fair_queue = FairQueue::new(Places { all: 1, alone: 1, shared: 1 });
        let tenant: TenantId = "t".parse().unwrap();
        let soon = Instant::now() + Duration::from_secs(1);
        let enter = || fair_queue.enter(&tenant, ONE, soon);
        let first = enter().await.unwrap();
        let (mut gone, mut late) = (Box::pin(enter()), Box::pin(enter()));
        assert!((&mut gone).now_or_never().is_none() && (&mut late).now_or_never().is_none());
        drop(gone);
        drop(first);
        let place = late.await.unwrap();
        // A waiter that is granted a permit and then dropped without being polled releases it.
        let mut unasked = Box::pin(enter());
        assert!((&mut unasked).now_or_never().is_none());
        drop(place);
        drop(unasked);
        let _held = enter().await.unwrap();
        assert_eq!(enter().await.err(), Some(Overloaded(tenant.clone())));
        assert_eq!(Instant::now(), soon);
    }
}
