//! Sends many writes at once, and fewer whenever the cluster cannot keep up.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use portcullis_client::{Error, Kind};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// Enough to hide the round trips between regions.
pub(super) const CONCURRENT_MAX: usize = 768;
const CONCURRENT_MIN: usize = 16;
/// How long one write is retried.
const RETRY_TIME_MAX: Duration = Duration::from_mins(2);
/// The pause before a retry, unless the error names one.
const PAUSE: Duration = Duration::from_millis(100);

/// A limit on concurrent writes, which falls by one for each write that has to be retried.
pub(super) struct Throttle {
    permits: Semaphore,
    limit: AtomicUsize,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self { permits: Semaphore::new(CONCURRENT_MAX), limit: AtomicUsize::new(CONCURRENT_MAX) }
    }

    /// Sends a write until the cluster accepts it. The write must carry its own idempotency key.
    pub(super) async fn write<T, F: Future<Output = Result<T, Error>>>(
        &self,
        send: impl Fn() -> F,
    ) -> Result<T, Error> {
        let mut first_failure = None;
        loop {
            let permit = self.permits.acquire().await.expect("INVARIANT: the semaphore is never closed");
            let error = match send().await {
                Err(error) if matches!(error.kind(), Kind::TooMuch | Kind::Unavailable) => error,
                result => return result,
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIME_MAX {
                return Err(error);
            }
            let lower = |limit| (limit > CONCURRENT_MIN).then(|| limit - 1);
            if self.limit.try_update(Ordering::Relaxed, Ordering::Relaxed, lower).is_ok() {
                permit.forget();
            }
            sleep(error.retry_after().unwrap_or(PAUSE)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::try_join_all;

    use super::*;

    /// Sends 1,000 writes to a cluster that refuses those beyond `capacity`. Returns the result and the number of refusals.
    async fn check(capacity: usize, kind: Kind) -> (Result<usize, Error>, usize) {
        let (throttle, slots, refusals) = (Throttle::new(), Semaphore::new(capacity), AtomicUsize::new(0));
        let send = || async {
            let Ok(_slot) = slots.try_acquire() else {
                refusals.fetch_add(1, Ordering::Relaxed);
                return Err(Error::Answered { kind, reason: String::new(), message: String::new(), retry_after: None });
            };
            sleep(Duration::from_secs(1)).await;
            Ok(())
        };
        let written = try_join_all((0..1_000).map(|_| throttle.write(send))).await;
        (written.map(|written| written.len()), refusals.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn an_overloaded_cluster_gets_every_write_and_fewer_at_a_time() {
        let (written, refusals) = check(50, Kind::TooMuch).await;
        assert_eq!(written, Ok(1_000));
        assert!(refusals < CONCURRENT_MAX, "{refusals}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_or_final_refusal_is_returned() {
        assert!(check(0, Kind::Unavailable).await.0.is_err());
        assert!(check(50, Kind::Invalid).await.0.is_err());
    }
}
