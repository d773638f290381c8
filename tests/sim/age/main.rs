//! Ages a cluster by a year, and fails if its work or its size follows what it once held.
//!
//! The calls of `workload.txt` keep the live data constant. They run on a few days of each month, and the clock jumps over the
//! others. Each call is counted, so the workload is also the fixed set of calls that the second month and the last are compared by.
//!
//! The server's background workers need real sockets and threads, so only time is simulated here, and a run does not replay exactly.

mod cluster;
mod counts;
mod workload;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use portcullis_fault::{Fault, Faults};
use portcullis_sim::time::pass;

use cluster::Cluster;
use counts::{Counts, Unit};
use workload::Workload;

const MONTHS: u32 = 12;
const MONTH: Duration = Duration::from_hours(730);
const DAY_OFFSET: Duration = Duration::from_millis(37);

/// Ages a cluster by a simulated year, and checks that nothing grows by more than half after the second month.
#[derive(Parser)]
struct Flags {
    /// The number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    nodes: u64,
    /// The number of days with calls in each month.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(2..=15))]
    days: u32,
    /// How often the frequent calls are repeated on such a day.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Add snapshots and erasures. They make RocksDB drop tombstones, and so can hide a scan that steps over them.
    #[arg(long)]
    compact: bool,
    /// Enable the mutant `ScanTombstones`, and check that it is detected.
    #[arg(long, conflicts_with = "compact")]
    mutants: bool,
    /// Print every count of the two months.
    #[arg(long)]
    verbose: bool,
    /// Log what matches this filter to standard error.
    #[arg(long, default_value = "off")]
    log: String,
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<ExitCode> {
    let flags = Flags::parse();
    tracing_subscriber::fmt().with_env_filter(&flags.log).with_writer(std::io::stderr).with_ansi(false).init();
    let faults = if flags.mutants { Faults::plant(Fault::ScanTombstones) } else { Faults::default() };
    let cluster = Box::pin(Cluster::start(&flags, faults)).await?;
    let aged = Box::pin(age(&flags, &cluster)).await;
    cluster.stop().await;
    let (second, last) = aged?;
    let grown = last.grown_since(&second, flags.verbose);
    let has_passed = if flags.mutants {
        let is_noticed = grown.contains(&(workload::EVICTING_CALL, Unit::TombstonesSkipped));
        println!("ScanTombstones {}", if is_noticed { "noticed" } else { "NOT NOTICED" });
        is_noticed
    } else {
        grown.is_empty()
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the counts of the second month and of the last.
async fn age(flags: &Flags, cluster: &Cluster) -> Result<(Counts, Counts)> {
    let mut workload = Workload::new(cluster).await?;
    let (mut second, mut counts) = (Counts::default(), Counts::default());
    let mut unused: BTreeSet<_> = cluster.tables()?.into_keys().collect();
    workload.run("once", &mut counts).await?;
    for month in 1..=MONTHS {
        counts = Counts::default();
        for day in 0..flags.days {
            let day = Box::pin(run_day(flags, cluster, (month, day), &mut workload, &mut counts));
            day.await.with_context(|| format!("in month {month}"))?;
        }
        cluster.count_restart(&mut counts)?;
        for (table, (rows, retention)) in cluster.tables()? {
            unused.retain(|other| *other != table || rows == 0);
            if !matches!(retention, portcullis_storage::state::Retention::Forever(_)) {
                counts.add(table, Unit::Rows, rows);
            }
        }
        println!("month {month:>2}: revision {}, {}", cluster.nodes[0].visible().0, counts.summary());
        if month == 2 {
            second = counts.clone();
        }
    }
    unused.retain(|table| !workload::section("empty").any(|line| line.split(' ').any(|listed| listed == *table)));
    ensure!(unused.is_empty(), "the tables {unused:?} never had a row: add calls to `tests/sim/age/workload.txt`");
    Ok((second, counts))
}

async fn run_day(
    flags: &Flags,
    cluster: &Cluster,
    (month, day): (u32, u32),
    workload: &mut Workload<'_>,
    counts: &mut Counts,
) -> Result<()> {
    cluster.jump(MONTH / flags.days).await?;
    cluster.count_idle(counts).await?;
    // A jump restarts the workers' timers. Without an offset, a call that meets one would meet it on every day of the month.
    pass(DAY_OFFSET * day).await;
    workload.begin_day();
    if month == 2 || month == MONTHS {
        workload.evict(counts).await?;
    }
    for _ in 0..flags.rounds {
        workload.run("round", counts).await?;
    }
    workload.run("day", counts).await?;
    if flags.compact {
        workload.run("compact", counts).await?;
    }
    // Webhooks and the archive catch up, as they would during the days that are skipped.
    cluster::settle(Duration::from_secs(2)).await;
    Ok(())
}
