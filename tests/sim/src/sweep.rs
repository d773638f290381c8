//! Runs many seeds in parallel, one per processor.

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use portcullis_fault::Points;
use portcullis_sim::coverage::Coverage;
use portcullis_sim::passed::Passed;

/// The prefix of a run's coverage line.
pub(crate) const COUNTS: &str = "covered: ";
/// The prefix of a run's failpoint line.
pub(crate) const POINTS: &str = "points: ";

/// One seed in this many is run twice, to check that its output is the same.
const REPLAYED: u64 = 25;
/// The minimum number of seeds for which every failpoint must have been passed.
const ALL_POINTS_WITHIN: u64 = 50;

/// The seeds to run.
pub(crate) struct Seeds {
    pub(crate) from: u64,
    /// The minimum number of seeds.
    pub(crate) least: u64,
    /// How long to keep starting further seeds.
    pub(crate) budget: Duration,
}

impl Seeds {
    /// Calls `run` with each seed.
    pub(crate) fn for_each(&self, run: impl Fn(u64) -> Result<()> + Sync) -> Result<()> {
        let (next, started) = (AtomicU64::new(self.from), Instant::now());
        on_every_processor(|| {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.from + self.least && started.elapsed() >= self.budget {
                    return Ok(());
                }
                run(seed)?;
            }
        })
    }
}

/// Runs `work` once for each processor, at the same time.
pub(crate) fn on_every_processor(work: impl Fn() -> Result<()> + Sync) -> Result<()> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..processors).map(|_| scope.spawn(&work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("INVARIANT: a worker returns its errors"))
    })
}

/// The result of one seed.
enum Ran {
    Held(Coverage, Passed),
    Failed(String),
}

/// The result of all seeds.
#[derive(Default)]
struct Outcome {
    seeds: u64,
    failed: u64,
    covered: Coverage,
    passed: Passed,
}

/// Runs the seeds and reports those that fail. Also fails if their combined coverage is too low.
pub(crate) fn run(seeds: &Seeds, seconds: u64) -> Result<ExitCode> {
    let (outcome, started) = (Mutex::new(Outcome::default()), Instant::now());
    seeds.for_each(|seed| {
        let ran = run_apart(seed, seconds)?;
        outcome.lock().expect("INVARIANT: nothing panics while holding the outcome").add(seed, seconds, ran);
        Ok(())
    })?;
    let outcome = outcome.into_inner().expect("INVARIANT: no worker panicked");
    Ok(if outcome.tell(started.elapsed()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Outcome {
    fn add(&mut self, seed: u64, seconds: u64, ran: Ran) {
        self.seeds += 1;
        match ran {
            Ran::Held(covered, passed) => {
                self.covered += covered;
                self.passed += passed;
            }
            Ran::Failed(output) => {
                self.failed += 1;
                eprintln!(
                    "{output}\nseed {seed} FAILED: replay it with `cargo xtask sim --seed {seed} --seconds {seconds}`"
                );
            }
        }
    }

    /// Prints the summary and returns whether the sweep passed.
    fn tell(&self, took: Duration) -> bool {
        let Self { seeds, failed, covered, passed } = self;
        let (points, struck) = passed.numbers();
        println!("{seeds} seeds in {} s, {failed} failed: {covered}", took.as_secs());
        println!("{points} failpoints passed, faults injected at {struck} of them");
        println!("{POINTS}{}", passed.line());
        let mut missing = covered.missing(seeds - failed);
        if Points::HAS_HOOKS && seeds - failed >= ALL_POINTS_WITHIN {
            missing.extend(passed.missing().into_iter().map(|point| format!("`{point}` was never passed")));
        }
        for missing in &missing {
            eprintln!("coverage is too low to prove anything: {missing}");
        }
        *failed == 0 && missing.is_empty()
    }
}

/// Runs a seed in its own process, and some seeds twice.
fn run_apart(seed: u64, seconds: u64) -> Result<Ran> {
    let (output, ran) = run_once(seed, seconds)?;
    if seed.is_multiple_of(REPLAYED) && matches!(ran, Ran::Held(..)) {
        let (again, _) = run_once(seed, seconds)?;
        if again != output {
            return Ok(Ran::Failed("a replay of the seed produced different output".to_owned()));
        }
    }
    Ok(ran)
}

fn run_once(seed: u64, seconds: u64) -> Result<(String, Ran)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--seed", &seed.to_string(), "--seconds", &seconds.to_string()]).stdin(Stdio::null());
    let output = command.output().context("a seed cannot be run")?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let line = |begin: &str| printed.lines().find_map(|line| line.strip_prefix(begin));
    let held = line(COUNTS).and_then(Coverage::parse).zip(line(POINTS).and_then(Passed::parse));
    let ran = match held {
        Some((covered, passed)) if output.status.success() => Ran::Held(covered, passed),
        _ => Ran::Failed(format!("{printed}{}", String::from_utf8_lossy(&output.stderr))),
    };
    Ok((printed, ran))
}
