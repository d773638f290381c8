//! How long callers wait while their tenant moves to another shard.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::FutureExt;
use futures::future::try_join_all;
use portcullis_client::{Client, Options, v1};

use crate::cluster::{Cluster, Dataset};
use crate::report::Row;
use crate::{Args, process, shards};

/// The callers use a follower of the source and one of the destination.
const NODES: [u16; 2] = [2, 5];
const CHECKERS_PER_NODE: usize = 2;
/// How long the load runs before the move.
const BEFORE: Duration = Duration::from_secs(10);

/// The calls of one kind during one phase.
#[derive(Default)]
struct Calls {
    slowest: Duration,
    failed: usize,
}

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let cluster = Cluster::start_with(&args.portcullis, "--nodes 6 --root-nodes 3", false, &[]).await?;
    cluster.run("shard create other --nodes 4,5,6")?;
    let dataset = cluster.load("docs", args.move_size)?;
    let tenant = &dataset.tenant;
    cluster.run(&format!("--tenant {tenant} role create viewer --permission document#view"))?;
    // `Cluster::client` has a longer deadline than the default.
    let connect = |node| Client::new(Options { tenant: tenant.clone(), ..Options::new([cluster.endpoint(node)]) });
    let clients = NODES.into_iter().map(connect).collect::<Result<Vec<_>, _>>()?;

    let before = under_load(&clients, &dataset, tokio::time::sleep(BEFORE).map(Ok)).await?;
    let mut command = cluster.command(&format!("tenant move {tenant} --to other"));
    let begun = Instant::now();
    let moving = tokio::task::spawn_blocking(move || process::output(&mut command));
    let during = under_load(&clients, &dataset, async { moving.await?.map(drop) }).await?;
    let name = format!("Moving a tenant with {} relationships", args.move_size);
    let failed = |calls: &[Calls; 2]| calls.iter().map(|calls| calls.failed).sum::<usize>();
    let slowest = |name, kind: usize| {
        Row::amount(name, (during[kind].slowest.as_secs_f64() * 1e3, "ms"))
            .beside(format!("before: {:.2?}", before[kind].slowest))
    };
    Ok(vec![
        Row::amount(&name, (begun.elapsed().as_secs_f64(), "s")),
        Row::amount("Failed calls during that move", (failed(&during) as f64, "calls"))
            .beside(format!("before: {}", failed(&before))),
        slowest("Slowest check during that move", 0),
        slowest("Slowest revocation during that move", 1),
    ])
}

/// Returns the checks and the revocations that begin during some work. A wrong decision is an error.
async fn under_load(
    clients: &[Client],
    dataset: &Dataset,
    work: impl Future<Output = Result<()>>,
) -> Result<[Calls; 2]> {
    let (ended, sent) = (AtomicBool::new(false), AtomicUsize::new(0));
    let check = async |client: &Client| {
        let check = dataset.nth(sent.fetch_add(1, Ordering::Relaxed));
        check.verify(client.check(check.request()).await?.decision() == v1::Decision::Allow)
    };
    // The grant counts too, or the pause could pass while it is written.
    let revoke = async |client: &Client| shards::revoke(client).await.map(drop);
    let checkers = clients.iter().flat_map(|client| [client; CHECKERS_PER_NODE]);
    let (checks, revocations, ()) = tokio::try_join!(
        repeat(checkers, &ended, check),
        repeat(clients.iter(), &ended, revoke),
        work.inspect(|_| ended.store(true, Ordering::Relaxed))
    )?;
    Ok([checks, revocations])
}

/// Sends one call after another from each caller.
async fn repeat(
    callers: impl Iterator<Item = &Client>,
    ended: &AtomicBool,
    send: impl AsyncFn(&Client) -> Result<()>,
) -> Result<Calls> {
    let all = try_join_all(callers.map(async |client| {
        let mut calls = Calls::default();
        while !ended.load(Ordering::Relaxed) {
            let begun = Instant::now();
            if let Err(error) = send(client).await {
                eprintln!("a call failed: {}", error.downcast::<portcullis_client::Error>()?);
                calls.failed += 1;
            }
            calls.slowest = calls.slowest.max(begun.elapsed());
        }
        anyhow::Ok(calls)
    }))
    .await?;
    let slowest = all.iter().map(|calls| calls.slowest).max().unwrap_or_default();
    Ok(Calls { slowest, failed: all.iter().map(|calls| calls.failed).sum() })
}
