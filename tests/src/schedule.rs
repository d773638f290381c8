//! Decides which tests run at the same time.
//!
//! Most tests wait more than they compute, so many clusters share the machine, and no test may depend on a quiet one. A test
//! that keeps every core busy calls [`busy`] first. Such tests run one at a time, beside fewer others.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};

/// How many tests may run clusters at the same time, for each core. An idle node takes about 5% of a core.
const SLOTS_PER_CORE: usize = 3;

static SLOTS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from) * SLOTS_PER_CORE);
/// The semaphore is fair, so a busy test is not starved.
static FREE: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(*SLOTS));
static BUSY: Mutex<()> = Mutex::const_new(());

thread_local! {
    /// The reservation of the test on this thread. Reusing it keeps a test from waiting for itself.
    static CURRENT: RefCell<Weak<Share>> = const { RefCell::new(Weak::new()) };
}

/// A test's share of the machine, released when the last clone is dropped.
#[derive(Clone)]
#[must_use = "the reservation ends when it is dropped"]
pub struct Reservation {
    _share: Arc<Share>,
}

struct Share {
    _slots: SemaphorePermit<'static>,
    _turn: Option<MutexGuard<'static, ()>>,
}

/// Waits until no other busy test runs, and reserves a third of the slots.
///
/// # Panics
///
/// If the test has already started a cluster.
pub async fn busy() -> Reservation {
    assert!(current().is_none(), "call `schedule::busy` once, before starting a cluster");
    let turn = BUSY.lock().await;
    reserve(*SLOTS / 3, Some(turn)).await
}

/// Waits until there is room for one more cluster. [`Cluster`](crate::Cluster) calls this itself.
pub async fn shared() -> Reservation {
    match current() {
        Some(reservation) => reservation,
        None => reserve(1, None).await,
    }
}

fn current() -> Option<Reservation> {
    CURRENT.with_borrow(Weak::upgrade).map(|share| Reservation { _share: share })
}

async fn reserve(slots: usize, turn: Option<MutexGuard<'static, ()>>) -> Reservation {
    let slots = u32::try_from(slots).expect("INVARIANT: the number of cores fits a u32");
    let slots = FREE.acquire_many(slots).await.expect("INVARIANT: the semaphore is never closed");
    let share = Arc::new(Share { _slots: slots, _turn: turn });
    CURRENT.set(Arc::downgrade(&share));
    Reservation { _share: share }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_test_reserves_once_however_many_clusters_it_starts() {
        let (first, second) = (shared().await, shared().await);
        assert_eq!(FREE.available_permits(), *SLOTS - 1);
        drop((first, second));

        let (machine, cluster) = (busy().await, shared().await);
        drop(machine);
        assert_eq!(FREE.available_permits(), *SLOTS - *SLOTS / 3);
        assert!(BUSY.try_lock().is_err());
        drop(cluster);
        assert_eq!(FREE.available_permits(), *SLOTS);
        assert!(BUSY.try_lock().is_ok());
    }
}
