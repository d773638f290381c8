//! `bench revoke`: revocation latency compared with the network's lower bound.
//!
//! A revocation travels from the caller's node to the leader, on to every lease holder, and from each back to the
//! caller's node. The network bound is the longest of these paths. The benchmark is meant to run close to the nodes
//! that it calls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use portcullis_cli::{Global, Output, connect, output};
use portcullis_client::{Client, v1};
use portcullis_dev::control::{self, Delays, Request};
use serde::Serialize;

use super::{Flags, drive, print};

const ROLE: &str = "viewer";
/// How many grants are created at once, outside the measured time.
const GRANTS_PER_REFILL: u64 = 100;
/// With pauses, the cluster gets this many times the last revocation's latency to become idle.
const PAUSE_FACTOR: u32 = 2;
/// Batches of about 32 KiB, like those of `relationship import`.
const IMPORT_BATCH_RELATIONSHIPS: usize = 350;
/// How long the import runs before revocations start, so that it fills the links.
const IMPORT_HEAD_START: Duration = Duration::from_secs(2);

/// The results for one endpoint and one scenario.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    #[serde(flatten)]
    caller: Caller,
    scenario: Scenario,
    #[serde(flatten)]
    measured: Measured,
    /// Absent if the bound is zero.
    p50_to_bound: Option<f64>,
    p99_to_bound: Option<f64>,
}

/// The node that is called, and its place in the network.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Caller {
    node: u64,
    region: String,
    leader: u64,
    bound_us: u64,
    /// Whether the bound comes from the known delays of simulated links. Otherwise it is the leader's longest round trip to a lease
    /// holder, which is exact for the leader and a lower bound for other nodes.
    simulated_links: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Scenario {
    Alone,
    BackToBack,
    BesideImport,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Measured {
    revocations: u64,
    errors: u64,
    /// Failed attempts are included in both percentiles.
    p50_us: u64,
    p99_us: u64,
    /// The import's rate, counting only the text of its relationships.
    import_mbit: Option<f64>,
}

/// Measures each scenario at each endpoint, and prints the results.
pub(super) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<()> {
    let mut scenarios = vec![Scenario::Alone, Scenario::BackToBack];
    if flags.beside_import {
        scenarios.push(Scenario::BesideImport);
    }
    let mut rows = Vec::new();
    for endpoint in &global.endpoint {
        let endpoint = std::slice::from_ref(endpoint);
        let client = connect::client(endpoint, global)?;
        let mut grants = Grants::new(&client).await?;
        for &scenario in &scenarios {
            grants.refill().await?;
            let caller = locate(&client, control::call(endpoint, &Request::Describe).await?).await?;
            let measured = if scenario == Scenario::BesideImport {
                // On a shared connection, revocations would wait for the import's flow control.
                beside_import(&client.with_new_connections(), &mut grants, flags.period).await?
            } else {
                measure(&mut grants, scenario, flags.period).await?
            };
            let ratio = |us| (caller.bound_us > 0).then(|| ms(us) / ms(caller.bound_us));
            let p50_to_bound = ratio(measured.p50_us);
            let p99_to_bound = ratio(measured.p99_us);
            rows.push(Row { caller, scenario, measured, p50_to_bound, p99_to_bound });
        }
    }
    match global.output {
        Output::Json => output::line(serde_json::to_string(&rows)?),
        Output::Table | Output::Csv => print_table(&rows),
    }
    Ok(())
}

/// A supply of grants to revoke, in a tenant of their own.
struct Grants {
    client: Client,
    /// The numbers of the grants that exist and have not been revoked.
    available: std::ops::Range<u64>,
}

impl Grants {
    async fn new(client: &Client) -> anyhow::Result<Self> {
        let client = new_tenant(client, "revoke").await?;
        let permissions = vec!["document#view".to_owned()];
        client.create_role(v1::CreateRoleRequest { id: ROLE.to_owned(), permissions, ..Default::default() }).await?;
        Ok(Self { client, available: 0..0 })
    }

    async fn refill(&mut self) -> anyhow::Result<()> {
        let end = self.available.start + GRANTS_PER_REFILL;
        let created = (self.available.end..end).map(|number| {
            self.client.create_grant(v1::CreateGrantRequest {
                id: format!("g{number}"),
                subject: format!("user:u{number}"),
                role: ROLE.to_owned(),
                scope: "document:plan".to_owned(),
                ..Default::default()
            })
        });
        try_join_all(created).await.context("cannot create the grants to revoke")?;
        self.available.end = end;
        Ok(())
    }
}

async fn new_tenant(client: &Client, purpose: &str) -> anyhow::Result<Client> {
    let id = format!("bench-{purpose}-{:08x}", rand::random::<u32>());
    client.create_tenant(v1::CreateTenantRequest { id: id.clone(), ..Default::default() }).await?;
    Ok(client.for_tenant(&id))
}

/// Revokes one grant at a time until `period` has passed, and at least one.
async fn measure(grants: &mut Grants, scenario: Scenario, period: Duration) -> anyhow::Result<Measured> {
    let started = Instant::now();
    let mut latencies = drive::latencies();
    let mut errors = 0;
    while latencies.is_empty() || started.elapsed() < period {
        let Some(number) = grants.available.next() else {
            grants.refill().await?;
            continue;
        };
        let sent = Instant::now();
        let request = v1::RevokeGrantsRequest { ids: vec![format!("g{number}")], ..Default::default() };
        errors += u64::from(grants.client.revoke_grants(request).await.is_err());
        let latency = sent.elapsed();
        latencies.saturating_record(micros(latency));
        if scenario == Scenario::Alone {
            tokio::time::sleep(latency * PAUSE_FACTOR).await;
        }
    }
    let p50_us = latencies.value_at_quantile(0.5);
    let p99_us = latencies.value_at_quantile(0.99);
    Ok(Measured { revocations: latencies.len(), errors, p50_us, p99_us, import_mbit: None })
}

async fn beside_import(client: &Client, grants: &mut Grants, period: Duration) -> anyhow::Result<Measured> {
    let importer = new_tenant(client, "import").await?;
    let written = AtomicU64::new(0);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let import = async {
        let batch = |()| v1::ImportRelationshipsRequest {
            relationships: std::iter::repeat_with(random_relationship).take(IMPORT_BATCH_RELATIONSHIPS).collect(),
            ..Default::default()
        };
        let mut progress = importer.import_relationships(stream::repeat(()).map(batch).take_until(stopped)).await?;
        while let Some(response) = progress.try_next().await? {
            written.store(response.written, Ordering::Relaxed);
        }
        Ok::<(), portcullis_client::Error>(())
    };
    let revoke = async {
        tokio::time::sleep(IMPORT_HEAD_START).await;
        let started = Instant::now();
        let before = written.load(Ordering::Relaxed);
        let measured = measure(grants, Scenario::BesideImport, period).await?;
        let bits = (written.load(Ordering::Relaxed) - before) * 8 * random_relationship().len() as u64;
        #[expect(clippy::cast_precision_loss, reason = "a rate needs few digits")]
        let import_mbit = Some(bits as f64 / 1e6 / started.elapsed().as_secs_f64());
        drop(stop);
        Ok(Measured { import_mbit, ..measured })
    };
    // The import must finish before the next scenario starts. Dropping its responses would not end its requests.
    let import = import.map_err(|error| anyhow::Error::new(error).context("the import failed"));
    Ok(tokio::try_join!(revoke, import)?.0)
}

/// Returns a relationship of fixed length, with ids as incompressible as UUIDs.
fn random_relationship() -> String {
    format!("document:{:032x}#parent@folder:{:032x}", rand::random::<u128>(), rand::random::<u128>())
}

async fn locate(client: &Client, delays: Option<Delays>) -> anyhow::Result<Caller> {
    let status = client.status(v1::StatusRequest {}).await?;
    let node = status.answered_by;
    let leader = status.leader;
    ensure!(leader != 0, "node {node} knows no leader: check `portcullis cluster status`");
    let holds_lease = |node: &&v1::Node| node.lease.as_ref().is_some_and(|lease| lease.held);
    let holders: Vec<u64> = status.nodes.iter().filter(holds_lease).map(|node| node.id).collect();
    let simulated = delays.and_then(|delays| longest_path(&delays, node, leader, &holders));
    let bound = if let Some(bound) = simulated {
        bound
    } else {
        let peers = status.replication.context("the node reports no replication status: upgrade it")?.peers;
        let awaited = peers.iter().filter(|peer| peer.id == node || holders.contains(&peer.id));
        awaited.filter_map(|peer| Duration::try_from(peer.round_trip?).ok()).max().unwrap_or_default()
    };
    let region = status.nodes.into_iter().find(|member| member.id == node).map(|member| member.region);
    let bound_us = micros(bound);
    let simulated_links = simulated.is_some();
    Ok(Caller { node, region: region.unwrap_or_default(), leader, bound_us, simulated_links })
}

/// Returns the longest path from the caller through the leader and a holder back to the caller, if all delays are known.
fn longest_path(delays: &Delays, caller: u64, leader: u64, holders: &[u64]) -> Option<Duration> {
    let index = |node: u64| usize::try_from(node).ok()?.checked_sub(1);
    let delay = |from, to| delays.get(index(from)?)?.get(index(to)?).copied();
    let path = |holder: &u64| Some(delay(caller, leader)? + delay(leader, *holder)? + delay(*holder, caller)?);
    holders.iter().chain([&leader]).map(path).collect::<Option<Vec<_>>>()?.into_iter().max()
}

fn print_table(rows: &[Row]) {
    let mut table = print::table();
    let header = ["NODE", "REGION", "LEADER", "SCENARIO", "COUNT", "ERRORS", "P50 ms", "P99 ms", "BOUND ms"];
    table.set_header(header.into_iter().chain(["P50/BOUND", "P99/BOUND", "IMPORT Mbit/s"]));
    let optional = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
    for Row { caller, scenario, measured, p50_to_bound, p99_to_bound } in rows {
        let scenario = match scenario {
            Scenario::Alone => "alone",
            Scenario::BackToBack => "back to back",
            Scenario::BesideImport => "beside an import",
        };
        let mut cells = vec![caller.node.to_string(), caller.region.clone(), caller.leader.to_string()];
        cells.extend([scenario.to_owned(), measured.revocations.to_string(), measured.errors.to_string()]);
        cells.extend([measured.p50_us, measured.p99_us, caller.bound_us].map(|us| format!("{:.1}", ms(us))));
        cells.extend([*p50_to_bound, *p99_to_bound, measured.import_mbit].map(optional));
        table.add_row(cells);
    }
    output::line(table.trim_fmt());
    output::line(if rows.iter().all(|row| row.caller.simulated_links) {
        "The bound is the longest path caller -> leader -> lease holder -> caller over the simulated links."
    } else {
        "The bound is the leader's longest round trip to a lease holder; for other nodes the true bound may be higher."
    });
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn ms(us: u64) -> f64 {
    Duration::from_micros(us).as_secs_f64() * 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_the_longest_path_through_the_leader_and_a_holder() {
        let delays =
            [[0, 36, 108], [36, 0, 88], [108, 88, 0]].map(|row| row.map(Duration::from_millis).to_vec()).to_vec();
        let bound =
            |caller, leader, holders| longest_path(&delays, caller, leader, holders).map(|path| path.as_millis());
        assert_eq!(bound(1, 1, &[1, 2, 3]), Some(216));
        assert_eq!(bound(2, 1, &[1, 2, 3]), Some(232));
        assert_eq!(bound(2, 2, &[1, 2, 3]), Some(176));
        assert_eq!(bound(2, 1, &[]), Some(72));
        assert_eq!(bound(1, 1, &[4]), None);
    }
}
