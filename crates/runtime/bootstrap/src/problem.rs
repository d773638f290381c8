//! Logs why a retry loop makes no progress, without repeating itself at every attempt.

use std::time::Duration;

use tokio::time::Instant;

const REPEAT_AFTER: Duration = Duration::from_mins(1);

/// The problem that was last logged, and when.
#[derive(Default)]
pub(super) struct Problem(Option<(String, Instant)>);

impl Problem {
    pub(super) fn report(&mut self, problem: String) {
        if self.0.as_ref().is_none_or(|(last, at)| *last != problem || at.elapsed() >= REPEAT_AFTER) {
            tracing::warn!("{problem}");
            self.0 = Some((problem, Instant::now()));
        }
    }
}
