//! Rate-limits log messages caused by unauthenticated clients so that they cannot fill the disk. Metrics still count
//! every event.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// Maximum number of messages of one kind per listener per second.
const LOGGED_MAX: u32 = 10;

/// A log rate limiter: the start of the current one-second window and its message count.
#[derive(Default)]
pub(crate) struct LogLimiter(Mutex<Option<(Instant, u32)>>);

impl LogLimiter {
    /// Returns whether another message may be logged.
    pub(crate) fn may_log(&self, now: Instant) -> bool {
        let mut state = self.0.lock().expect("INVARIANT: nothing panics while holding the rate limiter");
        let (since, count) = state.filter(|(since, _)| now < *since + Duration::from_secs(1)).unwrap_or((now, 0));
        *state = Some((since, count + 1));
        count < LOGGED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_messages_are_limited_per_second() {
        let (limiter, begun) = (LogLimiter::default(), Instant::now());
        let count = |at| (0..100).filter(|_| limiter.may_log(at)).count();
        assert_eq!(count(begun), LOGGED_MAX as usize);
        assert_eq!(count(begun + Duration::from_millis(900)), 0);
        assert_eq!(count(begun + Duration::from_secs(1)), LOGGED_MAX as usize);
    }
}
