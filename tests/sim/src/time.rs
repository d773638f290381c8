//! Simulated time. This is the only place in the simulation where a task sleeps, and no real time passes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The length of one simulation step. Events within a step are timed by their host's clock.
pub const TICK: Duration = Duration::from_millis(1);

/// True time since the simulation began, which no node can read.
#[derive(Debug, Default)]
pub struct TrueTime {
    step_ns: AtomicU64,
}

impl TrueTime {
    /// Sets the start time of the next step.
    pub fn begin_step(&self, at: Duration) {
        let nanos = u64::try_from(at.as_nanos()).expect("INVARIANT: a simulation does not last centuries");
        self.step_ns.store(nanos, Ordering::Relaxed);
    }

    /// Returns the current time or, between two steps, the start of the next one.
    pub fn now(&self) -> Duration {
        let step = Duration::from_nanos(self.step_ns.load(Ordering::Relaxed));
        // A host's own clock is unavailable while the host is torn down.
        turmoil::sim_elapsed().map_or(step, |now| now.clamp(step, step + TICK))
    }
}

/// Sleeps in simulated time.
pub async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}
