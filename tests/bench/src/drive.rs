//! The load generator. Each caller waits for its response before it sends the next call.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};

/// The usual number of concurrent callers, and of the gRPC connections that they share.
pub(crate) const CALLERS: usize = 32;
pub(crate) const CONNECTIONS: usize = 4;

type Sender = dyn Fn(usize, usize) -> BoxFuture<'static, Result<()>> + Send + Sync;

/// A kind of call.
#[derive(Clone)]
pub(crate) struct Load {
    send: Arc<Sender>,
    sent: Arc<AtomicUsize>,
}

/// The result of one turn.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    /// Calls per second.
    pub(crate) rate: f64,
    pub(crate) median: Duration,
}

impl Load {
    /// Spreads the callers over `connections`. `send` gets a number that no other call has.
    pub(crate) fn new<C, F>(connections: Vec<C>, send: impl Fn(C, usize) -> F + Send + Sync + 'static) -> Self
    where
        C: Clone + Send + Sync + 'static,
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let send = move |caller: usize, nth| send(connections[caller % connections.len()].clone(), nth).boxed();
        Self { send: Arc::new(send), sent: Arc::default() }
    }

    /// Starts calls for a period, and waits for them, so that none runs into the next sample. Any failed call fails it.
    pub(crate) async fn run(&self, callers: usize, period: Duration) -> Result<Sample> {
        let start = Instant::now();
        let tasks = (0..callers).map(|caller| tokio::spawn(self.clone().call(caller, start + period)));
        let mut latencies = try_join_all(tasks).await?.into_iter().collect::<Result<Vec<_>>>()?.concat();
        let rate = latencies.len() as f64 / start.elapsed().as_secs_f64();
        Ok(Sample { rate, median: percentile(&mut latencies, 50) })
    }

    /// Sends a number of calls as fast as the callers can.
    pub(crate) async fn send(&self, callers: usize, calls: usize) -> Result<Sample> {
        let start = Instant::now();
        let send = async |caller| {
            let mut latencies = Vec::new();
            for _ in (caller..calls).step_by(callers) {
                let begun = Instant::now();
                self.send_one(caller).await?;
                latencies.push(begun.elapsed());
            }
            anyhow::Ok(latencies)
        };
        let mut latencies = try_join_all((0..callers).map(send)).await?.concat();
        Ok(Sample { rate: calls as f64 / start.elapsed().as_secs_f64(), median: percentile(&mut latencies, 50) })
    }

    /// Sends calls on a fixed schedule, and returns the rate that it reached.
    pub(crate) async fn pace(&self, calls_per_s: usize, has_ended: &Cell<bool>) -> Result<f64> {
        let (begun, done) = (Instant::now(), Cell::new(0));
        let schedule =
            tokio::sync::Mutex::new(tokio::time::interval(Duration::from_secs(1) / u32::try_from(calls_per_s)?));
        let send = async |caller| {
            loop {
                let mut ticks = schedule.lock().await;
                if has_ended.get() {
                    break;
                }
                ticks.tick().await;
                drop(ticks);
                self.send_one(caller).await?;
                done.set(done.get() + 1);
            }
            anyhow::Ok(())
        };
        try_join_all((0..CALLERS).map(send)).await?;
        Ok(f64::from(done.get()) / begun.elapsed().as_secs_f64())
    }

    async fn send_one(&self, caller: usize) -> Result<()> {
        (self.send)(caller, self.sent.fetch_add(1, Ordering::Relaxed)).await
    }

    async fn call(self, caller: usize, end: Instant) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        loop {
            let begun = Instant::now();
            self.send_one(caller).await?;
            let ended = Instant::now();
            latencies.push(ended - begun);
            if ended >= end {
                return Ok(latencies);
            }
        }
    }
}

pub(crate) fn percentile(latencies: &mut [Duration], percent: usize) -> Duration {
    *latencies.select_nth_unstable(latencies.len() * percent / 100).1
}

/// Opens [`CONNECTIONS`] connections.
pub(crate) fn connections<C>(connect: impl Fn() -> Result<C>) -> Result<Vec<C>> {
    (0..CONNECTIONS).map(|_| connect()).collect()
}

pub(crate) fn channel(address: &str) -> Result<tonic::transport::Channel> {
    Ok(tonic::transport::Endpoint::from_shared(format!("http://{address}"))?.connect_lazy())
}
