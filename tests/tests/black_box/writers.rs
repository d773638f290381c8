//! Background writers that continue through node failures and record which writes were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::checks::{assert_allowed, grant_ids, may_view, views};

/// The number of concurrent writer tasks.
const WRITERS: usize = 4;
/// Writes that have to be acknowledged in each phase.
const PHASE_WRITES: usize = 40;
/// The writers run at full speed for this many writes beyond a phase, so that the next fault interrupts some.
const FURTHER_WRITES: usize = 40;
/// After that, each starts a write this often, so that a slow restart does not multiply the test's work.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// At the end, one in this many acknowledged grants is checked.
const SAMPLE: usize = 20;

/// Tasks that each create grants sequentially, through any available node.
pub(crate) struct Writers {
    progress: Arc<Progress>,
    tasks: JoinSet<Vec<String>>,
}

#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    acknowledged: AtomicUsize,
    /// The number of acknowledgements at which the writers slow down.
    full_speed_until: AtomicUsize,
}

/// The ids of the acknowledged grants.
pub(crate) struct Acknowledged(BTreeSet<String>);

impl Writers {
    /// Starts the writers. The role used by [`may_view`] must exist.
    pub(crate) fn start(client: &Client) -> Self {
        let progress = Arc::<Progress>::default();
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(write(writer, client.clone(), Arc::clone(&progress)));
        }
        Self { progress, tasks }
    }

    /// Waits for further acknowledgements.
    pub(crate) async fn go_on(&self) -> anyhow::Result<()> {
        let enough = self.progress.acknowledged.load(Ordering::SeqCst) + PHASE_WRITES;
        self.progress.full_speed_until.store(enough + FURTHER_WRITES, Ordering::SeqCst);
        wait::closely_until_true("writes to be acknowledged", WAIT_TIMEOUT, async || {
            Ok(self.progress.acknowledged.load(Ordering::SeqCst) >= enough)
        })
        .await
    }

    /// Stops the writers and returns the acknowledged grants.
    pub(crate) async fn stop(self) -> Acknowledged {
        self.progress.stop.store(true, Ordering::SeqCst);
        Acknowledged(self.tasks.join_all().await.into_iter().flatten().collect())
    }
}

impl Acknowledged {
    /// Asserts that every node that is up lists all acknowledged grants, and allows a sample of them.
    pub(crate) async fn assert_all_there(&self, cluster: &Cluster) -> anyhow::Result<()> {
        for id in cluster.up() {
            let listed = grant_ids(cluster.client(id), v1::GrantFilter::default()).await?;
            let listed: BTreeSet<String> = listed.into_iter().collect();
            let lost: Vec<&String> = self.0.difference(&listed).collect();
            assert!(lost.is_empty(), "node {id} lost {lost:?} of {}", self.0.len());
        }
        for document in self.0.iter().step_by(SAMPLE) {
            assert_allowed(cluster, &views("alice", document)).await;
        }
        Ok(())
    }
}

async fn write(writer: usize, client: Client, progress: Arc<Progress>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut idle = tokio::time::interval(IDLE_INTERVAL);
    idle.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for nth in 0.. {
        if progress.acknowledged.load(Ordering::SeqCst) >= progress.full_speed_until.load(Ordering::SeqCst) {
            idle.tick().await;
        }
        if progress.stop.load(Ordering::SeqCst) {
            break;
        }
        let document = format!("doc-{writer}-{nth}");
        // A write with an unknown outcome may or may not have been applied, so it is not recorded.
        if client.create_grant(may_view("alice", &document)).await.is_ok() {
            acknowledged.push(document);
            progress.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
    }
    acknowledged
}
