//! The steps of a run of `test` or `lint`, and their summary.

use std::fmt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

/// How a step ended.
pub(crate) enum Outcome {
    Passed,
    /// It did not run, because it has passed with the same inputs.
    Unchanged,
    Failed(String),
    /// Holds the reason.
    Skipped(String),
}

/// The steps that have run. Displays as a table.
#[derive(Default)]
pub(crate) struct Steps(Vec<Step>);

struct Step {
    name: String,
    outcome: Outcome,
    took: Duration,
}

impl Steps {
    /// Runs a step under a headline. An error fails the step.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<Outcome>) {
        eprintln!("\n== {name}");
        let started = Instant::now();
        let outcome = step().unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
        let took = started.elapsed();
        eprintln!("== {name}: {outcome} after {}", seconds(took));
        self.0.push(Step { name: name.to_owned(), outcome, took });
    }

    /// Runs a step that either passes or fails.
    pub(crate) fn check(&mut self, name: &str, step: impl FnOnce() -> Result<()>) {
        self.run(name, || step().map(|()| Outcome::Passed));
    }

    /// Runs a step whose result later steps need. Returns `None` if it failed.
    pub(crate) fn produce<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> Option<T> {
        let mut product = None;
        self.check(name, || step().map(|value| product = Some(value)));
        product
    }

    /// Prints the summary, and fails if any step failed.
    pub(crate) fn finish(self) -> ExitCode {
        eprint!("{self}");
        if self.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    pub(crate) fn passed(&self) -> bool {
        !self.0.iter().any(|step| matches!(step.outcome, Outcome::Failed(_)))
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        for step in &self.0 {
            writeln!(f, "{:<14} {:>9}  {}", step.name, seconds(step.took), step.outcome)?;
        }
        writeln!(f, "{:<14} {:>9}", "total", seconds(self.0.iter().map(|step| step.took).sum()))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => write!(f, "ok"),
            Self::Unchanged => write!(f, "ok: passed earlier with the same inputs"),
            Self::Failed(error) => write!(f, "FAILED: {error}"),
            Self::Skipped(reason) => write!(f, "SKIPPED: {reason}"),
        }
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn the_summary_shows_every_step_with_its_outcome() {
        let step = |name: &str, outcome| Step { name: name.to_owned(), outcome, took: Duration::from_millis(1500) };
        let steps = Steps(vec![
            step("format", Outcome::Passed),
            step("tidy", Outcome::Failed("2 findings".into())),
            step("deny", Outcome::Skipped("not installed".into())),
        ]);
        let expected = "\nformat             1.5 s  ok\ntidy               1.5 s  FAILED: 2 findings\n\
                        deny               1.5 s  SKIPPED: not installed\ntotal              4.5 s\n";
        assert_eq!(steps.to_string(), expected);
    }

    #[test]
    fn an_error_fails_the_run_and_a_skip_does_not() {
        let mut steps = Steps::default();
        assert_eq!(steps.produce("a", || Ok(1)), Some(1));
        steps.run("b", || Ok(Outcome::Skipped("reason".into())));
        assert!(steps.passed());
        assert_eq!(steps.produce::<u8>("c", || bail!("no")), None);
        assert!(matches!(&steps.0[2].outcome, Outcome::Failed(error) if error == "no"));
        assert!(!steps.passed());
    }
}
