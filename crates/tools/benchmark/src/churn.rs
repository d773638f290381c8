//! The churn benchmark: whether memory levels off under a steady stream of short-lived grants.
//!
//! Write buffers fill and empty, so single samples differ widely. The benchmark compares the peak of the first half of
//! the run with that of the second.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use portcullis_cli::{Global, Output, output};
use portcullis_client::Client;
use serde::Serialize;

use super::dataset::{Dataset, Shape};
use super::drive::{Call, Load, Measured};
use super::{Flags, WARM_UP, calls, clients, loaded, process};

/// Grants per second, unless `--rate` is given.
const RATE: u32 = 100;
const LIFETIME: Duration = Duration::from_secs(1);
/// The size of the dataset, which only provides a tenant and a role.
const SIZE: u32 = 1_000;
/// The number of memory samples in each half of the run.
const SAMPLES: u32 = 180;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    #[serde(flatten)]
    measured: Measured,
    nodes: Vec<Memory>,
}

/// The peak resident memory of one node in each half of the run.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    endpoint: String,
    first_half_kib: u32,
    second_half_kib: u32,
}

pub(super) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<()> {
    let processes = processes(&global.endpoint)?;
    let clients = loaded(&Dataset::new(Shape::Grants, SIZE), &clients(&global.endpoint, global)?).await?;
    let rate = Some(flags.rate.unwrap_or(RATE));
    let load = Load { concurrency: flags.concurrency, rate, warm_up: WARM_UP, period: flags.period };
    let memory = async {
        let first = peaks(&processes, flags.period / 2).await?;
        anyhow::Ok(first.into_iter().zip(peaks(&processes, flags.period / 2).await?))
    };
    let (measured, halves) = tokio::join!(load.drive(&clients, &global.endpoint, grants()), memory);
    let nodes = global.endpoint.iter().cloned().zip(halves?);
    let nodes =
        nodes.map(|(endpoint, (first_half_kib, second_half_kib))| Memory { endpoint, first_half_kib, second_half_kib });
    print(global.output, &Report { measured, nodes: nodes.collect() })
}

fn grants() -> Call {
    let run = calls::run();
    Arc::new(move |client: Client, index: u64| {
        let user = format!("user:c{run}-{index}");
        let document = format!("document:c{run}-{index}");
        Box::pin(async move { client.grant(&user, "viewer", &document, Some(LIFETIME)).await.is_ok() })
    })
}

async fn peaks(processes: &[u32], period: Duration) -> anyhow::Result<Vec<u32>> {
    let mut peaks = vec![0; processes.len()];
    let started = tokio::time::Instant::now();
    for index in 1..=SAMPLES {
        tokio::time::sleep_until(started + period / SAMPLES * index).await;
        for (peak, id) in peaks.iter_mut().zip(processes) {
            let kib =
                process::resident_kib_of(*id).with_context(|| format!("the node with process id {id} has ended"))?;
            *peak = kib.max(*peak);
        }
    }
    Ok(peaks)
}

fn processes(endpoints: &[String]) -> anyhow::Result<Vec<u32>> {
    let find = |endpoint: &String| {
        process::at(endpoint).with_context(|| {
            format!("cannot read the memory of `{endpoint}`: run the benchmark on the node's machine, as its user")
        })
    };
    endpoints.iter().map(find).collect()
}

fn print(format: Output, report: &Report) -> anyhow::Result<()> {
    if format == Output::Json {
        output::line(serde_json::to_string(report)?);
        return Ok(());
    }
    output::line(format_args!("{:.0} grants per second, {} errors", report.measured.rate, report.measured.errors));
    for Memory { endpoint, first_half_kib, second_half_kib } in &report.nodes {
        let first = f64::from(*first_half_kib) / 1_024.0;
        let second = f64::from(*second_half_kib) / 1_024.0;
        let growth = (second / first - 1.0) * 100.0;
        output::line(format_args!(
            "{endpoint}: peak memory {first:.1} MiB in the first half, {second:.1} MiB in the second ({growth:+.1}%)"
        ));
    }
    Ok(())
}
