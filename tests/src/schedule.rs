//! Decides which tests run at the same time.
//!
//! Most tests wait more than they compute, so several clusters share the machine. A test that depends on timing, or that
//! loads every core and would disturb the elections of other clusters, calls [`exclusive`] first.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::{Semaphore, SemaphorePermit};

/// How many tests may run clusters at the same time.
static SLOTS: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from) + 1);
/// The semaphore is fair, so an exclusive test is not starved.
static FREE: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(*SLOTS));

thread_local! {
    /// The reservation of the test on this thread. Reusing it keeps a test from waiting for itself.
    static CURRENT: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// A test's share of the machine, released when the last clone is dropped.
#[derive(Clone)]
#[must_use = "the reservation ends when it is dropped"]
pub struct Reservation {
    _permit: Arc<SemaphorePermit<'static>>,
}

/// Waits until no other test runs a cluster, and keeps it so until the result is dropped.
///
/// # Panics
///
/// If the test has already started a cluster.
pub async fn exclusive() -> Reservation {
    assert!(current().is_none(), "call `schedule::exclusive` once, before starting a cluster");
    reserve(*SLOTS).await
}

/// Waits until there is room for one more cluster. [`Cluster`](crate::Cluster) calls this itself.
pub async fn shared() -> Reservation {
    match current() {
        Some(reservation) => reservation,
        None => reserve(1).await,
    }
}

fn current() -> Option<Reservation> {
    CURRENT.with_borrow(Weak::upgrade).map(|permit| Reservation { _permit: permit })
}

async fn reserve(slots: usize) -> Reservation {
    let slots = u32::try_from(slots).expect("INVARIANT: the number of cores fits a u32");
    let permit = Arc::new(FREE.acquire_many(slots).await.expect("INVARIANT: the semaphore is never closed"));
    CURRENT.set(Arc::downgrade(&permit));
    Reservation { _permit: permit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_test_reserves_once_however_many_clusters_it_starts() {
        let (first, second) = (shared().await, shared().await);
        assert_eq!(FREE.available_permits(), *SLOTS - 1);
        drop((first, second));

        let (machine, cluster) = (exclusive().await, shared().await);
        drop(machine);
        assert_eq!(FREE.available_permits(), 0);
        drop(cluster);
        assert_eq!(FREE.available_permits(), *SLOTS);
    }
}
