//! Runs clusters with shards, each seed in its own process, or measures what shards cost.

use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_sim::shards::{self, costs};

use crate::sweep::Seeds;

pub(crate) fn run_one(seed: u64, seconds: u64) -> Result<ExitCode> {
    let history = shards::run(seed, Duration::from_secs(seconds), <_>::default())?;
    for (at, event) in &history.events {
        println!("{:>9.3}  {event}", at.as_secs_f64());
    }
    println!("seed {seed}: {} calls; history {:016x}", history.calls.len(), history.digest());
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn run(seeds: &Seeds, seconds: u64) -> Result<ExitCode> {
    let (ran, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    seeds.for_each(|seed| {
        let mut command = Command::new(std::env::current_exe()?);
        let arguments = format!("--shards --seed {seed} --seconds {seconds}");
        let output =
            command.args(arguments.split(' ')).stdin(Stdio::null()).output().context("a seed cannot be run")?;
        ran.fetch_add(1, Ordering::Relaxed);
        if !output.status.success() {
            failed.fetch_add(1, Ordering::Relaxed);
            let errors = String::from_utf8_lossy(&output.stderr);
            eprintln!("{errors}seed {seed} FAILED: replay it with `cargo xtask sim {arguments}`\n");
        }
        Ok(())
    })?;
    let failed = failed.into_inner();
    println!("{} clusters with shards, {failed} failed", ran.into_inner());
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(crate) fn print_costs() -> Result<()> {
    let (alone, sharded) = costs::regional_revocations(1)?;
    println!("median revocation: {alone:?} in a one-region cluster, {sharded:?} in a one-region shard of a wide root");
    let (one, four) = (costs::throughput(1, 1)?, costs::throughput(1, 4)?);
    println!("grants per second over slow links: {one:.0} in one shard, {four:.0} in four ({:.2} times)", four / one);
    for (nodes, shards, tenants) in [(6, 5, 1), (60, 100, 100)] {
        let sent = costs::idle_messages(1, costs::cluster(nodes - 3, shards, tenants - 1))?;
        println!("{nodes} nodes, {shards} shards of {tenants} tenants: {sent} idle messages per replica in 5 s");
    }
    Ok(())
}
