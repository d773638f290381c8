//! The benchmark: one fault at a time, each on a new cluster of three nodes.

use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Options, v1};
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, binary, requests, wait};
use tokio::process::Command;
use tokio::time::{Instant, interval};

use crate::Programs;
use crate::load::{COLUMNS, Load, summarize};

/// How long the clients run before the fault.
const BEFORE: Duration = Duration::from_secs(2);
/// How long they run after it began. It exceeds Go's keepalive.
const AFTER: Duration = Duration::from_secs(15);
/// The time between two restarts, counted from when the first node is ready. Stock clients need it to reconnect.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(1);
/// The interval between background writes, which do not change the checked decision.
const WRITE_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
enum Fault {
    RollingRestart,
    Kill(Target),
    Pause(Target),
    Partition(Target),
    Add,
    Remove(Target),
}

#[derive(Clone, Copy)]
enum Target {
    Leader,
    Follower,
}

const FAULTS: [(&str, Fault); 10] = [
    ("rolling-restart", Fault::RollingRestart),
    ("kill-leader", Fault::Kill(Target::Leader)),
    ("kill-follower", Fault::Kill(Target::Follower)),
    ("pause-leader", Fault::Pause(Target::Leader)),
    ("pause-follower", Fault::Pause(Target::Follower)),
    ("partition-leader", Fault::Partition(Target::Leader)),
    ("partition-follower", Fault::Partition(Target::Follower)),
    ("add-node", Fault::Add),
    ("remove-leader", Fault::Remove(Target::Leader)),
    ("remove-follower", Fault::Remove(Target::Follower)),
];

/// Measures the faults with these names, or all of them, and prints a Markdown table.
pub(crate) async fn measure(programs: &Programs, names: &[&str]) -> anyhow::Result<()> {
    let known = FAULTS.map(|(name, _)| name);
    for name in names {
        ensure!(known.contains(name), "unknown fault `{name}`; choose from {}", known.join(", "));
    }
    println!("| Fault | Client | {COLUMNS} |\n|---|---|---|---|---|---|---|---|");
    for (name, fault) in FAULTS.into_iter().filter(|(name, _)| names.is_empty() || names.contains(name)) {
        Box::pin(run(programs, name, fault)).await.with_context(|| format!("the fault `{name}` was not measured"))?;
    }
    Ok(())
}

async fn run(programs: &Programs, name: &str, fault: Fault) -> anyhow::Result<()> {
    // Only `dev` can partition its nodes, and only the harness can restart and add them.
    if let Fault::Partition(target) = fault {
        let dev = Dev::start(&["--regions", "us-east"]).await?;
        let endpoints: Vec<String> = dev.nodes.iter().map(|node| node.client.clone()).collect();
        return under_load(programs, name, &endpoints, async |client: &Client| {
            let mut partition = Command::new(binary::portcullis()?);
            partition.args(["--endpoint", &endpoints[0], "dev", "partition", &pick(client, target).await?.to_string()]);
            let output = partition.env_clear().output().await?;
            ensure!(output.status.success(), "`dev partition` ended with {output:?}");
            Ok(())
        })
        .await;
    }
    let mut cluster = Cluster::start(3).await?;
    let endpoints: Vec<String> = (1..=3).map(|id| cluster.node(id).client_address.clone()).collect();
    under_load(programs, name, &endpoints, async |client: &Client| inject(&mut cluster, client, fault).await).await?;
    // A removed node exits with an error.
    cluster.finish_unchecked();
    Ok(())
}

async fn inject(cluster: &mut Cluster, client: &Client, fault: Fault) -> anyhow::Result<()> {
    match fault {
        Fault::RollingRestart => {
            for id in 1..=3 {
                cluster.terminate(id).await?;
                cluster.restart(id).await?;
                until(Instant::now() + BETWEEN_RESTARTS).await?;
            }
        }
        Fault::Kill(target) => cluster.kill(pick(client, target).await?)?,
        Fault::Pause(target) => cluster.pause(pick(client, target).await?)?,
        Fault::Partition(_) => unreachable!("INVARIANT: partitions run on `dev`"),
        Fault::Add => {
            cluster.add_node(4, 1).await?;
            cluster.promote(4).await?;
        }
        Fault::Remove(target) => {
            let id = pick(client, target).await?;
            client.remove_node(v1::RemoveNodeRequest { id }).await?;
        }
    }
    Ok(())
}

async fn under_load(
    programs: &Programs,
    name: &str,
    endpoints: &[String],
    fault: impl AsyncFnOnce(&Client) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let client = Client::new(Options { timeout: AFTER, ..Options::new(endpoints) })?;
    client.create_role(requests::role("viewer", ["document#view"])).await?;
    client.grant("user:alice", "viewer", "document:plan", None).await?;
    let load = Load::start(programs, endpoints).await?;
    let writer = tokio::spawn(write(client.clone()));
    until(Instant::now() + BEFORE).await?;
    let began = Instant::now();
    fault(&client).await?;
    until((began + AFTER).max(Instant::now() + BEFORE)).await?;
    writer.abort();
    for (language, samples) in load.finish().await? {
        println!("| {name} | {language} | {} |", summarize(samples, began)?);
    }
    Ok(())
}

async fn write(client: Client) {
    let mut schedule = interval(WRITE_EVERY);
    schedule.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for nth in 0..u64::MAX {
        schedule.tick().await;
        if let Err(error) = client.grant("user:bob", "viewer", &format!("document:{nth}"), None).await {
            eprintln!("a background write failed: {error}");
        }
    }
}

async fn pick(client: &Client, target: Target) -> anyhow::Result<u64> {
    let leader = client.status(v1::StatusRequest {}).await?.leader;
    ensure!(leader != 0, "there is no leader");
    Ok(match target {
        Target::Leader => leader,
        Target::Follower => leader % 3 + 1,
    })
}

async fn until(end: Instant) -> anyhow::Result<()> {
    wait::until_true("the end of a phase", 2 * AFTER, async || Ok(Instant::now() >= end)).await
}
