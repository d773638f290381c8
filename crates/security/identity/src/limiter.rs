//! Rate-limits authentication failures per source.
//!
//! A source is an IPv4 address or an IPv6 /64 network, within which a host chooses its own addresses. Each source is
//! allowed a burst of failures and then a steady rate. Successful attempts are free. The user of this module decides
//! what happens above the limit: many callers may share an address, so one that fails on purpose could lock the others
//! out.
//!
//! The state of a source is one number: the time at which its full burst is restored. When the table is full, the
//! source with the earliest time is evicted, so that a flood from many sources does not reset the worst offenders.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureLimits {
    /// The number of failures that one source may have in a burst.
    pub burst: u32,
    /// The time after which one more failure is allowed.
    pub interval: Duration,
    /// The maximum number of tracked sources.
    pub sources: usize,
}

impl Default for FailureLimits {
    /// Allows a burst of ten, then one failure every six seconds. Tracks 65,536 sources, which take about 10 MB.
    fn default() -> Self {
        Self { burst: 10, interval: Duration::from_secs(6), sources: 65_536 }
    }
}

/// The unit of rate limiting: an IPv4 address or an IPv6 /64 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source(u128);

/// Tracks the failures of all sources. Times are monotonic, from an arbitrary start.
#[derive(Clone, Debug)]
pub struct Limiter {
    tolerance: FailureLimits,
    /// At most [`FailureLimits::sources`].
    forgiven: BTreeMap<Source, Duration>,
    /// INVARIANT: holds the same pairs as `forgiven`, ordered by time.
    order: BTreeSet<(Duration, Source)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many failed attempts to authenticate from this address: correct the credential, and try again in {} ms", wait.as_millis())]
pub struct TooMany {
    /// How long to wait before the next attempt.
    pub wait: Duration,
}

impl Limiter {
    pub fn new(tolerance: FailureLimits) -> Self {
        Self { tolerance, forgiven: BTreeMap::new(), order: BTreeSet::new() }
    }

    /// Checks whether a source may attempt to authenticate.
    pub fn allow(&self, source: IpAddr, now: Duration) -> Result<(), TooMany> {
        let Some(forgiven) = self.forgiven.get(&Source::of(source)) else { return Ok(()) };
        let wait = forgiven.saturating_sub(now).saturating_sub(self.tolerated());
        if wait.is_zero() { Ok(()) } else { Err(TooMany { wait }) }
    }

    pub fn failed(&mut self, source: IpAddr, now: Duration) {
        let source = Source::of(source);
        let before = self.forgiven.remove(&source);
        if let Some(before) = before {
            self.order.remove(&(before, source));
        }
        // Concurrent attempts may all be allowed and then fail; cap their total cost at one full burst.
        let max = now.saturating_add(self.tolerated()).saturating_add(self.tolerance.interval);
        let after = before.unwrap_or(now).max(now).saturating_add(self.tolerance.interval).min(max);
        self.forget(now);
        if self.tolerance.sources > 0 {
            self.forgiven.insert(source, after);
            self.order.insert((after, source));
        }
    }

    /// Returns the number of tracked sources.
    pub fn sources(&self) -> usize {
        self.forgiven.len()
    }

    /// Returns the largest debt at which a source may still make an attempt.
    fn tolerated(&self) -> Duration {
        self.tolerance.interval.saturating_mul(self.tolerance.burst.saturating_sub(1))
    }

    /// Makes room for one source, and removes a few whose debt has expired.
    fn forget(&mut self, now: Duration) {
        for _ in 0..4 {
            let Some((forgiven, source)) = self.order.first().copied() else { return };
            if forgiven > now && self.order.len() < self.tolerance.sources {
                return;
            }
            self.order.remove(&(forgiven, source));
            self.forgiven.remove(&source);
        }
    }
}

impl Source {
    /// Returns the source that an address belongs to.
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            // Bit 32 distinguishes it from every IPv6 network, whose lower 64 bits are zero.
            IpAddr::V4(address) => Self(u128::from(u32::from(address)) | 1 << 32),
            IpAddr::V6(address) => Self(u128::from(address) >> 64 << 64),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn limiter(burst: u32, sources: usize) -> Limiter {
        Limiter::new(FailureLimits { burst, interval: ms(100), sources })
    }

    /// Tries as often as allowed, and fails each time.
    fn failures(limiter: &mut Limiter, source: &str, now: Duration) -> u32 {
        let mut count = 0;
        while limiter.allow(address(source), now).is_ok() && count < 1_000 {
            limiter.failed(address(source), now);
            count += 1;
        }
        count
    }

    #[test]
    fn a_burst_is_tolerated_and_then_a_rate() {
        let mut limiter = limiter(3, 10);
        for (now, expected) in [(0, 3), (50, 0), (99, 0), (100, 1), (101, 0), (350, 2), (10_000, 3)] {
            assert_eq!(failures(&mut limiter, "192.0.2.1", ms(now)), expected, "at {now}");
        }
        assert_eq!(limiter.allow(address("192.0.2.1"), ms(10_060)).unwrap_err().wait.as_millis(), 40);
        assert!(limiter.allow(address("192.0.2.2"), ms(10_060)).is_ok());
    }

    #[test]
    fn an_ipv6_network_is_one_source_and_so_is_an_ipv4_address_in_any_notation() {
        let mut limiter = limiter(2, 10);
        assert_eq!(failures(&mut limiter, "2001:db8:0:1::1", ms(0)), 2);
        for (source, blocked) in [
            ("2001:db8:0:1:ffff::2", true),
            ("2001:db8:0:2::1", false),
            ("192.0.2.1", false),
            ("::ffff:192.0.2.1", false),
        ] {
            assert_eq!(limiter.allow(address(source), ms(0)).is_err(), blocked, "{source}");
        }
        assert_eq!(failures(&mut limiter, "::ffff:192.0.2.1", ms(0)), 2);
        assert!(limiter.allow(address("192.0.2.1"), ms(0)).is_err());
    }

    #[test]
    fn concurrent_failures_cost_at_most_one_burst() {
        let mut limiter = limiter(2, 10);
        (0..1_000).for_each(|_| limiter.failed(address("192.0.2.1"), ms(0)));
        assert!(limiter.allow(address("192.0.2.1"), ms(99)).is_err());
        assert!(limiter.allow(address("192.0.2.1"), ms(100)).is_ok());
    }

    #[test]
    fn a_flood_of_sources_does_not_evict_the_worst_offender() {
        let mut limiter = limiter(5, 10);
        assert_eq!(failures(&mut limiter, "192.0.2.1", ms(0)), 5);
        for index in 0..1_000 {
            limiter.failed(address(&format!("2001:db8:0:{index:x}::1")), ms(1));
            assert!(limiter.sources() <= 10);
        }
        assert!(limiter.allow(address("192.0.2.1"), ms(1)).is_err());
    }

    proptest! {
        #[test]
        fn memory_is_bounded(steps in prop::collection::vec((any::<[u8; 4]>(), 0..80_u64), 1..200)) {
            let (mut limiter, mut now) = (limiter(4, 3), 0);
            for (source, pause) in steps {
                now += pause;
                limiter.failed(source.into(), ms(now));
                prop_assert!(limiter.sources() <= 3);
                prop_assert_eq!(limiter.order.len(), limiter.forgiven.len());
            }
        }

        #[test]
        fn no_time_span_holds_more_failures_than_tolerated(pauses in prop::collection::vec(0..80_u64, 1..200)) {
            let (mut limiter, mut now, mut failed) = (limiter(4, 3), 0, Vec::new());
            let source = address("192.0.2.1");
            for pause in pauses {
                now += pause;
                if limiter.allow(source, ms(now)).is_ok() {
                    limiter.failed(source, ms(now));
                    failed.push(now);
                }
            }
            for (index, start) in failed.iter().enumerate() {
                for (count, end) in (1..).zip(&failed[index..]) {
                    prop_assert!(count <= 4 + (end - start) / 100, "{} failures from {} to {}", count, start, end);
                }
            }
        }
    }
}
