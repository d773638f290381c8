//! Background writers that continue through node failures and record which writes were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use tokio::task::JoinSet;

use crate::checks::{assert_allowed, grant_ids, may_view, views};

/// The number of concurrent writer tasks.
const WRITERS: usize = 4;
/// Writes that have to be acknowledged in each phase.
const PHASE_WRITES: usize = 100;
/// At the end, one in this many acknowledged grants is checked.
const SAMPLE: usize = 50;

/// Tasks that each create grants sequentially, through any available node.
pub(crate) struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    tasks: JoinSet<Vec<String>>,
}

/// The ids of the acknowledged grants.
pub(crate) struct Acknowledged(BTreeSet<String>);

impl Writers {
    /// Starts the writers. The role used by [`may_view`] must exist.
    pub(crate) fn start(client: &Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for writer in 0..WRITERS {
            tasks.spawn(write(writer, client.clone(), Arc::clone(&stop), Arc::clone(&acknowledged)));
        }
        Self { stop, acknowledged, tasks }
    }

    /// Waits for further acknowledgements.
    pub(crate) async fn go_on(&self) -> anyhow::Result<()> {
        let enough = self.acknowledged.load(Ordering::SeqCst) + PHASE_WRITES;
        wait::until_true("writes to be acknowledged", WAIT_TIMEOUT, async || {
            Ok(self.acknowledged.load(Ordering::SeqCst) >= enough)
        })
        .await
    }

    /// Stops the writers and returns the acknowledged grants.
    pub(crate) async fn stop(self) -> Acknowledged {
        self.stop.store(true, Ordering::SeqCst);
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

async fn write(writer: usize, client: Client, stop: Arc<AtomicBool>, count: Arc<AtomicUsize>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for nth in 0.. {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let document = format!("doc-{writer}-{nth}");
        // A write with an unknown outcome may or may not have been applied, so it is not recorded.
        if client.create_grant(may_view("alice", &document)).await.is_ok() {
            acknowledged.push(document);
            count.fetch_add(1, Ordering::SeqCst);
        }
    }
    acknowledged
}
