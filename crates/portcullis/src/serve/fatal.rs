//! Exits the process when a component fails, so that a partly failed node never leads or serves requests.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::time::Duration;

use crate::logging;

/// The threads that serve client requests. A panic there fails one request: if it ended the process, a client that retries the
/// request at each node would stop the cluster. Essential tasks on these threads are supervised by the node.
const REQUEST_THREADS: [&str; 2] = ["clients", "long"];
/// Time allowed for a failed node to transfer leadership and shut down gracefully.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Logs every panic, and exits unless it only concerns a client request.
pub(super) fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let current = std::thread::current();
        let thread = current.name().unwrap_or("unnamed");
        let backtrace = Some(Backtrace::capture()).filter(|trace| trace.status() == BacktraceStatus::Captured);
        tracing::error!(thread, backtrace = backtrace.map(|trace| trace.to_string()), "{panic}");
        if !REQUEST_THREADS.contains(&thread) {
            exit("the node is stopping because a task panicked: restart it, and report the log");
        }
    }));
}

/// Exits if the graceful shutdown after a failure hangs.
pub(super) fn exit_after_timeout() {
    let timer = std::thread::Builder::new().name("stop-timeout".to_owned()).spawn(|| {
        std::thread::sleep(STOP_TIMEOUT);
        exit("the failed node did not stop in time");
    });
    if timer.is_err() {
        exit("the failed node cannot start a thread for a graceful shutdown");
    }
}

fn exit(why: &str) -> ! {
    logging::print_error(why);
    crate::exit_node(false)
}
