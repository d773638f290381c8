//! The step budget of an evaluation.

use crate::error::Error;
use crate::limit;
use crate::pattern::Budget;

/// Tracks the remaining steps of an evaluation.
#[derive(Debug)]
pub(crate) struct Meter {
    left: u64,
    /// The budget for the patterns that the evaluation builds.
    pub(crate) patterns: Budget,
}

impl Meter {
    pub(crate) fn new() -> Self {
        Self { left: limit::STEPS_MAX, patterns: Budget::UNLIMITED }
    }

    /// Deducts `steps`, or fails if that would exceed the budget.
    pub(crate) fn charge(&mut self, steps: u64) -> Result<(), Box<Error>> {
        match self.left.checked_sub(steps) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => Err(Box::new(Error::CostExceeded { max: limit::STEPS_MAX })),
        }
    }

    pub(crate) fn taken(&self) -> u64 {
        limit::STEPS_MAX - self.left
    }
}

/// The number of bytes processed per step.
pub(crate) const STEP_BYTES: u64 = 64;

/// Returns the cost in steps of processing `bytes` bytes.
pub(crate) fn bytes_steps(bytes: usize) -> u64 {
    bytes as u64 / STEP_BYTES
}

/// Returns the cost in steps of a pattern match. In the worst case the automaton visits every state for every byte.
pub(crate) fn match_steps(states: u64, bytes: u64) -> u64 {
    states.saturating_mul(bytes) / 16
}

/// The cost in steps of compiling a pattern at evaluation time.
pub(crate) const PATTERN_STEPS: u64 = 10_000;
