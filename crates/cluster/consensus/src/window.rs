//! A delay-based limit on the bytes in flight over a path of unknown speed.
//!
//! Bytes beyond what a path carries in one round trip only wait in a queue, where they delay everything sent after them. The
//! window keeps that queueing delay near a target. Each delivery is a throughput sample (the bytes in flight when it was sent,
//! divided by its latency), and the limit follows that throughput times the base latency plus the target delay.
//!
//! Under steady load every sample includes the queue, so the base latency would creep upwards. The window therefore drains the
//! path now and then and measures it again, as BBR does.

use std::time::Duration;

use tokio::time::Instant;

/// The lowest limit, and the first. A quarter of a second at 2 Mbit/s.
const LIMIT_BYTES_MIN: usize = 64 * 1_024;
/// The highest limit: about 600 Mbit/s over a round trip of 200 ms.
const LIMIT_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// A path with fewer bytes in flight is empty enough to measure the base latency.
const DRAINED_BYTES: usize = 16 * 1_024;
/// How long a measurement of the base latency is trusted. A measurement idles the path, so on a long one it is trusted for a number
/// of round trips, but at most twice as long.
const BASE_LIFETIME: Duration = Duration::from_secs(10);
const BASE_LIFETIME_ROUND_TRIPS: u32 = 40;
/// A longer measurement comes from a stall or a huge message, not from distance.
const BASE_MAX: Duration = Duration::from_secs(1);
/// Bounds of the target queueing delay. The lower one covers batching and scheduling on a local network.
const DELAY_MIN: Duration = Duration::from_millis(30);
const DELAY_MAX: Duration = Duration::from_millis(200);

/// The queueing delay that a window aims for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetDelay {
    /// Half of the base latency.
    HalfRoundTrip,
    /// All of the base latency. The limit can double with each round trip.
    RoundTrip,
}

/// Limits the bytes in flight. Time is an argument.
#[derive(Debug)]
pub struct Window {
    target: TargetDelay,
    limit_bytes: usize,
    in_flight_bytes: usize,
    /// The most bytes in flight since the base latency was last measured.
    peak_bytes: usize,
    base: Duration,
    /// When the last measurement of the base latency began.
    measured_at: Option<Instant>,
    /// Whether the message that measures it is in flight, and must not be followed by a burst.
    is_measuring: bool,
}

/// Bytes in flight. Return it to [`Window::delivered`] or [`Window::abandoned`].
#[derive(Debug)]
#[must_use]
pub struct InFlight {
    sent_at: Instant,
    bytes: usize,
    /// All bytes in flight when these were sent, these included.
    total_bytes: usize,
    measures_base: bool,
}

impl Window {
    /// A window with nothing in flight, at its lowest limit.
    pub fn new(target: TargetDelay) -> Self {
        Self {
            target,
            limit_bytes: LIMIT_BYTES_MIN,
            in_flight_bytes: 0,
            peak_bytes: 0,
            base: BASE_MAX,
            measured_at: None,
            is_measuring: false,
        }
    }

    /// Whether a message of any size may be sent now. Always true while nothing is in flight.
    pub fn has_room(&self, now: Instant) -> bool {
        self.in_flight_bytes
            < if self.is_measuring || self.is_base_stale(now) { DRAINED_BYTES } else { self.limit_bytes }
    }

    /// Counts bytes as in flight, whether or not there is room for them.
    pub fn send(&mut self, now: Instant, bytes: usize) -> InFlight {
        let measures_base = self.is_base_stale(now) && self.in_flight_bytes < DRAINED_BYTES;
        if measures_base {
            self.measured_at = Some(now);
            // Writes are synced and applied in batches, so a burst delays the write before it too. The base would then include the queue,
            // and grow with each measurement.
            self.is_measuring = self.target == TargetDelay::HalfRoundTrip;
            // An empty path is refilled in one burst, all of which is queued at first. A limit that was not used may be outdated.
            self.limit_bytes = (self.limit_bytes.min(std::mem::take(&mut self.peak_bytes)) / 2).max(LIMIT_BYTES_MIN);
        }
        self.in_flight_bytes += bytes;
        self.peak_bytes = self.peak_bytes.max(self.in_flight_bytes);
        InFlight { sent_at: now, bytes, total_bytes: self.in_flight_bytes, measures_base }
    }

    /// Releases bytes that have arrived, and adjusts the limit to their latency.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an estimate, which is clamped"
    )]
    pub fn delivered(&mut self, now: Instant, sent: InFlight) {
        let latency = now.saturating_duration_since(sent.sent_at).max(Duration::from_micros(1));
        self.base = latency.min(if sent.measures_base { BASE_MAX } else { self.base });
        let delay = match self.target {
            TargetDelay::HalfRoundTrip => self.base / 2,
            TargetDelay::RoundTrip => self.base,
        };
        let target = self.base + delay.clamp(DELAY_MIN, DELAY_MAX);
        // The latency of a few bytes says little about many, so the limit grows to at most twice what was in flight.
        let gain = target.div_duration_f64(latency).min(2.0);
        let limit = self.limit_bytes as f64;
        let ideal = sent.total_bytes as f64 * gain;
        let limit = if latency <= target {
            limit.max(ideal)
        } else {
            // One slow message proves little: it takes a full window of them to reach the lower limit.
            limit - (limit - ideal).max(0.0) * (sent.bytes as f64 / limit).min(1.0)
        };
        self.limit_bytes = (limit as usize).clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX);
        self.abandoned(sent);
    }

    /// Releases bytes whose latency says nothing about the path.
    #[expect(clippy::needless_pass_by_value, reason = "bytes are released once")]
    pub fn abandoned(&mut self, sent: InFlight) {
        self.in_flight_bytes -= sent.bytes;
        self.is_measuring &= !sent.measures_base;
    }

    fn is_base_stale(&self, now: Instant) -> bool {
        let lifetime = (self.base * BASE_LIFETIME_ROUND_TRIPS).clamp(BASE_LIFETIME, BASE_LIFETIME * 2);
        self.measured_at.is_none_or(|at| now.saturating_duration_since(at) >= lifetime)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MESSAGE_BYTES: u32 = 32 * 1_024;

    /// A link with an unbounded queue, and a sender that always has more to send.
    struct Link {
        window: Window,
        now: Instant,
        busy_until: Instant,
        in_flight: VecDeque<(Instant, InFlight)>,
    }

    impl Link {
        fn new(target: TargetDelay) -> Self {
            let now = Instant::now();
            Self { window: Window::new(target), now, busy_until: now, in_flight: VecDeque::new() }
        }

        /// Sends for `time`. Returns the share of the bandwidth used, and the longest wait in the link's queue.
        fn run(&mut self, mbit: u32, round_trip_ms: u64, time: Duration) -> (f64, Duration) {
            let transmission = Duration::from_micros(8) * MESSAGE_BYTES / mbit;
            let (end, mut busy, mut longest) = (self.now + time, Duration::ZERO, Duration::ZERO);
            while self.now < end {
                while self.window.has_room(self.now) {
                    longest = longest.max(self.busy_until.saturating_duration_since(self.now));
                    self.busy_until = self.busy_until.max(self.now) + transmission;
                    let sent = self.window.send(self.now, MESSAGE_BYTES as usize);
                    self.in_flight.push_back((self.busy_until + Duration::from_millis(round_trip_ms), sent));
                }
                let (at, sent) = self.in_flight.pop_front().unwrap();
                self.now = self.now.max(at);
                self.window.delivered(self.now, sent);
                busy += transmission;
            }
            (busy.div_duration_f64(time), longest)
        }
    }

    #[test]
    fn a_link_is_filled_and_its_queue_stays_short() {
        for target in [TargetDelay::HalfRoundTrip, TargetDelay::RoundTrip] {
            for (mbit, round_trip_ms) in [(2, 400), (2, 10), (8, 70), (20, 70), (20, 216), (20, 400), (200, 216)] {
                let mut link = Link::new(target);
                link.run(mbit, round_trip_ms, Duration::from_secs(15));
                let (used, queue) = link.run(mbit, round_trip_ms, Duration::from_mins(5));
                let case = format!("{target:?}, {mbit} Mbit/s, {round_trip_ms} ms: used {used}, queue {queue:?}");
                assert!(used > 0.85, "{case}");
                let transmission = Duration::from_micros(8) * MESSAGE_BYTES / mbit;
                assert!(queue <= Duration::from_millis(round_trip_ms).max(DELAY_MIN) + transmission * 3, "{case}");
            }
        }
    }

    #[test]
    fn the_limit_follows_a_link_that_changes() {
        let mut link = Link::new(TargetDelay::HalfRoundTrip);
        link.run(200, 10, Duration::from_secs(20));
        link.run(8, 10, Duration::from_secs(10));
        let (_, queue) = link.run(8, 10, Duration::from_secs(20));
        assert!(queue < Duration::from_millis(100), "slower: queue {queue:?}");
        link.run(8, 300, Duration::from_secs(20));
        let (used, _) = link.run(8, 300, Duration::from_secs(20));
        assert!(used > 0.85, "farther: used {used}");
    }

    #[test]
    fn a_limit_that_goes_unused_decays() {
        let mut link = Link::new(TargetDelay::RoundTrip);
        link.run(200, 216, Duration::from_secs(5));
        assert!(link.window.limit_bytes > 50 * LIMIT_BYTES_MIN);
        link.in_flight.drain(..).for_each(|(_, sent)| link.window.abandoned(sent));
        for _ in 0..2 {
            link.now += BASE_LIFETIME;
            let sent = link.window.send(link.now, 300);
            link.window.delivered(link.now, sent);
        }
        assert_eq!(link.window.limit_bytes, LIMIT_BYTES_MIN);
    }

    #[test]
    fn no_burst_follows_the_write_that_measures_the_base() {
        let (mut window, now) = (Window::new(TargetDelay::HalfRoundTrip), Instant::now());
        let first = window.send(now, DRAINED_BYTES);
        assert!(!window.has_room(now));
        window.delivered(now + DELAY_MIN, first);
        let _second = window.send(now + DELAY_MIN, DRAINED_BYTES);
        assert!(window.has_room(now + DELAY_MIN));
    }

    #[test]
    fn a_message_larger_than_the_limit_is_sent_alone() {
        let (mut window, now) = (Window::new(TargetDelay::RoundTrip), Instant::now());
        assert!(window.has_room(now));
        let sent = window.send(now, 4 * LIMIT_BYTES_MAX);
        assert!(!window.has_room(now));
        window.abandoned(sent);
        assert!(window.has_room(now + BASE_LIFETIME));
    }
}
