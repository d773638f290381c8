//! Token-bucket rate limiter.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;

/// A token bucket that holds one second's worth of tokens. A call that finds any token may overdraw the bucket, and
/// later calls wait until the debt is repaid. Large calls are therefore possible at any rate, and the average rate
/// holds.
///
/// The state is a single atomic number, so no lock is needed. All calls must measure time from the same origin.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// When all tokens taken so far will have been refilled, in nanoseconds.
    paid_ns: AtomicU64,
}

impl Bucket {
    /// Takes `amount` tokens, or returns the time until a token is available (`None` if the rate is zero).
    pub(crate) fn take(&self, now: Duration, amount: u64, per_second: u64) -> Result<(), Option<Duration>> {
        let Some(each) = SECOND_NS.checked_div(per_second) else { return Err(None) };
        let now = nanos(now);
        let taken = self.paid_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, |paid| {
            let from = paid.max(now);
            (from + each <= now + SECOND_NS).then(|| from.saturating_add(amount.saturating_mul(each)))
        });
        match taken {
            Ok(_) => Ok(()),
            Err(paid) => Err(Some(Duration::from_nanos(paid + each - SECOND_NS - now))),
        }
    }

    /// Takes `amount` tokens even if the bucket is empty.
    pub(crate) fn overdraw(&self, now: Duration, amount: u64, per_second: u64) {
        let each = SECOND_NS.checked_div(per_second).unwrap_or_default();
        let now = nanos(now);
        let price = amount.saturating_mul(each);
        let spend = |paid: u64| Some(paid.max(now).saturating_add(price).min(now + DEBT_NS_MAX));
        // Cannot fail: the closure always returns `Some`.
        let _ = self.paid_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, spend);
    }
}

/// The maximum debt that an unconditional overdraft can cause.
const DEBT_NS_MAX: u64 = 10 * SECOND_NS;

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("INVARIANT: no process runs for five hundred years")
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn allows_a_one_second_burst_and_then_the_refill_rate() {
        let bucket = Bucket::default();
        let burst = |now| {
            let mut taken = 0;
            for _ in 0..100 {
                if bucket.take(now, 1, 10).is_ok() {
                    taken += 1;
                }
            }
            taken
        };
        assert_eq!(burst(ms(5_000)), 10);
        assert_eq!(bucket.take(ms(5_000), 1, 10), Err(Some(ms(100))));
        assert_eq!(bucket.take(ms(5_099), 1, 10), Err(Some(ms(1))));
        assert_eq!(bucket.take(ms(5_100), 1, 10), Ok(()));
        assert_eq!(bucket.take(ms(5_100), 1, 10), Err(Some(ms(100))));
        // After a long idle period the bucket is full, but not above capacity.
        assert_eq!(burst(ms(60_000)), 10);
    }

    #[test]
    fn the_average_rate_holds_for_any_call_size() {
        for amount in [1, 7, 100, 5_000] {
            let bucket = Bucket::default();
            let calls = (0..60_000).filter(|now| bucket.take(ms(*now), amount, 100).is_ok()).count() as u64;
            let taken = calls * amount;
            // One minute of refill, plus the initial burst and one overdraft.
            assert!((5_900..=6_100 + amount).contains(&taken), "{taken} by {amount}");
        }
    }

    #[test]
    fn a_large_call_delays_later_calls() {
        let bucket = Bucket::default();
        assert_eq!(bucket.take(ms(0), 300, 100), Ok(()));
        assert_eq!(bucket.take(ms(0), 1, 100), Err(Some(ms(2_010))));
        assert_eq!(bucket.take(ms(2_010), 1, 100), Ok(()));
        bucket.overdraw(ms(10_000), 200, 100);
        assert_eq!(bucket.take(ms(10_000), 1, 100), Err(Some(ms(1_010))));
        bucket.overdraw(ms(10_000), u64::MAX, 100);
        assert_eq!(bucket.take(ms(10_000), 1, 100), Err(Some(ms(9_010))), "the debt is capped");
    }

    #[test]
    fn a_zero_rate_rejects_calls_and_accrues_no_debt() {
        let bucket = Bucket::default();
        assert_eq!(bucket.take(ms(1_000), 1, 0), Err(None));
        bucket.overdraw(ms(1_000), 1, 0);
        assert_eq!(bucket.take(ms(1_000), 1, 1), Ok(()));
    }
}
