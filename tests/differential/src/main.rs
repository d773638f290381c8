//! Differential testing of the evaluator against a real SpiceDB.
//!
//! SpiceDB defines the semantics of the schema language, apart from intentional differences. A random schema and
//! relationships are generated (`generate`), and both implementations run the same queries (`questions`). A mismatch is
//! either intentional (`differences`) or a failure, in which case the fixture is minimized (`shrink`) and printed as a
//! validation file.
//!
//! The evaluator runs in this process over plain maps; other tests show that nodes agree with it. SpiceDB runs in
//! another process, described in `driver.py`. The same seed generates the same fixture.

mod answer;
mod compare;
mod condition;
mod differences;
mod fixture;
mod generate;
mod ours;
mod queries;
mod report;
mod shrink;
mod spicedb;
#[cfg(test)]
mod twins;
mod validation;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use clap::Parser;
use portcullis_model::Timestamp;

use crate::compare::{Compared, compare};
use crate::differences::explain;
use crate::report::Report;
use crate::spicedb::SpiceDb;

/// The number of fixtures between progress lines.
const WORLDS_PER_LINE: u64 = 1_000;

/// Compares the evaluator with a real SpiceDB on random fixtures.
#[derive(Debug, Parser)]
#[command(name = "differential")]
struct Flags {
    /// The number of fixtures.
    #[arg(long, default_value_t = 1_000)]
    cases: u64,
    /// The seed of the first fixture; later ones use consecutive seeds.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Continue after a mismatch.
    #[arg(long)]
    keep_going: bool,
    /// A Python interpreter with the packages in `requirements.txt` installed.
    #[arg(long)]
    python: String,
}

fn main() -> Result<ExitCode> {
    let flags = Flags::parse();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).context("the clock is before 1970")?;
    let now = Timestamp(i64::try_from(now.as_millis()).context("the clock is far off")?);
    let mut spicedb = SpiceDb::start(&flags.python)?;
    let mut report = Report::default();
    for seed in flags.seed..flags.seed.saturating_add(flags.cases) {
        let agreed = run(&mut spicedb, &mut report, seed, now).with_context(|| format!("seed {seed}"))?;
        if !agreed && !flags.keep_going {
            break;
        }
        let done = seed - flags.seed + 1;
        if done.is_multiple_of(WORLDS_PER_LINE) {
            eprintln!("{done} fixtures, {} with a mismatch", report.disagreed);
        }
    }
    print!("{}", report.table());
    let missing = report.missing();
    for missing in &missing {
        eprintln!("insufficient coverage: {missing}");
    }
    Ok(if report.disagreed == 0 && missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs one fixture and returns whether all results match or differ intentionally. Prints the first mismatch.
fn run(spicedb: &mut SpiceDb, report: &mut Report, seed: u64, now: Timestamp) -> Result<bool> {
    let (world, questions) = generate::case(seed);
    let comparison = compare(spicedb, &world, &questions, now)?;
    report.count_world(&world);
    let mut differed: BTreeMap<&str, (_, u64)> = BTreeMap::new();
    let mut disagreed: Option<&Compared> = None;
    for compared in &comparison.compared {
        if compared.ours.agrees(&compared.theirs) {
            report.count_agreed(compared);
        } else if let Some(difference) = explain(&world, &comparison, compared) {
            differed.entry(difference.name).or_insert((difference, 0)).1 += 1;
        } else {
            disagreed = disagreed.or(Some(compared));
        }
    }
    for (difference, answers) in differed.into_values() {
        report.count_differed(difference, answers);
    }
    let Some(disagreed) = disagreed else { return Ok(true) };
    report.disagreed += 1;
    let (small, compared) = shrink::shrink(spicedb, &world, disagreed, now)?;
    println!("{}", validation::file(seed, &small, &compared));
    println!("# Replay it with `cargo xtask differential --cases 1 --seed {seed}`.\n");
    Ok(false)
}
