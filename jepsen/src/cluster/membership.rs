//! Adding and removing nodes while the cluster runs. Node IDs are never reused.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::wait;

use super::Cluster;
use crate::history::Alarm;

/// The timeout for one membership call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a membership change, including retries during and after faults.
pub const CHANGE_PATIENCE: Duration = Duration::from_secs(90);

impl Cluster {
    /// Starts a new node that requests to join, and returns its ID.
    pub fn add_node(&mut self) -> anyhow::Result<u64> {
        let id = self.network.add(self.nodes.len() as u64)?;
        self.place(id)?;
        self.restart(id)?;
        Ok(id)
    }

    /// Marks a node as removed, or about to be. It is never restarted or queried again.
    pub fn retire(&mut self, id: u64, why: &str) {
        self.node(id).retired.get_or_init(|| why.to_owned());
    }

    /// Returns the cell that is set to the reason once the node is retired.
    pub fn retirement(&self, id: u64) -> Arc<OnceLock<String>> {
        Arc::clone(&self.node(id).retired)
    }

    /// Returns the retired nodes and the reasons.
    pub fn retired(&self) -> Vec<(u64, String)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.retired.get()?.clone()))).collect()
    }

    /// Records an alarm for a node.
    pub fn alarm(&mut self, node: u64, what: String) {
        self.alarms.push(Alarm { node, what });
    }

    /// Returns a client for membership changes.
    pub fn changes(&self) -> anyhow::Result<Client> {
        self.client_of_all(CALL_TIMEOUT)
    }
}

/// Promotes a joining node to voter, retrying until the timeout.
pub async fn promote(client: &Client, id: u64) -> anyhow::Result<()> {
    wait::until_true(&format!("node {id} to become a voter"), CHANGE_PATIENCE, async || {
        let Ok(status) = client.status(v1::StatusRequest {}).await else { return Ok(false) };
        let role = status.nodes.iter().find(|node| node.id == id).map(v1::Node::role);
        if role == Some(v1::NodeRole::Learner) {
            // Only one membership change can be in progress, so a rejection is simply retried.
            let _ = client.promote_node(v1::PromoteNodeRequest { id }).await;
        }
        Ok(matches!(role, Some(v1::NodeRole::Leader | v1::NodeRole::Follower)))
    })
    .await
}

/// Removes a node permanently, retrying until the timeout.
pub async fn let_go(client: &Client, id: u64) -> anyhow::Result<()> {
    wait::until_true(&format!("node {id} to be removed from the cluster"), CHANGE_PATIENCE, async || {
        // The status shows whether this call, or an earlier one that got no response, succeeded.
        let _ = client.remove_node(v1::RemoveNodeRequest { id }).await;
        let Ok(status) = client.status(v1::StatusRequest {}).await else { return Ok(false) };
        Ok(status.leader != 0 && status.leader != id && status.nodes.iter().all(|node| node.id != id))
    })
    .await
}
