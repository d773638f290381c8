//! Background tasks that query every node continuously, and compare each decision with what was known before the request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use portcullis_client::{Client, v1};
use tokio::task::JoinSet;

use super::dataset::{self, Dataset, GrantState};
use super::latencies::Latencies;
use crate::cluster::Cluster;

const CHECKERS_PER_NODE: usize = 2;
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Half of the checks target the first this many grants, which include all that are revoked.
const HOT_GRANTS: u32 = 1_000;

pub(super) struct Checkers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Checked>,
}

/// What the checkers observed.
#[derive(Default)]
pub(super) struct Checked {
    /// Decisions, correct or not.
    pub answers: u64,
    /// ALLOW decisions for checks that were sent after the revocation was acknowledged.
    pub stale: u64,
    /// DENY decisions that arrived before any revocation of the grant was sent.
    pub wrongly_denied: u64,
    /// Checks that failed or timed out.
    pub unanswered: u64,
    pub latencies: Latencies,
    /// The longest time between two decisions, by node.
    pub longest_gap: BTreeMap<u64, Duration>,
}

impl Checkers {
    /// Starts checkers for every running node. They keep trying while their node is down.
    pub(super) fn start(dataset: &Arc<Dataset>, cluster: &Cluster) -> anyhow::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (node, client) in cluster.clients(CHECK_TIMEOUT)? {
            for _ in 0..CHECKERS_PER_NODE {
                tasks.spawn(check_until_stopped(Arc::clone(dataset), client.clone(), node, Arc::clone(&stop)));
            }
        }
        Ok(Self { stop, tasks })
    }

    /// Stops the checkers and sums their observations.
    pub(super) async fn stop(self) -> Checked {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.into_iter().fold(Checked::default(), Checked::merge)
    }
}

async fn check_until_stopped(dataset: Arc<Dataset>, client: Client, node: u64, stop: Arc<AtomicBool>) -> Checked {
    let mut seen = Checked::default();
    let mut longest = Duration::ZERO;
    let mut last_answer = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        let grant = rand::random_range(0..if rand::random() { HOT_GRANTS.min(dataset.len()) } else { dataset.len() });
        // A revocation that is acknowledged after the check is sent says nothing about its decision.
        let before = dataset.state(grant);
        let sent = Instant::now();
        let Ok(response) = client.check(dataset::check(grant)).await else {
            seen.unanswered += 1;
            continue;
        };
        longest = longest.max(last_answer.elapsed());
        last_answer = Instant::now();
        seen.answers += 1;
        seen.latencies.record(sent.elapsed());
        match response.decision() {
            v1::Decision::Allow if before == GrantState::Revoked => seen.stale += 1,
            v1::Decision::Deny if dataset.state(grant) == GrantState::Active => seen.wrongly_denied += 1,
            _ => {}
        }
    }
    seen.longest_gap.insert(node, longest.max(last_answer.elapsed()));
    seen
}

impl Checked {
    fn merge(mut self, other: Self) -> Self {
        self.answers += other.answers;
        self.stale += other.stale;
        self.wrongly_denied += other.wrongly_denied;
        self.unanswered += other.unanswered;
        self.latencies.add(&other.latencies);
        for (node, gap) in other.longest_gap {
            // A decision for any one of a node's checkers shows that the node was answering.
            self.longest_gap.entry(node).and_modify(|shortest| *shortest = gap.min(*shortest)).or_insert(gap);
        }
        self
    }
}
