//! Compares the nodes' state hashes at equal revisions, and their audit log roots at equal sizes, throughout the run.
//!
//! In each round a different node reports its last applied revision, and the others report their hash at that revision
//! once they reach it. A node that does not reach it in time, or that started after it, is skipped: only a differing
//! hash is a violation.
//!
//! Audit log roots are also requested at earlier sizes, which detects a log that was truncated or rewritten during the
//! run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use portcullis_client::{Client, v1};
use tokio::task::JoinHandle;
use v1::consistency::Mode;

use crate::history::{Record, StateHash, TreeRoot};
use crate::recorder::Recorder;

/// The pause between comparisons, and between requests to a node that has not reached the revision.
const PAUSE: Duration = Duration::from_millis(500);
/// The maximum number of requests for a hash that a node does not have yet.
const ATTEMPTS_MAX: usize = 4;

/// A background comparison task, which stops on drop.
pub struct Comparison(JoinHandle<()>);

impl Comparison {
    /// Starts comparing.
    pub fn start(recorder: &Arc<Recorder>, clients: BTreeMap<u64, Client>) -> Self {
        let recorder = Arc::clone(recorder);
        Self(tokio::spawn(async move {
            let mut sizes = Vec::new();
            for place in (0..clients.len()).cycle() {
                tokio::time::sleep(PAUSE).await;
                for hash in compare(&clients, place).await {
                    recorder.record(&Record::StateHash(hash));
                }
                for root in roots(&clients, place, &mut sizes).await {
                    recorder.record(&Record::TreeRoot(root));
                }
            }
        }))
    }
}

impl Drop for Comparison {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the hash of each responding node at the latest revision of the node at index `place`.
async fn compare(clients: &BTreeMap<u64, Client>, place: usize) -> Vec<StateHash> {
    let Some(client) = clients.values().nth(place) else { return Vec::new() };
    let Ok(last) = client.state_hash(v1::StateHashRequest { revision: 0 }).await else { return Vec::new() };
    let revision = last.revision;
    let reported = join_all(clients.iter().map(|(node, client)| at(*node, client, revision))).await;
    reported.into_iter().flatten().collect()
}

/// Returns each node's local root at the current size of the node at index `place`, and at one earlier size.
async fn roots(clients: &BTreeMap<u64, Client>, place: usize, sizes: &mut Vec<u64>) -> Vec<TreeRoot> {
    let Some(client) = clients.values().nth(place) else { return Vec::new() };
    let Ok(last) = root(client, None).await else { return Vec::new() };
    let earlier = sizes.get(sizes.len() / 2).copied();
    sizes.push(last.size);
    let asked = clients.iter().flat_map(|(node, client)| {
        let sizes = earlier.into_iter().chain([last.size]);
        sizes.map(move |size| async move { (*node, root(client, Some(size)).await) })
    });
    let reported = join_all(asked).await;
    reported.into_iter().filter_map(|(node, reported)| Some(TreeRoot { node, ..reported.ok()? })).collect()
}

async fn root(client: &Client, tree_size: Option<u64>) -> anyhow::Result<TreeRoot> {
    let own = v1::Consistency { mode: Some(Mode::MinimizeLatency(true)) };
    let response = client.get_tree_head(v1::GetTreeHeadRequest { tree_size, consistency: Some(own) }).await?;
    let head = response.head.unwrap_or_default();
    // The root is the third line of a checkpoint.
    let root = head.checkpoint.lines().nth(2).unwrap_or_default().to_owned();
    Ok(TreeRoot { node: 0, size: head.tree_size, root })
}

async fn at(node: u64, client: &Client, revision: u64) -> Option<StateHash> {
    for _ in 0..ATTEMPTS_MAX {
        match client.state_hash(v1::StateHashRequest { revision }).await {
            Ok(response) => return Some(StateHash { node, revision: response.revision, hash: response.hash }),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
    None
}
