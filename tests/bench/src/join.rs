//! A new node joins a large shard under steady writes.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use portcullis_client::Client;

use crate::drive::{CALLERS, connections};
use crate::node::Node;
use crate::report::Row;
use crate::{Args, process, shards, writes};

const SIZE: usize = 20_000_000;
const WRITES_PER_S: usize = 1_000;
/// The default of `--snapshot-every`.
const SNAPSHOT_EVERY: usize = 100_000;
const REVOKE_EVERY: Duration = Duration::from_millis(50);
const JOIN_TIMEOUT: Duration = Duration::from_hours(1);
/// How long the load continues after the first decision, because writes begin to wait for the node when it gets a lease.
const AFTER: Duration = Duration::from_secs(5);

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let (binary, size, snapshot_every) = (&args.portcullis, args.scaled(SIZE), args.scaled(SNAPSHOT_EVERY));
    let leader = Node::new(binary, &format!("--node-id 1 --snapshot-every {snapshot_every}"))?;
    let _leading = leader.start(&[])?;
    leader.init().await?;
    let dataset = leader.load(binary, size)?;
    leader.create_role(&dataset)?;
    let (load, revoker) = (writes::load(connections(|| leader.client(&dataset))?), leader.client(&dataset)?);
    // The dataset has few entries. Until they are purged, a node needs no snapshot.
    load.send(CALLERS, 3 * snapshot_every).await?;

    let node = Node::new(binary, &format!("--node-id 2 --join {}", leader.endpoint))?;
    let (begun, running, has_ended) = (Instant::now(), node.start(&[])?, Cell::new(false));
    let join = async {
        while let Err(error) = process::until("the new node", async || node.decides(&dataset).await).await {
            ensure!(begun.elapsed() < JOIN_TIMEOUT, "{error:#}, after {} snapshots", node.generation()? - 1);
        }
        let took = begun.elapsed();
        tokio::time::sleep(AFTER).await;
        has_ended.set(true);
        Ok(took)
    };
    let (took, rate, slowest) = tokio::try_join!(
        join,
        load.pace(args.scaled(WRITES_PER_S), &has_ended),
        slowest_revocation(&revoker, &has_ended)
    )?;
    let (snapshots, peak_mib) = (node.generation()? - 1, running.observed().memory_mib("VmHWM")?);
    ensure!(snapshots > 0, "the node caught up from the log, so no snapshot was measured");
    drop(running);
    Ok(vec![
        Row::amount(&format!("Joining a shard with {size} relationships"), (took.as_secs_f64(), "s"))
            .beside(format!("under {rate:.0} writes/s")),
        Row::amount("Snapshots for that join", (snapshots.into(), "snapshots")),
        Row::amount("Slowest revocation during that join", (slowest.as_secs_f64() * 1e3, "ms")),
        Row::amount("Peak memory of the joining node", (peak_mib, "MiB")),
        Row::amount("Start of the joined node", (node.start_time(&dataset).await?.as_secs_f64(), "s")),
    ])
}

/// The grant counts too, or a pause could pass while it is written.
async fn slowest_revocation(client: &Client, has_ended: &Cell<bool>) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    while !has_ended.get() {
        let begun = Instant::now();
        shards::revoke(client).await?;
        slowest = slowest.max(begun.elapsed());
        tokio::time::sleep(REVOKE_EVERY).await;
    }
    Ok(slowest)
}
