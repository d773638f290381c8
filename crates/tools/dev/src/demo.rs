//! `portcullis demo`: shows that no node allows access after its revocation is acknowledged, even while nodes fail.
//!
//! Real nodes in three simulated regions hold a set of grants, and checkers query all of them continuously. Grants are revoked
//! one at a time through different nodes, and after each acknowledgement all nodes are queried at once. Meanwhile a follower
//! that holds a read lease is killed, another is cut off, and the leader is killed. An ALLOW for a check that was sent after the
//! acknowledgement is stale, and a single one fails the demo. Errors and timeouts are counted separately.
//!
//! The demo then shows just-in-time elevation, verifies the audit log, and revokes in a shard that is cut off.

/// Like `println!`, but ignores a closed pipe, so that the demo still stops its nodes.
macro_rules! say {
    ($($format:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($format)*);
    }};
}

mod checkers;
mod dataset;
mod latencies;
mod read_paths;
mod revocations;
mod shard;
mod summary;
mod throttle;
mod transcript;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use portcullis_cli::hardening;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::{Cluster, Plan};
use crate::regions::Region;
use checkers::Checkers;
use dataset::Dataset;

/// `portcullis demo`.
#[derive(Args, Debug)]
pub struct Flags {
    /// Number of grants to create.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    grants: u32,
    /// Number of grants to revoke.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(10..=1_000))]
    revocations: u32,
    /// Simulated regions, across which at least three nodes are placed round-robin. There is no delay within a region.
    #[arg(long, value_name = "REGION,…", value_delimiter = ',', default_value = "us-east,eu-west,ap-southeast")]
    regions: Vec<Region>,
    /// Leave the cluster running at the end, until Ctrl-C.
    #[arg(long)]
    keep: bool,
}

/// Runs the demo. The exit status is 1 if a node gave a wrong answer.
pub async fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    hardening::confine_files();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let folder = tempfile::Builder::new().prefix("portcullis-demo-").tempdir();
    let folder = folder.context("cannot create a temporary folder: set TMPDIR to a writable one")?;
    let plan = Plan {
        nodes: crate::node_count(None, &flags.regions)?,
        regions: flags.regions.clone(),
        root_nodes: None,
        link_mbit: None,
        base_port: 0,
        bind: std::net::Ipv4Addr::LOCALHOST.into(),
        secure: false,
        authzed_key: None,
        inherit_settings: false,
    };
    let mut cluster = Cluster::new(plan, folder.path());
    let dataset = Arc::new(Dataset::new(flags.grants));

    let mut passed = Ok(true);
    let demo = async {
        passed = show(flags, &mut cluster, &dataset).await;
        if flags.keep && passed.is_ok() {
            suggest_commands(&cluster, &dataset);
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = demo => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hangup.recv() => {}
    }
    cluster.stop().await;
    if matches!(passed, Ok(true)) {
        if !flags.keep {
            say!(
                "\nNext, start a cluster of your own with `portcullis dev`, or keep this one with `portcullis demo --keep`."
            );
        }
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("The data and logs of the nodes are kept in `{}`.", folder.keep().display());
    let advice = "on a busy machine, try a smaller run: `portcullis demo --grants 1000 --revocations 10`";
    passed.map(|_| ExitCode::FAILURE).map_err(|error| anyhow::anyhow!("{error:#}\n{advice}"))
}

/// Runs every part, and returns whether all answers were correct.
async fn show(flags: &Flags, cluster: &mut Cluster, dataset: &Arc<Dataset>) -> anyhow::Result<bool> {
    let regions = cluster.network().expect("INVARIANT: the demo has regions").regions();
    say!("Starting {} nodes on this machine, with simulated links between their regions:", regions.len());
    for (id, region) in (1..).zip(regions) {
        let round_trip = 2 * region.one_way_to(regions[0]);
        let distance =
            if id == 1 { String::new() } else { format!(", {} ms round trip to node 1", round_trip.as_millis()) };
        say!("  node {id} in {region}{distance}");
    }
    cluster.start().await?;
    cluster.wait_for_leases().await?;
    dataset.load(cluster).await?;
    say!("Checking at every node while {} grants are revoked, one at a time, through all nodes.", flags.revocations);
    let checkers = Checkers::start(dataset, cluster)?;
    let revoked = revocations::run(dataset, cluster, flags.revocations).await?;
    let checked = checkers.stop().await;
    let fresh = summary::print(&revoked, &checked, &read_paths::count(cluster).await?);
    let elevated = transcript::elevation(cluster).await?;
    let audited = transcript::audit(cluster).await?;
    let sharded = shard::run(cluster).await?;
    Ok(fresh && elevated && audited && sharded)
}

fn suggest_commands(cluster: &Cluster, dataset: &Dataset) {
    let last = dataset.len() - 1;
    let item = dataset::item(last);
    let check = format!("portcullis check {} {} {}", item.subject, item.permission, item.resource);
    say!("\nThe cluster runs until Ctrl-C. In another terminal, try:");
    say!("  export PORTCULLIS_ENDPOINT={}", cluster.endpoints().join(","));
    say!("  portcullis cluster status");
    say!("  {check} --explain");
    say!("  portcullis revoke {}", dataset::grant_id(last));
    say!("  {check}");
    say!("  portcullis dev partition 3");
    say!("  portcullis dev heal");
}
