//! What shards cost, and how far they are independent of each other.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::FutureExt;
use nix::sys::signal::Signal;
use portcullis_client::v1::relationship_update::Operation::Touch;
use portcullis_client::{Client, v1};

use crate::cluster::{self, Cluster};
use crate::drive::percentile;
use crate::process::Observed;
use crate::report::Row;

const REVOCATIONS: usize = 300;
const DELETED_ROWS: usize = 100_000;
const ROWS_PER_WRITE: usize = 1_000;
const IDLE_SHARDS: u32 = 32;
/// How long a cluster is left alone before it counts as idle, and how long its CPU time is then counted.
const SETTLE: Duration = Duration::from_secs(5);
const IDLE_TIME: Duration = Duration::from_secs(10);

pub(crate) async fn run(binary: &Path) -> Result<Vec<Row>> {
    let mut rows = vec![regional(binary).await?];
    rows.extend(isolation(binary).await?);
    rows.extend(idle(binary).await?);
    Ok(rows)
}

async fn regional(binary: &Path) -> Result<Row> {
    let region = "eu-west,eu-west,eu-west";
    let alone = Cluster::start_with(binary, &format!("--regions {region}"), false, &[]).await?;
    let reference = median_revocation(&tenant(&alone, 1, "acme", "root")?).await?;
    drop(alone);
    let flags = format!("--regions us-east,ap-southeast,eu-west,{region} --root-nodes 3");
    let wide = Cluster::start_with(binary, &flags, false, &[]).await?;
    wide.run("shard create eu --nodes 4,5,6")?;
    let ours = median_revocation(&tenant(&wide, 4, "acme", "eu")?).await?;
    let name = "Revocation in a regional shard, root on three continents";
    Ok(Row::times(name, (ours, reference), "a one-region cluster"))
}

/// Shard `a` shares all its nodes with `b`, and only its leader with `c`.
async fn isolation(binary: &Path) -> Result<Vec<Row>> {
    let cluster = Cluster::start_with(binary, "--nodes 5 --root-nodes 3", false, &[]).await?;
    for shard in ["a --nodes 1,2,3", "b --nodes 1,2,3", "c --nodes 1,4,5"] {
        cluster.run(&format!("shard create {shard}"))?;
    }
    let acme = tenant(&cluster, 1, "acme", "a")?;
    let beside = slowest_during_deletion(&acme, &tenant(&cluster, 1, "beside", "b")?).await?;
    let within = slowest_during_deletion(&acme, &tenant(&cluster, 1, "within", "a")?).await?;

    let outside = [cluster.node(4)?, cluster.node(5)?];
    let (idle_share, _) = usage(outside[0], tokio::time::sleep(IDLE_TIME).map(Ok)).await?;
    let busy = async {
        let end = Instant::now() + IDLE_TIME;
        while Instant::now() < end {
            revoke(&acme).await?;
        }
        Ok(())
    };
    let (busy_share, written_kib) = usage(outside[0], busy).await?;

    let before = median_revocation(&acme).await?;
    outside.iter().try_for_each(|node| node.signal(Signal::SIGSTOP))?;
    let after = median_revocation(&acme).await;
    outside.iter().try_for_each(|node| node.signal(Signal::SIGCONT))?;
    let per_second = Duration::from_secs_f64;
    Ok(vec![
        Row::times("Slowest grant beside a 100,000-row deletion", (beside[0], within[0]), "in the same shard"),
        Row::times("Slowest revocation beside a 100,000-row deletion", (beside[1], within[1]), "in the same shard"),
        Row::times("Revocation while another shard has no majority", (after?, before), "before"),
        Row::times(
            "CPU time per second of a node outside a busy shard",
            (per_second(busy_share), per_second(idle_share)),
            "idle",
        ),
        Row::amount("Disk writes of that node in 10 s", (written_kib, "KiB")),
    ])
}

async fn idle(binary: &Path) -> Result<Vec<Row>> {
    let cluster = Cluster::start(binary, 3, false, &[]).await?;
    let nodes = [cluster.node(1)?, cluster.node(2)?, cluster.node(3)?];
    let measure = async || {
        tokio::time::sleep(SETTLE).await;
        let of = async |node: Observed| {
            let (share, _) = usage(node, tokio::time::sleep(IDLE_TIME).map(Ok)).await?;
            anyhow::Ok((node.memory_mib("VmRSS")?, share))
        };
        futures::future::try_join_all(nodes.map(of)).await
    };
    revoke(&tenant(&cluster, 1, "acme", "root")?).await?;
    let before = measure().await?;
    for nth in 0..IDLE_SHARDS {
        cluster.run(&format!("shard create s{nth} --nodes 1,2,3"))?;
        revoke(&tenant(&cluster, 1, &format!("t{nth}"), &format!("s{nth}"))?).await?;
    }
    let after = measure().await?;
    let most = |of: fn(&(f64, f64)) -> f64| {
        let added = before.iter().zip(&after).map(|(before, after)| of(after) - of(before));
        added.fold(0.0, f64::max) / f64::from(IDLE_SHARDS)
    };
    Ok(vec![
        Row::amount("Memory of each of 32 idle shards", (most(|it| it.0), "MiB")),
        Row::amount("CPU time of each of 32 idle shards", (100.0 * most(|it| it.1), "%")),
    ])
}

/// Creates a tenant with a role, and returns its client at a node.
fn tenant(cluster: &Cluster, node: u16, id: &str, shard: &str) -> Result<Client> {
    cluster.run(&format!("tenant create {id} --shard {shard}"))?;
    cluster.run(&format!("--tenant {id} role create viewer --permission document#view"))?;
    cluster.client(node, id)
}

/// Creates a grant, and returns how long its revocation takes.
pub(crate) async fn revoke(client: &Client) -> Result<Duration> {
    revoke_grant(client, grant(client).await?).await
}

async fn grant(client: &Client) -> Result<String, portcullis_client::Error> {
    let [subject, role, scope] = ["user:ann", "viewer", "document:plan"].map(str::to_owned);
    let grant = client.create_grant(v1::CreateGrantRequest { subject, role, scope, ..<_>::default() }).await?.grant;
    Ok(grant.unwrap_or_default().id)
}

async fn revoke_grant(client: &Client, id: String) -> Result<Duration> {
    let begun = Instant::now();
    client.revoke_grants(v1::RevokeGrantsRequest { ids: vec![id], ..<_>::default() }).await?;
    Ok(begun.elapsed())
}

async fn median_revocation(client: &Client) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..REVOCATIONS {
        times.push(revoke(client).await?);
    }
    Ok(percentile(&mut times, 50))
}

/// Fills a tenant, and returns the slowest grant and the slowest revocation of another while one call deletes those rows.
async fn slowest_during_deletion(revoker: &Client, deleter: &Client) -> Result<[Duration; 2]> {
    for first in (0..DELETED_ROWS).step_by(ROWS_PER_WRITE) {
        let rows = (first..first + ROWS_PER_WRITE).map(|nth| format!("document:d{nth}#parent@folder:f"));
        cluster::write(deleter, Touch, rows.collect()).await?;
    }
    let filter = Some(v1::RelationshipFilter { resource_type: "document".to_owned(), ..<_>::default() });
    let deleter = deleter.clone();
    let request = v1::DeleteRelationshipsRequest { filter, ..<_>::default() };
    let deletion = tokio::spawn(async move { deleter.delete_relationships(request).await });
    let [mut granted, mut ended] = [Duration::ZERO; 2];
    while !deletion.is_finished() {
        let begun = Instant::now();
        let id = grant(revoker).await?;
        granted = granted.max(begun.elapsed());
        ended = ended.max(revoke_grant(revoker, id).await?);
    }
    ensure!(deletion.await??.deleted == DELETED_ROWS as u64, "the deletion left rows");
    Ok([granted, ended])
}

/// Returns the share of a core that a process uses during some work, and the KiB that it writes.
async fn usage(process: Observed, work: impl Future<Output = Result<()>>) -> Result<(f64, f64)> {
    let (begun, cpu, written) = (Instant::now(), process.cpu_time()?, process.written_kib()?);
    work.await?;
    let share = process.cpu_time()?.saturating_sub(cpu).div_duration_f64(begun.elapsed());
    Ok((share, process.written_kib()? - written))
}
