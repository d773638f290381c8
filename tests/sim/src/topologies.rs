//! Runs drawn topologies, each seed in its own process, and reports those that break the liveness rule.

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result};
use portcullis_lease::Faults;
use portcullis_sim::liveness::{self, Topology};

use crate::sweep::Seeds;

/// The prefix of the line with a run's longest outage, as a percentage of the limit.
const OUTAGE: &str = "longest outage, in percent of the limit: ";

/// Runs one seed, and prints its topology.
pub(crate) fn run_one(seed: u64, faults: Faults) -> ExitCode {
    let topology = Topology::draw(seed, faults);
    let Topology { shape, links, disks, majority, repaired_after } = &topology;
    println!(
        "seed {seed}: {} voters and {} learners, up to {} ms apart",
        shape.voters, shape.learners, shape.way_ms_max
    );
    for ((from, to), impairment) in links {
        println!("  link from {from} to {to}: {impairment:?}");
    }
    for (node, ms_max) in disks {
        println!("  disk of {node}: syncs take up to {ms_max} ms");
    }
    println!("  the links and disks of {majority:?} are repaired after {repaired_after:?}");
    match topology.run(seed) {
        Ok(outage) => {
            println!("{OUTAGE}{}", outage.as_millis() * 100 / liveness::limit(shape).as_millis());
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("WRONG: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the seeds. Fails if any breaks the rule.
pub(crate) fn run(seeds: &Seeds) -> Result<ExitCode> {
    let outages: Mutex<Vec<Option<u32>>> = Mutex::default();
    seeds.for_each(|seed| {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--topologies", "--seed", &seed.to_string()]).stdin(Stdio::null());
        let output = command.output().context("a seed cannot be run")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let outage = printed.lines().find_map(|line| line.strip_prefix(OUTAGE)?.parse().ok());
        if outage.is_none() {
            let errors = String::from_utf8_lossy(&output.stderr);
            eprintln!(
                "{printed}{errors}seed {seed} FAILED: replay it with `cargo xtask sim --topologies --seed {seed}`\n"
            );
        }
        outages.lock().expect("INVARIANT: nothing panics while holding the outages").push(outage);
        Ok(())
    })?;
    let outages = outages.into_inner().expect("INVARIANT: no worker panicked");
    let mut passed: Vec<u32> = outages.iter().flatten().copied().collect();
    passed.sort_unstable();
    let percentile = |percent: usize| passed.get(passed.len().saturating_sub(1) * percent / 100).copied().unwrap_or(0);
    let (failed, [median, p99, worst]) = (outages.len() - passed.len(), [50, 99, 100].map(percentile));
    println!(
        "{} topologies, {failed} failed; {OUTAGE}median {median}, 99th percentile {p99}, worst {worst}",
        outages.len()
    );
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
