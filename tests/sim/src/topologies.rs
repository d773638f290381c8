//! Runs drawn topologies, each seed in its own process, and reports those that break the liveness rule.

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_lease::Faults;
use portcullis_sim::liveness::{self, Topology};

use crate::sweep::Seeds;

/// The prefix of the line with a run's longest outages, as percentages of the limit.
const OUTAGE: &str = "longest outage at all voters and at a majority, in percent of the limit: ";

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
            let percent = |time: Duration| time.as_millis() * 100 / liveness::limit(shape).as_millis();
            println!("{OUTAGE}{} {}", percent(outage.everywhere), percent(outage.at_majority));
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
    let outages: Mutex<Vec<Option<(u32, u32)>>> = Mutex::default();
    seeds.for_each(|seed| {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--topologies", "--seed", &seed.to_string()]).stdin(Stdio::null());
        let output = command.output().context("a seed cannot be run")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let outage = printed.lines().find_map(|line| line.strip_prefix(OUTAGE)?.split_once(' '));
        let outage = outage.and_then(|(all, majority)| all.parse().ok().zip(majority.parse().ok()));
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
    let mut passed: Vec<u32> = outages.iter().flatten().map(|(all, _)| *all).collect();
    passed.sort_unstable();
    let percentile = |percent: usize| passed.get(passed.len().saturating_sub(1) * percent / 100).copied().unwrap_or(0);
    let (failed, [median, p99, worst]) = (outages.len() - passed.len(), [50, 99, 100].map(percentile));
    let partial = outages.iter().flatten().filter(|(_, majority)| *majority > 100).count();
    println!(
        "{} topologies, {failed} failed; in {partial} more, only a minority of the voters served in time",
        outages.len()
    );
    println!("longest outage, in percent of the limit: median {median}, 99th percentile {p99}, worst {worst}");
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
