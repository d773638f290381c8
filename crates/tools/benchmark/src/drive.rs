//! The load generator: sends calls and measures them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use hdrhistogram::Histogram;
use portcullis_client::Client;
use serde::Serialize;

use super::process;

/// Higher latencies are clamped to this value.
const LATENCY_US_MAX: u64 = 60_000_000;

/// Sends the nth call, and returns whether it succeeded.
pub(super) type Call = Arc<dyn Fn(Client, u64) -> BoxFuture<'static, bool> + Send + Sync>;

/// The intensity and duration of a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) concurrency: usize,
    /// Calls started per second (open loop). If `None`, each caller waits for its response (closed loop).
    pub(super) rate: Option<u32>,
    pub(super) warm_up: Duration,
    pub(super) period: Duration,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Measured {
    /// Successful calls per second.
    pub(super) rate: f64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    pub(super) p999_us: u64,
    /// Server CPU time per call; `None` if the servers are not on this machine.
    pub(super) server_cpu_us: Option<f64>,
    pub(super) errors: u64,
}

impl Load {
    /// Sends calls, spread over the clients, and measures those after the warm-up.
    pub(super) async fn drive(&self, clients: &[Client], endpoints: &[String], call: Call) -> Measured {
        let index = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let counted = started + self.warm_up..started + self.warm_up + self.period;
        let callers: Vec<_> = (0..self.concurrency)
            .map(|caller| {
                let caller = Caller {
                    client: clients[caller % clients.len()].clone(),
                    call: Arc::clone(&call),
                    index: Arc::clone(&index),
                    counted: counted.clone(),
                    started,
                    rate: self.rate,
                };
                tokio::spawn(caller.run())
            })
            .collect();
        tokio::time::sleep_until(counted.start.into()).await;
        let before = index.load(Ordering::Relaxed);
        let processor_before = process::cpu_time(endpoints);
        tokio::time::sleep_until(counted.end.into()).await;
        let after = index.load(Ordering::Relaxed);
        let processor_after = process::cpu_time(endpoints);
        let mut tally = Tally::default();
        for caller in callers {
            tally.add(&caller.await.expect("INVARIANT: a caller does not panic"));
        }
        let used = processor_before.zip(processor_after).map(|(before, after)| after.saturating_sub(before));
        tally.measured(self.period, used, after - before)
    }
}

/// Creates a histogram of latencies in microseconds, with three significant digits.
pub(super) fn latencies() -> Histogram<u64> {
    Histogram::new_with_max(LATENCY_US_MAX, 3).expect("INVARIANT: three digits are possible")
}

struct Tally {
    latencies: Histogram<u64>,
    errors: u64,
}

impl Default for Tally {
    fn default() -> Self {
        Self { latencies: latencies(), errors: 0 }
    }
}

impl Tally {
    fn add(&mut self, other: &Self) {
        self.latencies += &other.latencies;
        self.errors += other.errors;
    }

    #[expect(clippy::cast_precision_loss, reason = "counts of calls are far below 2^53")]
    fn measured(&self, period: Duration, used: Option<Duration>, calls: u64) -> Measured {
        let at = |quantile| self.latencies.value_at_quantile(quantile);
        Measured {
            rate: self.latencies.len() as f64 / period.as_secs_f64(),
            p50_us: at(0.5),
            p99_us: at(0.99),
            p999_us: at(0.999),
            server_cpu_us: used.map(|used| used.as_secs_f64() * 1e6 / calls.max(1) as f64),
            errors: self.errors,
        }
    }
}

struct Caller {
    client: Client,
    call: Call,
    index: Arc<AtomicU64>,
    counted: std::ops::Range<Instant>,
    started: Instant,
    rate: Option<u32>,
}

impl Caller {
    async fn run(self) -> Tally {
        let mut tally = Tally::default();
        loop {
            let index = self.index.fetch_add(1, Ordering::Relaxed);
            let begun = match self.rate {
                // Latency is measured from the scheduled start, to avoid coordinated omission.
                Some(rate) => {
                    let due =
                        self.started + Duration::from_secs(1) * u32::try_from(index).unwrap_or(u32::MAX) / rate.max(1);
                    tokio::time::sleep_until(due.into()).await;
                    due
                }
                None => Instant::now(),
            };
            if begun >= self.counted.end {
                return tally;
            }
            let succeeded = (self.call)(self.client.clone(), index).await;
            let ended = Instant::now();
            if begun >= self.counted.start && ended < self.counted.end {
                if succeeded {
                    let took = u64::try_from((ended - begun).as_micros()).unwrap_or(u64::MAX);
                    tally.latencies.saturating_record(took);
                } else {
                    tally.errors += 1;
                }
            }
        }
    }
}
