//! Logging: human-readable on a terminal, JSON otherwise.
//!
//! One thread writes to standard error. Tasks only queue their lines, so a reader that is slow, stuck or gone never
//! blocks or fails them. Lines that do not fit in the queue or cannot be written are dropped and counted.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use anyhow::Context;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The log filter for openraft. `openraft::raft` logs as errors the results that it returns and that the node handles.
/// For a peer that is down, heartbeats log ten times a second, and replication once. The only heartbeat error is a reply that
/// arrives after consensus has stopped, as in any shutdown.
const OPENRAFT: &str = "openraft=warn,openraft::raft=off,openraft::core::heartbeat=off";
/// Maximum bytes of queued output.
const QUEUED_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// Time that an exiting process waits for queued output to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static QUEUE: OnceLock<Sender<Item>> = OnceLock::new();
static SET_FILTER: OnceLock<Box<dyn Fn(EnvFilter) -> bool + Send + Sync>> = OnceLock::new();
static QUEUED_BYTES: AtomicUsize = AtomicUsize::new(0);
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

enum Item {
    Line(Vec<u8>),
    /// Acknowledged once all earlier lines are written.
    Flush(Sender<()>),
}

/// Queues each write as one line; the subscriber writes an event in one call.
struct QueueWriter;

/// Starts logging to standard error. `RUST_LOG` overrides the level.
pub(crate) fn start(level: &str) -> anyhow::Result<()> {
    check_level(level)?;
    let (sender, receiver) = mpsc::channel();
    let writer = std::thread::Builder::new().name("log-output".to_owned()).spawn(move || write_queued(&receiver));
    writer.context("cannot start the thread that writes the log")?;
    QUEUE.set(sender).expect("INVARIANT: logging starts once");
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| filter(level));
    // The subscriber would report its own errors with `eprintln!`, which can block or panic.
    let logs = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter).with_writer(|| QueueWriter);
    if io::stderr().is_terminal() {
        let logs = logs.with_filter_reloading();
        let handle = logs.reload_handle();
        SET_FILTER.get_or_init(|| Box::new(move |filter| handle.reload(filter).is_ok()));
        logs.init();
    } else {
        let logs = logs.json().with_filter_reloading();
        let handle = logs.reload_handle();
        SET_FILTER.get_or_init(|| Box::new(move |filter| handle.reload(filter).is_ok()));
        logs.init();
    }
    Ok(())
}

/// Changes the level, which [`check_level`] has accepted.
pub(crate) fn set_level(level: &str) {
    if EnvFilter::try_from_default_env().is_ok() {
        tracing::warn!("`log-level` has no effect, because `RUST_LOG` is set");
    } else if !SET_FILTER.get().is_some_and(|set| set(filter(level))) {
        tracing::error!("cannot change the log level");
    }
}

fn filter(level: &str) -> EnvFilter {
    EnvFilter::new(format!("{level},{OPENRAFT}"))
}

/// Refuses an unknown level, which the filter would take for a module name, and then log nothing else. `module=level` is accepted.
pub(crate) fn check_level(level: &str) -> anyhow::Result<()> {
    let is_level =
        |directive: &str| directive.rsplit('=').next().is_some_and(|last| last.trim().parse::<LevelFilter>().is_ok());
    anyhow::ensure!(
        !level.trim().is_empty() && level.split(',').all(is_level),
        "`log-level` is `{level}`: use error, warn, info, debug or trace"
    );
    Ok(())
}

/// Exports the number of dropped lines, including those from before the metrics recorder was installed.
pub(crate) fn export_dropped_lines() {
    portcullis_server::set_dropped_log_lines(DROPPED_LINES.load(Ordering::Relaxed));
}

/// Prints the error that ends the process, after the lines that are queued.
pub(crate) fn print_error(error: &str) {
    enqueue(format!("error: {error}\n").as_bytes());
}

/// Waits briefly until the queued lines are written.
pub(crate) fn flush() {
    let (done, flushed) = mpsc::channel();
    if QUEUE.get().is_some_and(|queue| queue.send(Item::Flush(done)).is_ok()) {
        // A stuck reader must not keep the process alive.
        let _ = flushed.recv_timeout(FLUSH_TIMEOUT);
    }
}

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        enqueue(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn enqueue(line: &[u8]) {
    let has_room = QUEUED_BYTES.fetch_add(line.len(), Ordering::Relaxed) < QUEUED_BYTES_MAX;
    if !(has_room && QUEUE.get().is_some_and(|queue| queue.send(Item::Line(line.to_vec())).is_ok())) {
        QUEUED_BYTES.fetch_sub(line.len(), Ordering::Relaxed);
        count_dropped_line();
    }
}

fn write_queued(queue: &Receiver<Item>) {
    for item in queue {
        match item {
            Item::Line(line) => {
                if io::stderr().write_all(&line).is_err() {
                    count_dropped_line();
                }
                QUEUED_BYTES.fetch_sub(line.len(), Ordering::Relaxed);
            }
            Item::Flush(done) => {
                // The caller may have stopped waiting.
                let _ = done.send(());
            }
        }
    }
}

fn count_dropped_line() {
    DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
    export_dropped_lines();
}
