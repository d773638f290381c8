//! The layout of a run with shards: node 1 alone hosts the root, and all other nodes host one shard with the workload's tenant.

use std::time::Duration;

use portcullis_client::{Client, v1};

use super::{Cluster, PATIENCE};

/// The only member of the root.
pub const ROOT_NODE: u64 = 1;
/// The name of the shard, and of its tenant.
pub const PLACED: &str = "placed";
/// The name of a further shard that the tenant can move to.
pub const SPARE: &str = "spare";

impl Cluster {
    /// Returns a client for the status of the Raft group that stores the workload's tenant.
    pub fn group_client(&self, id: u64, timeout: Duration) -> anyhow::Result<Client> {
        let client = self.client(id, timeout)?;
        Ok(if self.rig.has_shard { client.for_shard(PLACED) } else { client })
    }

    /// Returns a client for the workload's tenant.
    pub fn tenant_client(&self, id: u64, timeout: Duration) -> anyhow::Result<Client> {
        let client = self.client(id, timeout)?;
        Ok(if self.rig.has_shard { client.for_tenant(PLACED) } else { client })
    }

    /// Creates the spare shard on all nodes but the last, so that it shares only some of its nodes with each other shard.
    pub async fn create_spare_shard(&self) -> anyhow::Result<()> {
        let nodes = (ROOT_NODE..self.nodes.len() as u64).collect();
        let request = v1::CreateShardRequest { name: SPARE.to_owned(), nodes, ..<_>::default() };
        self.client(ROOT_NODE, PATIENCE)?.create_shard(request).await?;
        Ok(())
    }

    pub(super) async fn create_shard(&self) -> anyhow::Result<()> {
        let (client, name) = (self.client(ROOT_NODE, PATIENCE)?, PLACED.to_owned());
        let nodes = self.ids().filter(|id| *id != ROOT_NODE).collect();
        client.create_shard(v1::CreateShardRequest { name: name.clone(), nodes, ..<_>::default() }).await?;
        client.create_tenant(v1::CreateTenantRequest { id: name.clone(), shard: name, ..<_>::default() }).await?;
        Ok(())
    }
}
