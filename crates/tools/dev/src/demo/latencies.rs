//! Records and formats latencies.

use std::time::Duration;

use hdrhistogram::Histogram;

const LATENCY_US_MAX: u64 = 60_000_000;

pub(super) struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("INVARIANT: the bounds are valid"))
    }
}

impl Latencies {
    pub(super) fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("INVARIANT: both have the same bounds");
    }

    pub(super) fn p50_and_p99(&self) -> String {
        [0.5, 0.99].map(|quantile| ms(Duration::from_micros(self.0.value_at_quantile(quantile)))).join(", ")
    }
}

pub(super) fn ms(duration: Duration) -> String {
    let us = duration.as_micros();
    format!("{}.{} ms", us / 1_000, us % 1_000 / 100)
}
