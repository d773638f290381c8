//! The backup benchmark: the rates of backup and restore, their cost to a node, and the lag of the change archive.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use portcullis_backup::Store;
use portcullis_backup::archive::Archive;
use portcullis_cli::backup::create;
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use serde::Serialize;
use tokio::process::Command;
use tokio::task::block_in_place;

use super::dataset::{Dataset, load};
use super::drive::{Load, Measured};
use super::{Flags, WARM_UP, calls, clients, loaded, process};

/// Checks or writes per second, unless `--rate` is given.
const RATE: u32 = 1_000;
const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// How long a write may take to reach the archive before the benchmark gives up.
const LAG_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    relationships: u64,
    size_bytes: u64,
    /// Relationships per second.
    backup_rate: f64,
    restore_rate: f64,
    /// The node's peak resident memory during the backups, less that before them.
    extra_memory_kib: u32,
    checks_alone: Measured,
    checks_beside_backup: Measured,
    /// `None` if the cluster does not archive its changes.
    archive_lag_ms_max: Option<u128>,
}

/// Runs the benchmark against the first endpoint, which both answers the checks and makes the backups.
#[expect(clippy::cast_precision_loss, reason = "counts of relationships are far below 2^53")]
pub(super) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<()> {
    let node = &global.endpoint[..1];
    let dataset = Dataset::new(flags.dataset, flags.size);
    resident_kib(&node[0])?;
    let clients = loaded(&dataset, &clients(node, global)?).await?;
    let folder = tempfile::tempdir().context("cannot create a temporary folder")?;
    let file = folder.path().join("backup");
    let (identity, recipient) = portcullis_backup::generate_identity();
    std::fs::write(folder.path().join("identity"), identity)?;
    let rate = Some(flags.rate.unwrap_or(RATE));
    let load = Load { concurrency: flags.concurrency, rate, warm_up: WARM_UP, period: flags.period };

    let checks_alone = load.drive(&clients, node, calls::checks(&dataset)).await;
    let before = resident_kib(&node[0])?;
    let checks = calls::checks(&dataset);
    // A separate connection keeps the backup's bytes from delaying the responses to checks.
    let client = clients[0].with_new_connections();
    let period = WARM_UP + flags.period;
    let mut peak = before;
    let backups = async {
        tokio::select! {
            done = back_up_for(&client, &file, recipient, period) => done,
            error = track_peak(&node[0], &mut peak) => Err(error),
        }
    };
    let (checks_beside_backup, backups) = tokio::join!(load.drive(&clients, node, checks), backups);
    let (done, took) = backups?;
    let restored_in = restore(folder.path()).await?;
    let archive_lag_ms_max = match archive(&client).await? {
        Some(archive) => {
            let writes = load.drive(&clients, node, calls::writes(&dataset));
            Some(tokio::join!(writes, longest_lag(&client, &archive, period)).1?.as_millis())
        }
        None => None,
    };
    let report = Report {
        relationships: done.relationships,
        size_bytes: done.backup.unwrap_or_default().size_bytes,
        backup_rate: done.relationships as f64 / took.as_secs_f64(),
        restore_rate: done.relationships as f64 / restored_in.as_secs_f64(),
        extra_memory_kib: peak - before,
        checks_alone,
        checks_beside_backup,
        archive_lag_ms_max,
    };
    print(global.output, &report)
}

/// Makes one backup after another for at least `period`, and returns the last with their mean duration.
async fn back_up_for(
    client: &Client,
    file: &Path,
    recipient: String,
    period: Duration,
) -> anyhow::Result<(v1::CreateBackupResponse, Duration)> {
    let began = Instant::now();
    let mut count = 0;
    loop {
        let done = create(client, file.display().to_string(), vec![recipient.clone()]).await?;
        count += 1;
        if began.elapsed() >= period {
            return Ok((done, began.elapsed() / count));
        }
        std::fs::remove_file(file)?;
    }
}

/// Samples a node's memory until that fails.
async fn track_peak(endpoint: &str, peak: &mut u32) -> anyhow::Error {
    loop {
        tokio::time::sleep(SAMPLE_EVERY).await;
        match resident_kib(endpoint) {
            Ok(kib) => *peak = kib.max(*peak),
            Err(error) => return error,
        }
    }
}

fn resident_kib(endpoint: &str) -> anyhow::Result<u32> {
    process::resident_kib(endpoint).with_context(|| {
        format!("cannot read the memory of `{endpoint}`: run the benchmark on the node's machine, as its user")
    })
}

/// Returns the duration of the whole `backup restore` command.
async fn restore(folder: &Path) -> anyhow::Result<Duration> {
    let mut command = Command::new(std::env::current_exe()?);
    command.current_dir(folder).kill_on_drop(true);
    command.args("backup restore backup --identity-file identity --data-dir data --node-id 1".split(' '));
    let began = Instant::now();
    let ended = command.output().await?;
    ensure!(ended.status.success(), "the restore failed: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(began.elapsed())
}

/// Returns the cluster's change archive, if it has one.
async fn archive(client: &Client) -> anyhow::Result<Option<Archive>> {
    let status = client.get_backup_status(v1::GetBackupStatusRequest {}).await?;
    let Some(newest) = status.newest else { return Ok(None) };
    let archive = Archive::new(Store::open(&status.location)?, newest.cluster_id.parse()?);
    Ok(block_in_place(|| archive.head())?.map(|_| archive))
}

/// Returns the longest time from the acknowledgement of a write until the archive has it.
async fn longest_lag(client: &Client, archive: &Archive, period: Duration) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let mut longest = Duration::ZERO;
    while began.elapsed() < period {
        let role = load::role(&format!("lag-{:x}", rand::random::<u64>()));
        let written = client.create_role(role).await?.position.unwrap_or_default().revision;
        let acknowledged = Instant::now();
        while block_in_place(|| archive.head())?.is_none_or(|head| head.revision.0 < written) {
            ensure!(acknowledged.elapsed() < LAG_MAX, "revision {written} did not reach `{}`", archive.location());
            tokio::time::sleep(SAMPLE_EVERY / 4).await;
        }
        longest = longest.max(acknowledged.elapsed());
    }
    Ok(longest)
}

fn print(format: Output, report: &Report) -> anyhow::Result<()> {
    if format == Output::Json {
        output::line(serde_json::to_string(report)?);
        return Ok(());
    }
    let checks = |measured: &Measured| format!("{} µs, {} errors", measured.p99_us, measured.errors);
    let rows = [
        ("relationships", report.relationships.to_string()),
        ("file size", indicatif::HumanBytes(report.size_bytes).to_string()),
        ("backup", format!("{:.0} relationships/s", report.backup_rate)),
        ("restore", format!("{:.0} relationships/s", report.restore_rate)),
        ("extra memory", format!("{} MiB", report.extra_memory_kib.div_ceil(1_024))),
        ("check p99 alone", checks(&report.checks_alone)),
        ("check p99 beside a backup", checks(&report.checks_beside_backup)),
        ("longest archive lag", report.archive_lag_ms_max.map_or("no archive".to_owned(), |ms| format!("{ms} ms"))),
    ];
    output::rows(format, &["figure", "value"], &rows.map(|(name, value)| vec![name.to_owned(), value]));
    Ok(())
}
