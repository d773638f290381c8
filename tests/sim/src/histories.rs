//! Runs generated histories, each seed in its own process, and reports their findings and their coverage.

pub(crate) mod mutants;

use std::collections::BTreeSet;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use portcullis_sim::generator::coverage::Coverage;
use portcullis_sim::generator::{self, Finding, Mutant};

use crate::sweep::{Seeds, on_every_processor};

/// The prefix of the line with a seed's findings and coverage.
const RESULT: &str = "result: ";
/// A seed takes seconds.
const SEED_TIMEOUT: Duration = Duration::from_mins(10);
/// A run with at least this many seeds must also reach what is listed as rare.
const LONG_SEEDS: u64 = 250;
/// While something has not occurred, a run continues up to this multiple of its seeds. Any change to the product changes
/// what a seed reaches, and must not fail the tests by chance.
const EXTENSION: u64 = 4;

/// The result of the seeds so far.
#[derive(Default)]
struct Outcome {
    started: u64,
    /// The seeds that broke a rule. Only the first of each rule and culprit is reported in detail.
    failed: BTreeSet<u64>,
    /// The time that the seeds took, added up.
    spent: Duration,
    coverage: Coverage,
    /// The rules and culprits that have been reported.
    reported: BTreeSet<(String, String)>,
}

/// Runs one seed, and prints its history.
pub(crate) fn run_one(seed: u64, is_quiet: bool, mutant: Mutant) -> Result<ExitCode> {
    // Simulated deadlines never pass while a node is in an endless loop.
    let (_running, ended) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if ended.recv_timeout(SEED_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            eprintln!("the seed has not ended after {SEED_TIMEOUT:?}");
            std::process::abort();
        }
    });
    let report = generator::run(seed, !is_quiet, mutant)?;
    if is_quiet {
        println!("{RESULT}{}", serde_json::to_string(&(&report.findings, &report.coverage))?);
        return Ok(ExitCode::SUCCESS);
    }
    for Finding { rule, detail, .. } in &report.findings {
        println!("WRONG: {rule}: {detail}");
    }
    println!("seed {seed}: {} calls, {} findings", report.coverage.calls(), report.findings.len());
    Ok(if report.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the seeds. Fails if any breaks a rule, or if something never occurred.
pub(crate) fn run(seeds: &Seeds) -> Result<ExitCode> {
    let (outcome, began) = (Mutex::new(Outcome::default()), Instant::now());
    on_every_processor(|| {
        loop {
            let Some(seed) = lock(&outcome).next_seed(seeds, began) else { return Ok(()) };
            let began = Instant::now();
            let (findings, coverage) = run_apart(seed, &[])?;
            lock(&outcome).add(seed, began.elapsed(), findings, coverage);
        }
    })?;
    let Outcome { started, failed, coverage, .. } = &*lock(&outcome);
    println!("{coverage}\n");
    let took_s = began.elapsed().as_secs();
    println!("{started} histories with {} calls in {took_s} s, {} failed", coverage.calls(), failed.len());
    if !failed.is_empty() {
        eprintln!("failed seeds: {failed:?}");
    }
    let problems = coverage.problems(*started >= LONG_SEEDS);
    for problem in &problems {
        eprintln!("coverage: {problem}; see `tests/sim/unreached.txt`");
    }
    Ok(if failed.is_empty() && problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Outcome {
    fn next_seed(&mut self, seeds: &Seeds, began: Instant) -> Option<u64> {
        let is_short = || self.failed.is_empty() && self.started < EXTENSION * seeds.least && self.coverage.lacks_any();
        if self.started >= seeds.least && began.elapsed() >= seeds.budget && !is_short() {
            return None;
        }
        self.started += 1;
        Some(seeds.from + self.started - 1)
    }

    fn add(&mut self, seed: u64, took: Duration, findings: Vec<Finding>, coverage: Coverage) {
        self.spent += took;
        if !findings.is_empty() {
            self.failed.insert(seed);
        }
        self.coverage.add(coverage);
        for Finding { rule, culprit, detail, .. } in findings {
            if self.reported.insert((rule.clone(), culprit.clone())) {
                eprintln!(
                    "seed {seed} FAILED after {} s of running: \"{rule}\" is broken by {culprit}: {detail:.600}\n    \
                     replay it with `cargo xtask sim --histories --seed {seed}`",
                    self.spent.as_secs()
                );
            }
        }
    }
}

fn lock(outcome: &Mutex<Outcome>) -> MutexGuard<'_, Outcome> {
    outcome.lock().expect("INVARIANT: nothing panics while holding the outcome")
}

fn run_apart(seed: u64, flags: &[&str]) -> Result<(Vec<Finding>, Coverage)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--histories", "--quiet", "--seed", &seed.to_string()]).args(flags).stdin(Stdio::null());
    let output = command.output().context("a seed cannot be run")?;
    if let Some(result) = String::from_utf8_lossy(&output.stdout).lines().find_map(|line| line.strip_prefix(RESULT)) {
        return Ok(serde_json::from_str(result)?);
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    let (culprit, detail) = (format!("seed {seed}"), format!("{}: {}", output.status, printed.trim()));
    Ok((vec![Finding { rule: "nothing panics".to_owned(), culprit, detail }], Coverage::default()))
}
