//! Threads that leave the CPU to checks.

use tokio::sync::oneshot;

use crate::Error;

/// Runs blocking work on a thread of its own with a lower priority, which cannot be raised again for a pool's thread.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    niceness: i32,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<oneshot::Receiver<T>, Error> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // On Linux, priority is per thread. If it cannot be set, the work takes more CPU time from checks.
        let niceness = rustix::process::getpriority_process(None).unwrap_or_default() + niceness;
        let _ = rustix::process::setpriority_process(None, niceness);
        let _ = done.send(work());
    });
    thread
        .map(|_| result)
        .map_err(|problem| Error::internal(format!("cannot start a thread for the {name}: {problem}")))
}
