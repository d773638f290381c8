//! The scene in which a European tenant revokes access while Europe is cut off from the other regions.

use std::collections::BTreeSet;

use super::transcript::play;
use crate::cluster::Cluster;
use crate::regions::Region;

/// Each command, and a text that its output must contain.
const PREPARATION: &[(&str, &str)] = &[
    ("portcullis tenant create acme --region eu-west", "in shard eu"),
    ("portcullis --tenant acme role create viewer --permission document#view", "viewer"),
    ("portcullis --tenant acme grant user:eva viewer document:plan --id eva-1", "eva-1"),
];

const WHILE_CUT_OFF: &[(&str, &str)] = &[
    ("portcullis --tenant acme check user:eva view document:plan", "ALLOW"),
    ("portcullis --tenant acme revoke eva-1", "1 grant ended"),
    ("portcullis --tenant acme check user:eva view document:plan", "DENY"),
];

/// Returns whether each step worked. The scene is left out unless there are nodes both in Europe and elsewhere.
pub(super) async fn run(cluster: &Cluster) -> anyhow::Result<bool> {
    let network = cluster.network().expect("INVARIANT: the demo has regions");
    let nodes: Vec<_> = cluster.running().filter(|node| network.region_of(node.id) == Region::EuWest).collect();
    if nodes.is_empty() || nodes.len() == network.regions().len() {
        return Ok(true);
    }
    let endpoints: Vec<&str> = nodes.iter().map(|node| node.client.as_str()).collect();
    let ids: BTreeSet<u64> = nodes.iter().map(|node| node.id).collect();

    say!("\nShards: a tenant stays in Europe, and keeps revoking while the ocean link is cut.");
    let create = format!("portcullis shard create eu --regions eu-west --voters {}", ids.len());
    if !play(&endpoints, &[(&create, "shard eu created")]).await? || !play(&endpoints, PREPARATION).await? {
        return Ok(false);
    }
    network.partition(ids)?;
    say!("Fault: cut every link between eu-west and the other regions.");
    let passed = play(&endpoints, WHILE_CUT_OFF).await?;
    network.heal();
    if passed {
        say!("The European tenant revoked the access without the other regions.");
    }
    Ok(passed)
}
