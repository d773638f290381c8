//! Tests that a run depends only on its seed.

use std::process::Command;

use anyhow::{Result, ensure};

/// Runs a seed in its own process and returns its output.
fn run(seed: u64) -> Result<String> {
    run_with(seed, &[])
}

fn run_with(seed: u64, flags: &[&str]) -> Result<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seed", &seed.to_string()]).args(flags).output()?;
    let printed = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "seed {seed} failed: {printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(printed)
}

#[test]
fn a_seed_replays_a_run() -> Result<()> {
    for seed in [101, 102, 103] {
        let output = run(seed)?;
        assert!(
            output.contains("; history "),
            "the output includes the history digest and the nodes' state hash: {output}"
        );
        assert_eq!(output, run(seed)?);
    }
    Ok(())
}

#[test]
fn a_seed_replays_a_run_with_shards() -> Result<()> {
    let run = || run_with(7, &["--shards", "--seconds", "10"]);
    assert_eq!(run()?, run()?);
    Ok(())
}

#[test]
fn seeds_that_once_failed_pass() -> Result<()> {
    for seed in ["4134", "7884", "8794"] {
        let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seed", seed, "--seconds", "15"]).output()?;
        ensure!(output.status.success(), "seed {seed} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

#[test]
fn another_seed_is_another_run() -> Result<()> {
    let last = |output: String| output.lines().find(|line| line.contains("; history ")).map(str::to_owned);
    assert_ne!(last(run(101)?), last(run(102)?));
    Ok(())
}
