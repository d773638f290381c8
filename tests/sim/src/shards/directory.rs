//! Scenarios in which nodes have read the directory at different revisions.

use anyhow::{Result, ensure};
use futures::FutureExt;
use portcullis_machine::shard::{PlaceTenant, ReleaseTenant};
use portcullis_model::{NodeId, TenantId};
use portcullis_node::{Location, Node, ROOT_GROUP};

use super::costs::cluster;
use super::formation::{deadline, write};
use super::{formed, name};
use crate::client::parsed;

/// A member of the root, and a node that hosts nothing.
const OBSERVERS: [u64; 2] = [2, 7];

/// A tenant is deleted and placed in the same shard again, so the directory is as it was for a node that missed the deletion. A call
/// then comes to that node from one that knows only of the deletion.
pub fn placed_again() -> Result<()> {
    let mut run = formed(1, cluster(4, 1, 0))?;
    let place = || PlaceTenant { id: tenant(), shard: name(0) };
    let generation = run.at(1, async move |root| write(&root, place()).await)?;
    let mut before = Vec::new();
    for node in OBSERVERS {
        before.push(run.at(node, async |root| locate(&root, None).await)??.shard);
    }
    ensure!(!before.contains(&ROOT_GROUP), "the tenant is not placed");

    let deleted = run.at(1, async move |root| {
        let epoch = write(&root, ReleaseTenant { id: tenant(), generation }).await;
        write(&root, place()).await;
        Location { epoch, shard: ROOT_GROUP }
    })?;
    let mut after = Vec::new();
    for node in OBSERVERS {
        after.push(run.at(node, async move |root| locate(&root, Some(deleted)).await)??.shard);
    }
    ensure!(after == before, "the tenant is in {before:?}, and calls go to {after:?}");
    Ok(())
}

/// A read of the directory pauses after it has got the root's members. A member's address changes before the read continues.
pub fn members_change_during_read() -> Result<()> {
    const MEMBER: NodeId = NodeId(3);
    const ADDRESS: &str = "moved:7400";
    let mut run = formed(1, cluster(4, 1, 0))?;
    run.at(1, async |root| {
        let shards = root.shards();
        let mut read = shards.refresh(deadline());
        ensure!((&mut read).now_or_never().is_none(), "the read did not pause");
        let mut peer = root.process().directory().nodes[&MEMBER].clone();
        ADDRESS.clone_into(&mut peer.client);
        root.admin().update_node(MEMBER, peer, deadline()).await?;
        shards.refresh(deadline()).await?;
        read.await?;
        let address = &root.process().directory().nodes[&MEMBER].client;
        ensure!(address == ADDRESS, "the directory went back to the address {address}");
        Ok(())
    })?
}

fn tenant() -> TenantId {
    parsed("again")
}

async fn locate(root: &Node, known: Option<Location>) -> Result<Location> {
    root.shards().refresh(deadline()).await?;
    Ok(root.shards().locate(&tenant(), known, true, deadline()).await?)
}
