//! Runs simulation seeds, each in its own process so that no state leaks from one run into the next.

mod histories;
mod mutants;
mod sharded;
mod sweep;
mod table;
mod topologies;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use portcullis_sim::generator::Mutant;
use portcullis_sim::run::{Report, run};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// A node allocates and frees many small values, which is slow with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the real node in a deterministic simulation and checks for incorrect decisions.
#[derive(Debug, Parser)]
#[command(name = "sim")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the command line")]
struct Flags {
    /// Send generated histories through the public API, on single nodes and on clusters under faults.
    #[arg(long, conflicts_with_all = ["regions", "seconds"])]
    histories: bool,
    /// Check that a connected majority makes progress, whatever the other links and disks do.
    #[arg(long, conflicts_with_all = ["histories", "regions", "mutants", "seconds"])]
    topologies: bool,
    /// Run clusters with shards, and check their tenants and their copies of `system`.
    #[arg(long, conflicts_with_all = ["histories", "topologies", "regions", "mutants", "fault"])]
    shards: bool,
    /// Measure the latency, throughput and messages of shards.
    #[arg(long, exclusive = true)]
    shard_costs: bool,
    /// Print a history's findings and coverage as JSON, for the process that runs many.
    #[arg(long, hide = true, requires_all = ["histories", "seed"])]
    quiet: bool,
    /// Run this seed and print what happened.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Measure how long revocations take between regions, and print tables.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "from"])]
    regions: bool,
    /// Enable mutants one at a time and check that each is detected; with `--histories`, only those of the generator.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "from", "regions"])]
    mutants: bool,
    /// Enable the mutant with this name.
    #[arg(long, requires = "seed")]
    fault: Option<String>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 60)]
    seeds: u64,
    /// Keep running more seeds until this many seconds have passed.
    #[arg(long, default_value_t = 0, conflicts_with = "seed")]
    budget: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// The number of simulated seconds during which faults are injected.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Log what matches this filter, such as `info`, to standard error.
    #[arg(long)]
    log: Option<String>,
}

fn main() -> Result<ExitCode> {
    let flags = Flags::parse();
    if let Some(filter) = &flags.log {
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
        log.with_timer(Simulated).init();
    }
    if flags.regions {
        table::print()?;
        return Ok(ExitCode::SUCCESS);
    }
    if flags.shard_costs {
        sharded::print_costs()?;
        return Ok(ExitCode::SUCCESS);
    }
    if flags.mutants {
        let of_leases = if flags.histories { ExitCode::SUCCESS } else { mutants::run(flags.seconds)? };
        return Ok(if histories::mutants::run()? { of_leases } else { ExitCode::FAILURE });
    }
    let Some(seed) = flags.seed else {
        let seeds = sweep::Seeds { from: flags.from, least: flags.seeds, budget: Duration::from_secs(flags.budget) };
        if flags.shards {
            return sharded::run(&seeds, flags.seconds);
        }
        if flags.topologies {
            return topologies::run(&seeds);
        }
        return if flags.histories { histories::run(&seeds) } else { sweep::run(&seeds, flags.seconds) };
    };
    if flags.shards {
        return sharded::run_one(seed, flags.seconds);
    }
    let faults = mutants::named(flags.fault.as_deref())?;
    if flags.histories {
        return histories::run_one(seed, flags.quiet, Mutant { faults });
    }
    if flags.topologies {
        return Ok(topologies::run_one(seed, faults));
    }
    let report = run(seed, Duration::from_secs(flags.seconds), faults)?;
    tell(&report);
    Ok(if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prefixes log lines with the simulated time.
struct Simulated;

impl FormatTime for Simulated {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{:>9.3}", turmoil::sim_elapsed().unwrap_or_default().as_secs_f64())
    }
}

/// Prints the report of a run. The last lines are the same for every replay.
fn tell(report: &Report) {
    let Report { seed, shape, history, violations, margin, coverage, passed, agreed, lasted } = report;
    for (at, event) in &history.events {
        println!("{:>9.3}  {event}", at.as_secs_f64());
    }
    for violation in violations {
        println!("WRONG: {}", violation.what);
        for call in &violation.calls {
            println!("    {call}");
        }
    }
    let (voters, learners, way_ms_max) = (shape.voters, shape.learners, shape.way_ms_max);
    println!("seed {seed}: {voters} voters and {learners} learners, up to {way_ms_max} ms apart, {lasted:?} simulated");
    println!("{coverage}");
    if let Some(margin) = margin.smallest {
        println!("closest allow: invoked {margin:?} before its revocation returned");
    }
    println!("revision {} is {} on every node; history {:016x}", agreed.0, agreed.1, history.digest());
    println!("{}{}", sweep::COUNTS, coverage.numbers());
    println!("{}{}", sweep::POINTS, passed.line());
}
