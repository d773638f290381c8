//! Sends snapshots to nodes that lag too far, and receives them.
//!
//! The leader asks for the receiver's progress and sends chunks from there. After any interruption, it asks again and resumes.
//! The receiver installs the snapshot once it has verified all of it. Meanwhile the leader [keeps the log](crate::retention).

mod receive;
mod send;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

pub(crate) use receive::Receiver;
pub(crate) use send::send;

/// How chunks travel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Uncompressed, as the previous release sends them if its first compressed request fails.
    Plain,
    /// Compressed, and as many at a time as fill the link.
    Compressed,
}

/// Runs blocking disk work without delaying heartbeats. A single-threaded runtime runs it inline, because a simulation
/// is deterministic only if no other thread is involved.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if let RuntimeFlavor::CurrentThread = Handle::current().runtime_flavor() {
        Ok(work())
    } else {
        tokio::task::spawn_blocking(work).await
    }
}

/// Like [`run_blocking`], for work that borrows.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread) {
        work()
    } else {
        tokio::task::block_in_place(work)
    }
}

/// Runs blocking work on another thread, so that the calling task can wait for something else too. The simulation has only one
/// thread. Returns `None` if the runtime is stopping.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Some(work());
    }
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(done) => Some(done),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => None,
    }
}
