//! The noisy-neighbour benchmark: how one tenant is affected by another that floods the cluster.
//!
//! One tenant checks and writes at a steady rate. The other floods the same nodes with each kind of load in turn. The
//! first is measured alone before each flood, so that both runs see the same machine conditions. A flood runs in a
//! separate process at the lowest priority: real callers would have their own machines, and must not take CPU time from
//! the nodes.
//!
//! On a machine with few CPUs, any load slows every process. Sending the same flood to a reference cluster on the same
//! machine shows how much of the effect is due to that.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use portcullis_cli::{Global, connect};
use portcullis_client::{Client, v1};
use serde::Serialize;
use tokio::process::{Child, Command};

use super::dataset::{Dataset, Shape};
use super::drive::{Load, Measured};
use super::{Flags, calls, clients, plain};

/// The kinds of flood, and the `bench` arguments that produce them.
const FLOODS: [(&str, &[&str]); 5] = [
    ("single checks", &["check", "--concurrency", "64"]),
    ("batches of 10,000 checks", &["check", "--batch", "10000", "--concurrency", "16"]),
    ("lookups", &["lookup", "--concurrency", "64"]),
    ("single writes", &["write", "--concurrency", "256"]),
    ("writes of 1,000 relationships", &["load", "--concurrency", "32"]),
];
/// The measured tenant's checks per second, unless `--rate` is given, and the number of checks per write.
const RATE: u32 = 500;
const CHECKS_TO_WRITES: u32 = 10;
/// The dataset of the flooding tenant.
const FLOODING: (Shape, u32) = (Shape::Docs, 152_999);
/// The ramp-up time of a flood.
const RISING: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FloodResult {
    pub(super) flood: &'static str,
    /// The flood's checks and writes per second.
    pub(super) flood_rate: f64,
    pub(super) checks: Impact,
    pub(super) writes: Impact,
}

/// The effect on the measured tenant.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Impact {
    pub(super) quiet: Measured,
    /// The results while the reference cluster was flooded, if there is one.
    pub(super) elsewhere: Option<Measured>,
    pub(super) flooded: Measured,
    /// The flooded p99 divided by the quiet p99.
    pub(super) ratio: f64,
    /// The flooded p99 divided by the p99 while the reference was flooded.
    pub(super) ratio_to_elsewhere: Option<f64>,
}

struct Target {
    endpoints: Vec<String>,
    /// A client for each node.
    nodes: Vec<Client>,
    /// The flooding tenant.
    tenant: String,
    /// The credential flags of the flooding process.
    proof: Vec<String>,
}

/// Measures the tenant during each kind of flood.
pub(super) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<Vec<FloodResult>> {
    let callers = clients(&global.endpoint, global)?;
    let dataset = Dataset::new(flags.dataset, flags.size);
    let tenant = dataset.load(&callers[0]).await.context("cannot load the dataset")?;
    let callers: Vec<Client> = callers.iter().map(|client| client.for_tenant(&tenant)).collect();
    let here = Target::new(&global.endpoint, proof(global), |node| connect::client(node, global)).await?;
    let elsewhere = match &flags.reference[..] {
        [] => None,
        reference => Some(Target::new(reference, Vec::new(), |node| plain(node, global)).await?),
    };
    let mut all = Vec::new();
    for (name, flood) in FLOODS {
        let quiet = steady(&dataset, &callers, global, flags).await;
        let apart = match &elsewhere {
            Some(target) => {
                Some(target.flooded(name, flood, flags, steady(&dataset, &callers, global, flags)).await?.1)
            }
            None => None,
        };
        let flooded = here.flooded(name, flood, flags, steady(&dataset, &callers, global, flags)).await?;
        let (flood_rate, (checks, writes)) = flooded;
        let (checks_apart, writes_apart) = apart.unzip();
        let checks = Impact::new(quiet.0, checks_apart, checks);
        let writes = Impact::new(quiet.1, writes_apart, writes);
        all.push(FloodResult { flood: name, flood_rate, checks, writes });
    }
    Ok(all)
}

impl Impact {
    #[expect(clippy::cast_precision_loss, reason = "latencies in microseconds are far below 2^53")]
    fn new(quiet: Measured, elsewhere: Option<Measured>, flooded: Measured) -> Self {
        let ratio_to = |other: &Measured| flooded.p99_us as f64 / other.p99_us.max(1) as f64;
        let ratio = ratio_to(&quiet);
        let ratio_to_elsewhere = elsewhere.as_ref().map(ratio_to);
        Self { quiet, elsewhere, flooded, ratio, ratio_to_elsewhere }
    }
}

impl Target {
    async fn new(
        endpoints: &[String],
        proof: Vec<String>,
        client: impl Fn(&[String]) -> anyhow::Result<Client>,
    ) -> anyhow::Result<Self> {
        let nodes: Vec<Client> = endpoints.chunks(1).map(client).collect::<Result<_, _>>()?;
        let tenant = Dataset::new(FLOODING.0, FLOODING.1).load(&nodes[0]).await.context("cannot load the dataset")?;
        Ok(Self { endpoints: endpoints.to_vec(), nodes, tenant, proof })
    }

    /// Runs `measured` during a flood. Returns the flood's rate and the result.
    async fn flooded<T>(
        &self,
        name: &str,
        flood: &[&str],
        flags: &Flags,
        measured: impl Future<Output = T>,
    ) -> anyhow::Result<(f64, T)> {
        let begun = self.call_count().await?;
        let child = self.flood(flood)?;
        tokio::time::sleep(RISING).await;
        let before = self.call_count().await?;
        anyhow::ensure!(before > begun, "the flood of {name} produced no load");
        let measured = measured.await;
        let flood_rate = rate(self.call_count().await? - before, flags.period + super::WARM_UP);
        drop(child);
        // Lets the flood's in-flight calls drain before the next measurement.
        tokio::time::sleep(RISING).await;
        Ok((flood_rate, measured))
    }

    /// Starts a flood, which stops when the returned child is dropped.
    fn flood(&self, flood: &[&str]) -> anyhow::Result<Child> {
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(std::env::current_exe()?);
        command.args(["--endpoint", &self.endpoints.join(",")]).args(&self.proof);
        command.arg("bench").args(flood).args(["--size", &FLOODING.1.to_string(), "--for", "1h"]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        command.spawn().context("cannot start the flood")
    }

    /// Returns the flooding tenant's total checks and writes across the nodes.
    async fn call_count(&self) -> anyhow::Result<u64> {
        let mut sum = 0;
        for node in &self.nodes {
            let request = v1::GetTenantRequest { id: self.tenant.clone(), ..v1::GetTenantRequest::default() };
            let usage = node.get_tenant(request).await?.tenant.and_then(|tenant| tenant.usage).unwrap_or_default();
            sum += usage.checks + usage.writes;
        }
        Ok(sum)
    }
}

/// Returns the flags that let a child process authenticate as this one.
fn proof(global: &Global) -> Vec<String> {
    let files = [
        ("--ca-file", &global.ca_file),
        ("--api-key-file", &global.api_key_file),
        ("--certificate-file", &global.certificate_file),
        ("--certificate-key-file", &global.certificate_key_file),
    ];
    let mut proof = Vec::new();
    for (flag, file) in files {
        proof.extend(file.iter().flat_map(|file| [flag.to_owned(), file.display().to_string()]));
    }
    proof.extend(global.run_as.iter().flat_map(|subject| ["--as".to_owned(), subject.to_string()]));
    proof
}

/// Sends checks and writes at a steady rate.
async fn steady(dataset: &Dataset, callers: &[Client], global: &Global, flags: &Flags) -> (Measured, Measured) {
    let rate = flags.rate.unwrap_or(RATE);
    let concurrency = flags.concurrency;
    let warm_up = super::WARM_UP;
    let period = flags.period;
    let load = |rate| Load { concurrency, rate: Some(rate), warm_up, period };
    let checks = load(rate);
    let writes = load((rate / CHECKS_TO_WRITES).max(1));
    tokio::join!(
        checks.drive(callers, &global.endpoint, calls::checks(dataset)),
        writes.drive(callers, &global.endpoint, calls::writes(dataset)),
    )
}

#[expect(clippy::cast_precision_loss, reason = "counts of calls are far below 2^53")]
fn rate(count: u64, time: Duration) -> f64 {
    count as f64 / time.as_secs_f64()
}
