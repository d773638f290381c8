//! Scenarios in which nodes have read the directory at different revisions.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use futures::future::maybe_done;
use portcullis_machine::shard::{PlaceTenant, ReleaseTenant};
use portcullis_model::{NodeId, TenantId};
use portcullis_node::{Location, Node, ROOT_GROUP};

use super::costs::cluster;
use super::formation::{deadline, write};
use super::{formed, name};
use crate::client::parsed;

/// A member of the root, and a node that hosts nothing.
const OBSERVERS: [u64; 2] = [2, 7];
/// The time in which every node learns of a new directory.
const DELIVERY_MAX: Duration = Duration::from_secs(2);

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

/// A read of the directory runs until it first waits, if it does. A member's address changes before the read continues.
pub fn members_change_during_read() -> Result<()> {
    const MEMBER: NodeId = NodeId(3);
    const ADDRESS: &str = "moved:7400";
    let mut run = formed(1, cluster(4, 1, 0))?;
    let address = |root: &Node| root.process().directory().nodes[&MEMBER].client.clone();
    let at_leader = run.at(1, async move |root| {
        let shards = root.shards();
        let mut read = pin!(maybe_done(shards.refresh(deadline())));
        read.as_mut().now_or_never();
        let mut peer = root.process().directory().nodes[&MEMBER].clone();
        ADDRESS.clone_into(&mut peer.client);
        root.admin().update_node(MEMBER, peer, deadline()).await?;
        shards.refresh(deadline()).await?;
        read.as_mut().await;
        read.take_output().transpose()?;
        anyhow::Ok(address(&root))
    })??;
    ensure!(at_leader == ADDRESS, "the directory went back to the address {at_leader}");
    run.pass(DELIVERY_MAX)?;
    for node in OBSERVERS {
        let known = run.at(node, async move |root| address(&root))?;
        ensure!(known == ADDRESS, "node {node} still has the address {known}");
    }
    Ok(())
}

/// The root's leader stops its replica and its process lives on to drain its calls.
pub fn leader_stops() -> Result<()> {
    let mut run = formed(1, cluster(4, 1, 0))?;
    let process = Arc::clone(run.world.hosts[&1].node().context("the leader is not running")?.process());
    let before = process.directory().root.clone();
    ensure!(before.len() == 3, "the root has the members {before:?}");
    // The simulation lets only a removed node stop by itself.
    run.world.remove(1);
    run.at(1, async |root| root.stop().await)?;
    run.pass(DELIVERY_MAX)?;
    let after = &process.directory().root;
    ensure!(*after == before, "the stopped node lists the members {after:?}");
    Ok(())
}

fn tenant() -> TenantId {
    parsed("again")
}

async fn locate(root: &Node, known: Option<Location>) -> Result<Location> {
    root.shards().refresh(deadline()).await?;
    Ok(root.shards().locate(&tenant(), known, true, deadline()).await?)
}
