//! The baselines: a no-op service in a separate process, and a bare `fdatasync` loop.

use std::fs::File;
use std::io::Write;
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use portcullis_server::empty;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::drive::{self, Measured};

/// The bytes written per iteration, about the size of a log entry.
const RECORD: [u8; 256] = [7; 256];

/// The no-op service, which runs until this value is dropped.
pub(super) struct Service {
    pub(super) address: String,
    _process: Child,
}

impl Service {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("empty-service").stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().context("cannot start the no-op service")?;
        let stdout = process.stdout.take().context("the no-op service has no standard output")?;
        let mut address = String::new();
        BufReader::new(stdout).read_line(&mut address).await?;
        if address.is_empty() {
            bail!("the no-op service did not report its address");
        }
        Ok(Self { address: address.trim().to_owned(), _process: process })
    }
}

/// Runs the no-op service, and prints its address.
pub async fn serve_nothing() -> anyhow::Result<ExitCode> {
    let (address, served) = empty::serve().await?;
    println!("{address}");
    served.await;
    Ok(ExitCode::SUCCESS)
}

/// Appends to a file and syncs it in a loop.
#[expect(clippy::cast_precision_loss, reason = "iteration counts are far below 2^53")]
pub(super) fn sync_loop(period: Duration) -> anyhow::Result<Measured> {
    let folder = tempfile::tempdir()?;
    let mut file = File::create(folder.path().join("reference"))?;
    let mut latencies = drive::latencies();
    let started = Instant::now();
    while started.elapsed() < period {
        let begun = Instant::now();
        file.write_all(&RECORD)?;
        file.sync_data()?;
        latencies.saturating_record(u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    let at = |quantile| latencies.value_at_quantile(quantile);
    Ok(Measured {
        rate: latencies.len() as f64 / started.elapsed().as_secs_f64(),
        p50_us: at(0.5),
        p99_us: at(0.99),
        p999_us: at(0.999),
        server_cpu_us: None,
        errors: 0,
    })
}
