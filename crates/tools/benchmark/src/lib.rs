//! `portcullis bench`: measures a running cluster against a baseline taken in the same run.
//!
//! Absolute figures drift on shared machines, so each is reported with a ratio. Checks are compared with the same
//! client and messages against a no-op service, and writes with a bare `fdatasync` loop. The evaluator is measured
//! in-process, and each of its results is verified against the dataset's expected decision.
//!
//! This crate is internal to Portcullis and has no stable API.

mod backup;
mod calls;
mod churn;
mod dataset;
mod drive;
mod elevation;
mod evaluate;
mod neighbour;
mod print;
mod process;
mod reference;
mod replica;
mod revoke;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use portcullis_cli::values::{self, duration};
use portcullis_cli::{Global, Output, connect, output};
use portcullis_client::{Client, Options};
use serde::Serialize;

use dataset::{Dataset, Parts};
use drive::{Load, Measured};

pub use reference::serve_nothing;

/// Connections to each measured node.
const CONNECTIONS: usize = 4;
const CONCURRENCY_MAX: usize = 10_000;
const WARM_UP: Duration = Duration::from_secs(1);

/// `portcullis bench`.
#[derive(Args, Clone, Debug)]
pub struct Flags {
    /// Benchmark to run.
    what: Benchmark,
    /// Dataset to run against; loaded into a dedicated tenant if it does not exist.
    #[arg(id = "world", long = "world", value_name = "WORLD", default_value = "docs")]
    dataset: dataset::Shape,
    /// Approximate number of relationships in the dataset, including grants.
    #[arg(long, value_name = "N", default_value_t = 153_000)]
    size: u32,
    /// Number of checks per call.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// Number of concurrent calls.
    #[arg(long, value_name = "C", default_value_t = 32)]
    concurrency: usize,
    /// Calls to start per second, whether or not earlier ones have finished; by default each caller waits for its
    /// response.
    #[arg(long, value_name = "R", value_parser = |text: &str| values::positive(text).map(u32::from))]
    rate: Option<u32>,
    /// Open a new connection for each check, and include it in the measured time.
    #[arg(long)]
    new_connections: bool,
    /// Reference cluster for checks or single writes, reached without TLS; `neighbour` also floods it. By default,
    /// checks are compared with a no-op service and writes with file syncs.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    reference: Vec<String>,
    /// Number of entitlements, for `elevation`.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    entitlements: u32,
    /// Number of pending requests, for `elevation`.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// Also measure `revoke` while an import runs at full speed. The imported relationships remain, in a
    /// dedicated tenant.
    #[arg(long)]
    beside_import: bool,
    /// Duration of the measurement.
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    period: Duration,
}

impl Flags {
    /// Applies to the measured calls and to those of the reference cluster alike, or their ratio would mean nothing.
    fn connects_for_each_check(&self) -> bool {
        self.new_connections && self.what == Benchmark::Check && self.batch == 1
    }
}

/// A benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Benchmark {
    /// Linearizable checks.
    Check,
    /// One relationship write per call, or one grant if the dataset has no schema.
    Write,
    /// Nineteen checks for each write.
    Mixed,
    /// Bulk writes of 1,000 relationships per call.
    Load,
    /// Lookups of the documents that a user may view.
    Lookup,
    /// One tenant's checks and writes, alone and while another tenant floods the cluster.
    Neighbour,
    /// Lists of requests and entitlements, and how promptly a requested grant starts and ends.
    Elevation,
    /// The evaluator and a local replica of the dataset, without a cluster.
    Evaluate,
    /// Revocations at each endpoint, spaced out and back to back, compared with the network's lower bound.
    Revoke,
    /// Short-lived grants for new subjects, and the memory of the nodes, which must be on this machine.
    Churn,
    /// Backup and restore, their effect on the first endpoint, which must be on this machine, and the archive's lag.
    Backup,
    /// No measurement: load the dataset, and print its tenant and, as JSON, its checks of `view`.
    Dataset,
}

/// A measurement and its baseline.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    #[serde(flatten)]
    measured: Measured,
    /// The object counts of the dataset.
    #[serde(rename = "world")]
    dataset: Parts,
    /// Checks or relationships per call. Rates count these items; the other figures are per call.
    per_call: u32,
    reference: Measured,
    /// The ratio of the rates. For bulk loads, it compares calls with iterations of the sync loop.
    ratio_to_reference: f64,
}

pub async fn run(global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    check_flags(&flags)?;
    match flags.what {
        Benchmark::Revoke => revoke::run(global, &flags).await?,
        Benchmark::Dataset => print_dataset(global, &flags).await?,
        Benchmark::Churn => churn::run(global, &flags).await?,
        Benchmark::Backup => backup::run(global, &flags).await?,
        Benchmark::Neighbour => print::beside(global.output, &neighbour::run(global, &flags).await?)?,
        Benchmark::Elevation => print::elevated(global.output, &elevation::run(global, &flags).await?)?,
        Benchmark::Evaluate => {
            print::evaluated(global.output, &evaluate::run(&Dataset::new(flags.dataset, flags.size), flags.period)?)?;
        }
        Benchmark::Check | Benchmark::Write | Benchmark::Mixed | Benchmark::Load | Benchmark::Lookup => {
            compare(global, flags).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Measures one kind of call against its reference.
async fn compare(global: &Global, flags: Flags) -> anyhow::Result<()> {
    let dataset = Dataset::new(flags.dataset, flags.size);
    let clients = clients(&global.endpoint, global)?;
    let clients = loaded(&dataset, &clients).await?;
    let load = Load { concurrency: flags.concurrency, rate: flags.rate, warm_up: WARM_UP, period: flags.period };
    let (call, per_call) = match flags.what {
        Benchmark::Check if flags.batch > 1 => (calls::batches(&dataset, flags.batch), flags.batch),
        Benchmark::Check if flags.connects_for_each_check() => (calls::first_checks(&dataset), 1),
        Benchmark::Check => (calls::checks(&dataset), 1),
        Benchmark::Write => (calls::writes(&dataset), 1),
        Benchmark::Mixed => (calls::mixed(&dataset), 1),
        Benchmark::Load => (calls::loads(), calls::LOADED),
        Benchmark::Lookup => (calls::lookups(&dataset), 1),
        Benchmark::Evaluate
        | Benchmark::Neighbour
        | Benchmark::Elevation
        | Benchmark::Revoke
        | Benchmark::Churn
        | Benchmark::Backup
        | Benchmark::Dataset => {
            unreachable!("INVARIANT: these have no reference")
        }
    };
    let mut measured = load.drive(&clients, &global.endpoint, call).await;
    let (reference, ratio_to_reference) = match flags.what {
        Benchmark::Write if !flags.reference.is_empty() => {
            let reference = beside(&flags, global, &dataset, &load).await?;
            let ratio = measured.rate / reference.rate;
            (reference, ratio)
        }
        Benchmark::Write
        | Benchmark::Load
        | Benchmark::Evaluate
        | Benchmark::Neighbour
        | Benchmark::Elevation
        | Benchmark::Revoke
        | Benchmark::Churn
        | Benchmark::Backup
        | Benchmark::Dataset => {
            let reference = reference::sync_loop(flags.period)?;
            let ratio = measured.rate / reference.rate;
            measured.rate *= f64::from(per_call);
            (reference, ratio)
        }
        Benchmark::Check | Benchmark::Mixed | Benchmark::Lookup => {
            let reference = beside(&flags, global, &dataset, &load).await?;
            measured.rate *= f64::from(per_call);
            let ratio = measured.rate / reference.rate;
            (reference, ratio)
        }
    };
    let report = Report { measured, dataset: dataset.parts(), per_call, reference, ratio_to_reference };
    print::report(global.output, &report, reference_name(&flags))
}

fn reference_name(flags: &Flags) -> &'static str {
    match (flags.what, flags.reference.is_empty()) {
        (Benchmark::Load, _) | (Benchmark::Write, true) => "a loop of `fdatasync` on this machine",
        (_, true) => "single checks at an empty service",
        (Benchmark::Write, false) => "the same writes at the other cluster",
        (_, false) => "single checks at the other cluster",
    }
}

async fn print_dataset(global: &Global, flags: &Flags) -> anyhow::Result<()> {
    let dataset = Dataset::new(flags.dataset, flags.size);
    let tenant = dataset.load(&connect::client(&global.endpoint, global)?).await.context("cannot load the dataset")?;
    if global.output == Output::Json {
        output::line(serde_json::json!({"tenant": tenant, "checks": dataset.asks().collect::<Vec<_>>()}));
    } else {
        output::line(format_args!("the dataset is in the tenant `{tenant}`"));
    }
    Ok(())
}

fn check_flags(flags: &Flags) -> anyhow::Result<()> {
    if flags.beside_import && flags.what != Benchmark::Revoke {
        bail!("--beside-import applies to `bench revoke` only: leave it out");
    }
    if flags.concurrency == 0 || flags.concurrency > CONCURRENCY_MAX {
        bail!("--concurrency: `{}` is out of range: use 1 to {CONCURRENCY_MAX}", flags.concurrency);
    }
    if flags.size == 0 || flags.size > dataset::SIZE_MAX {
        bail!("--size: `{}` is out of range: use 1 to {}", flags.size, dataset::SIZE_MAX);
    }
    Ok(())
}

/// Runs the same load against the reference cluster, or checks against the no-op service if there is none.
async fn beside(flags: &Flags, global: &Global, dataset: &Dataset, load: &Load) -> anyhow::Result<Measured> {
    let plain =
        |endpoints: &[String]| (0..CONNECTIONS).map(|_| plain(endpoints, global)).collect::<anyhow::Result<Vec<_>>>();
    if !flags.reference.is_empty() {
        let clients = loaded(dataset, &plain(&flags.reference)?).await?;
        let calls = if flags.what == Benchmark::Write {
            calls::writes(dataset)
        } else if flags.connects_for_each_check() {
            calls::first_checks(dataset)
        } else {
            calls::checks(dataset)
        };
        return Ok(load.drive(&clients, &flags.reference, calls).await);
    }
    let service = reference::Service::start().await?;
    let endpoints = std::slice::from_ref(&service.address);
    Ok(load.drive(&plain(endpoints)?, endpoints, calls::checks(dataset)).await)
}

/// Loads the dataset, and returns the clients scoped to its tenant.
async fn loaded(dataset: &Dataset, clients: &[Client]) -> anyhow::Result<Vec<Client>> {
    let tenant = dataset.load(&clients[0]).await.context("cannot load the dataset")?;
    Ok(clients.iter().map(|client| client.for_tenant(&tenant)).collect())
}

/// Creates a client for the reference, without TLS or credentials.
fn plain(endpoints: &[String], global: &Global) -> anyhow::Result<Client> {
    let options = Options { timeout: global.timeout, tenant: global.tenant.clone(), ..Options::new(endpoints) };
    Ok(Client::new(options)?)
}

fn clients(endpoints: &[String], global: &Global) -> anyhow::Result<Vec<Client>> {
    (0..CONNECTIONS).map(|_| connect::client(endpoints, global)).collect()
}
