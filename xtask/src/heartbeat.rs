//! Shows that xtask is still working. A download, one large crate or one test can print nothing for many minutes.

use std::io::{IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(50);

/// Reports periodically until it is dropped.
pub(crate) struct Heartbeat {
    _stop: Sender<()>,
}

impl Heartbeat {
    /// Reports on standard error.
    pub(crate) fn start() -> Self {
        // On a terminal, the line replaces cargo's progress bar, which cargo then draws again.
        let erase = if std::io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
        Self::every(INTERVAL, move |elapsed| {
            let (minutes, seconds) = (elapsed.as_secs() / 60, elapsed.as_secs() % 60);
            // The work goes on even if nothing reads the output.
            let _ = writeln!(std::io::stderr(), "{erase}xtask: still working after {minutes} min {seconds} s");
        })
    }

    fn every(interval: Duration, report: impl Fn(Duration) + Send + 'static) -> Self {
        let (stop, stopped) = mpsc::channel();
        let started = Instant::now();
        std::thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                report(started.elapsed());
            }
        });
        Self { _stop: stop }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_repeat_until_the_heartbeat_is_dropped() {
        let (sender, reports) = mpsc::channel();
        let heartbeat = Heartbeat::every(Duration::from_millis(1), move |elapsed| sender.send(elapsed).unwrap());
        assert_eq!(reports.iter().take(3).count(), 3);
        drop(heartbeat);
        // The channel closes when the thread ends.
        while reports.recv().is_ok() {}
    }
}
