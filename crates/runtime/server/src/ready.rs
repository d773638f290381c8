//! Readiness. A node is ready if it can serve a linearizable check and, where required, its clock is synchronized.

use std::sync::Weak;
use std::time::Duration;

use futures::future::select_ok;
use portcullis_machine::shard::Phase;
use portcullis_node::{CallScope, Node, Upgrading, ViewError, Withheld};
use portcullis_node::{ROOT_GROUP, ShardError};
use tokio::sync::watch;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the same check at a lease holder, which is ready either way.
const LEASED_TIMEOUT: Duration = Duration::from_millis(200);
/// How often the gRPC health status is refreshed. Health checks return the latest result.
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Unready {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Withheld(Withheld),
    #[error("{0}")]
    Clock(String),
    #[error(transparent)]
    Unproven(ViewError),
    #[error("the leader does not reach this node: compare its peer address with `cluster status`")]
    Unreached,
    #[error(transparent)]
    Shard(ShardError),
    #[error("the node is upgrading: {0}")]
    Upgrading(Upgrading),
    #[error("this node does not host that shard: see `shard list`")]
    NotHosted,
    #[error("the node answers from disk while it loads (relationships left: {0})")]
    Loading(u64),
}

/// Checks the whole process, given its replica of the root. One shard that it can serve makes it ready, so that a load balancer
/// keeps it while the others are cut off. A node that hosts none only forwards calls.
pub(crate) async fn check(root: &Node, stopping: &watch::Receiver<bool>) -> Result<(), Unready> {
    let process = root.process();
    if !process.is_sharded() {
        return check_replica(root, stopping).await;
    }
    let mut replicas = process.replicas();
    replicas.retain(|replica| {
        process.directory().shards().all(|shard| shard.id != replica.group_id() || shard.state == Phase::Serving)
    });
    if !replicas.is_empty() {
        return select_ok(replicas.iter().map(|replica| Box::pin(check_replica(replica, stopping)))).await.map(drop);
    }
    check_process(root, stopping)?;
    root.shards().find_host(ROOT_GROUP, Instant::now() + TIMEOUT).await.map(drop).map_err(Unready::Shard)
}

/// Checks this node's replica of one shard.
pub(crate) async fn check_shard(root: &Node, name: &str, stopping: &watch::Receiver<bool>) -> Result<(), Unready> {
    let replica = root.process().replicas().into_iter().find(|replica| replica.shard_name() == name);
    check_replica(&*replica.ok_or(Unready::NotHosted)?, stopping).await
}

/// With the parameter `loaded`, requires that one shard, or all, have finished loading. Probes may add parameters of their own.
pub(crate) fn check_query(root: &Node, shard: Option<&str>, query: Option<&str>) -> Result<(), Unready> {
    if !query.unwrap_or_default().split('&').any(|parameter| parameter.split('=').next() == Some("loaded")) {
        return Ok(());
    }
    let mut replicas = root.process().replicas();
    replicas.retain(|replica| shard.is_none_or(|name| replica.shard_name() == name));
    let loads = replicas.iter().map(|replica| replica.monitor().load_progress()).filter(|load| load.tenants > 0);
    loads.map(|load| load.relationships).reduce(u64::saturating_add).map_or(Ok(()), |left| Err(Unready::Loading(left)))
}

fn check_process(node: &Node, stopping: &watch::Receiver<bool>) -> Result<(), Unready> {
    if *stopping.borrow() {
        return Err(Unready::Stopping);
    }
    if let Some(why) = node.process().withheld() {
        return Err(Unready::Withheld(why));
    }
    if let Some(why) = node.monitor().unready_clock() {
        return Err(Unready::Clock(why));
    }
    Ok(())
}

async fn check_replica(node: &Node, stopping: &watch::Receiver<bool>) -> Result<(), Unready> {
    check_process(node, stopping)?;
    node.shards().may_serve(CallScope::Group).map_err(Unready::Shard)?;
    node.shards().require_upgraded().map_err(Unready::Upgrading)?;
    // The proof waits for every pending write, which a dead lease holder stalls. Checks wait only for writes that affect them.
    let timeout = if node.holds_lease() { LEASED_TIMEOUT } else { TIMEOUT };
    match node.reach_fresh(Instant::now() + timeout).await {
        Err(error) if !node.holds_lease() => Err(Unready::Unproven(error)),
        Ok(_) if !node.holds_lease() && !node.monitor().is_reached() => Err(Unready::Unreached),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Publishes readiness for the gRPC health service and the listeners, until the node is dropped.
pub(crate) async fn report(node: Weak<Node>, publish: impl Fn(bool), stopping: watch::Receiver<bool>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let is_ready = check(&node, &stopping).await.is_ok();
        publish(is_ready);
    }
}
