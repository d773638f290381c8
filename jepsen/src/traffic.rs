//! The clients, spread over all nodes. Each repeats the turns of a [`Workload`] until it is stopped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use portcullis_client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::history::{EventOutcome, Request};
use crate::recorder::Recorder;
use crate::workload::Workload;

/// The check timeout.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The write timeout. It must outlast the wait for an unreachable holder's lease.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The short write timeout of a "hasty" client, which is less than an election.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(400);
/// The timeout for a final read.
pub const FINAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of concurrent final reads per node.
pub const FINAL_READS_AT_ONCE: usize = 8;

/// Connections to one node, one for each timeout.
#[derive(Clone)]
pub struct Connections {
    /// The node.
    pub node: u64,
    /// For checks.
    pub check: Client,
    /// For writes.
    pub write: Client,
    /// For writes with a short timeout.
    pub impatient: Client,
    /// For final reads.
    pub last: Client,
    /// The address of its HTTP listener.
    pub http_address: String,
    /// Set once the node has left the cluster permanently.
    pub retired: Arc<OnceLock<String>>,
}

/// The state that all clients share.
pub struct SharedState {
    /// The history recorder.
    pub recorder: Arc<Recorder>,
    /// The nodes.
    pub nodes: Vec<Connections>,
    /// The percentage of calls that write, if specified.
    pub writes: Option<u8>,
    made: AtomicU64,
    written: AtomicU64,
}

/// A client.
pub struct Worker {
    /// Its ID, starting at 1.
    pub id: u32,
    /// The shared state.
    pub desk: Arc<SharedState>,
    /// Its random number generator.
    pub rng: StdRng,
    stopped: watch::Receiver<bool>,
}

/// The running clients.
pub struct Traffic {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

impl Traffic {
    /// Starts clients.
    pub fn start(workload: &Arc<dyn Workload>, desk: &Arc<SharedState>, count: u32, seed: u64) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for id in 1..=count {
            let rng = StdRng::seed_from_u64(seed.rotate_left(17) ^ u64::from(id));
            let worker = Worker { id, desk: Arc::clone(desk), rng, stopped: stopped.clone() };
            clients.spawn(work(Arc::clone(workload), worker));
        }
        Self { stop, clients }
    }

    /// Stops all clients and waits for them to finish their current turn.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended?;
        }
        Ok(())
    }
}

async fn work(workload: Arc<dyn Workload>, mut worker: Worker) {
    while !worker.is_stopped() {
        workload.turn(&mut worker).await;
        // Yield so that a turn with nothing to do cannot starve the other clients.
        tokio::task::yield_now().await;
    }
}

impl SharedState {
    /// Creates the shared state. `writes` is the target percentage of writes.
    pub fn new(recorder: Arc<Recorder>, nodes: Vec<Connections>, writes: Option<u8>) -> Arc<Self> {
        let (made, written) = (AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Self { recorder, nodes, writes, made, written })
    }

    /// Executes a call to a node and records the request and its outcome.
    pub async fn ask<D: Request>(
        &self,
        client: u32,
        node: u64,
        deed: &D,
        call: impl Future<Output = EventOutcome>,
    ) -> EventOutcome {
        self.count(deed.writes());
        let asked = self.recorder.ask(client, node, deed);
        let came = call.await;
        asked.end(came.clone());
        came
    }

    /// Returns this node index, or the next one whose node is still a member, so that clients do not waste the run on a
    /// retired node.
    pub fn member_from(&self, place: usize) -> usize {
        let is_member = |place: &usize| self.nodes.get(*place).is_some_and(|at| at.retired.get().is_none());
        (place..self.nodes.len()).chain(0..place).find(is_member).unwrap_or(place)
    }

    /// Counts a call.
    pub fn count(&self, writes: bool) {
        self.made.fetch_add(1, Ordering::Relaxed);
        self.written.fetch_add(u64::from(writes), Ordering::Relaxed);
    }

    /// Returns whether the next call should be a write to reach the target percentage, or `otherwise` if there is no
    /// target.
    pub fn is_to_write(&self, otherwise: bool) -> bool {
        let Some(share) = self.writes else { return otherwise };
        is_short_of(share, self.made.load(Ordering::Relaxed), self.written.load(Ordering::Relaxed))
    }
}

/// Returns whether `written` is at most `share` percent of `made`.
fn is_short_of(share: u8, made: u64, written: u64) -> bool {
    written * 100 <= made * u64::from(share)
}

impl Worker {
    /// Returns whether the client should stop.
    pub fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Completes when the client should stop.
    pub async fn until_stopped(&mut self) {
        // The sender is dropped only after the run has ended.
        let _ = self.stopped.wait_for(|stopped| *stopped).await;
    }

    /// Returns a random node.
    pub fn any(&mut self) -> Connections {
        let place = self.rng.random_range(0..self.desk.nodes.len());
        self.desk.nodes[self.desk.member_from(place)].clone()
    }

    /// Returns this client's home node. Clients are spread evenly.
    pub fn own(&self) -> Connections {
        self.desk.nodes[self.desk.member_from(self.id as usize % self.desk.nodes.len())].clone()
    }

    /// Sleeps for a random time of up to `most_ms` milliseconds, or until the run ends.
    pub async fn pause(&mut self, most_ms: u64) {
        let pause = Duration::from_millis(self.rng.random_range(0..=most_ms));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.until_stopped() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_writes_matches_the_target() {
        for share in [1, 10, 50] {
            let mut written = 0;
            for made in 0..10_000 {
                written += u64::from(is_short_of(share, made, written));
            }
            assert!((written * 100).abs_diff(10_000 * u64::from(share)) <= 200, "{share}: {written}");
        }
    }
}
