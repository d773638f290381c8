//! Per-connection resource accounting.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::limits::Limits;
use crate::response_guard::ResponseGuard;

/// The resources that one connection currently uses.
pub(crate) struct Account {
    limits: Arc<Limits>,
    opened: Instant,
    /// Number of calls in flight.
    calls: AtomicUsize,
    /// When the last call ended, in milliseconds since the connection was opened; 0 if none has yet.
    rested_ms: AtomicU64,
    /// When bytes last arrived, in milliseconds since the connection was opened.
    last_read_ms: AtomicU64,
    /// Total size of the request messages of in-flight calls, in bytes.
    request_size: AtomicUsize,
    /// Response bytes that the remote end has not read.
    unread: AtomicUsize,
    /// Total response bytes that the remote end has read.
    taken: AtomicU64,
    /// Guards of responses that were written but may not have been flushed to the operating system.
    written: Mutex<Vec<ResponseGuard>>,
    /// How often they have been cleared.
    flushes: AtomicU64,
    /// Whether one of them was delayed, and has not been revalidated since.
    has_delayed: AtomicBool,
    close_requested: Notify,
}

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// It has had no call for too long.
    Idle,
    /// The remote end is not reading its pending responses.
    Unread,
}

/// The number of bytes that the remote end had read when it last made progress, and the time of that.
pub(crate) struct Progress {
    taken: u64,
    since: Instant,
}

impl Progress {
    pub(crate) fn begin() -> Self {
        Self { taken: 0, since: Instant::now() }
    }
}

impl Account {
    pub(crate) fn open(limits: Arc<Limits>) -> Arc<Self> {
        Arc::new(Self {
            limits,
            opened: Instant::now(),
            calls: AtomicUsize::new(0),
            rested_ms: AtomicU64::new(0),
            last_read_ms: AtomicU64::new(0),
            request_size: AtomicUsize::new(0),
            unread: AtomicUsize::new(0),
            taken: AtomicU64::new(0),
            written: Mutex::default(),
            flushes: AtomicU64::new(0),
            has_delayed: AtomicBool::new(false),
            close_requested: Notify::new(),
        })
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn opened(&self) -> Instant {
        self.opened
    }

    /// Registers a call, which ends when the returned value is dropped.
    pub(crate) fn begin_call(self: &Arc<Self>) -> InFlightCall {
        self.calls.fetch_add(1, Ordering::Relaxed);
        InFlightCall { account: Arc::clone(self), request_size: AtomicUsize::new(0) }
    }

    /// Returns whether the connection has ever had a call and how long it has been idle, or `None` while a call is in
    /// flight.
    pub(crate) fn rests(&self, now: Instant) -> Option<(bool, Duration)> {
        if self.calls.load(Ordering::Relaxed) > 0 {
            return None;
        }
        let rested = self.rested_ms.load(Ordering::Relaxed);
        let since = self.opened + Duration::from_millis(rested);
        Some((rested > 0, now.saturating_duration_since(since)))
    }

    /// Returns the reason to close the connection as an error, or else the time of the next check.
    pub(crate) fn check_timeouts(&self, now: Instant, progress: &mut Progress) -> Result<Instant, Overdue> {
        let taken = self.taken.load(Ordering::Relaxed);
        let patience = self.limits.unread_timeout;
        if self.unread.load(Ordering::Relaxed) == 0 || taken != progress.taken {
            *progress = Progress { taken, since: now };
        } else if now.saturating_duration_since(progress.since) >= patience {
            return Err(Overdue::Unread);
        }
        let Some((has_called, rested)) = self.rests(now) else { return Ok(now + patience) };
        let max = if has_called { self.limits.idle } else { self.limits.first_call_within };
        match max.checked_sub(rested).filter(|left| !left.is_zero()) {
            Some(left) => Ok(now + left.min(patience)),
            None => Err(Overdue::Idle),
        }
    }

    pub(crate) fn record_read(&self) {
        self.last_read_ms.store(self.open_for_ms(), Ordering::Relaxed);
    }

    pub(crate) fn last_read(&self) -> Instant {
        self.opened + Duration::from_millis(self.last_read_ms.load(Ordering::Relaxed))
    }

    fn open_for_ms(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Signals the connection to close, even with calls in flight.
    pub(crate) fn leave(&self) {
        self.close_requested.notify_one();
    }

    pub(crate) async fn close_requested(&self) {
        self.close_requested.notified().await;
    }

    /// Registers the guard of a response that is being written.
    pub(crate) fn write(&self, response_guard: &ResponseGuard) {
        self.written().push(response_guard.clone());
    }

    /// Requires a revalidation before the next write to the socket. One for each delayed response would take quadratic time, which
    /// would delay further responses.
    pub(crate) fn note_delay(&self) {
        self.has_delayed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_delayed(&self) -> bool {
        self.has_delayed.load(Ordering::Relaxed)
    }

    /// Revalidates the unflushed responses, and returns the first guard that fails.
    pub(crate) fn revalidate(&self) -> Option<ResponseGuard> {
        self.has_delayed.store(false, Ordering::Relaxed);
        self.written().iter().find(|guard| !guard.may_send()).cloned()
    }

    /// Clears the guards after a complete flush.
    pub(crate) fn wrote(&self) {
        self.written().clear();
        self.flushes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn flushes(&self) -> u64 {
        self.flushes.load(Ordering::Relaxed)
    }

    fn written(&self) -> MutexGuard<'_, Vec<ResponseGuard>> {
        self.written.lock().expect("INVARIANT: nothing panics while holding the guards")
    }

    pub(crate) fn exceeds_unread_limit(&self) -> bool {
        self.unread.load(Ordering::Relaxed) > self.limits.unread_bytes
    }

    /// Adds response bytes to the unread total.
    pub(crate) fn wait(&self, bytes: usize) {
        self.unread.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that response bytes were read.
    pub(crate) fn take(&self, bytes: usize) {
        self.unread.fetch_sub(bytes, Ordering::Relaxed);
        self.taken.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records that unread response bytes were discarded.
    pub(crate) fn forget(&self, bytes: usize) {
        self.unread.fetch_sub(bytes, Ordering::Relaxed);
    }
}

pub(crate) struct InFlightCall {
    pub(crate) account: Arc<Account>,
    /// Size of the request message in bytes; for a stream, of the latest message.
    request_size: AtomicUsize,
}

impl InFlightCall {
    /// Accounts for a new request message. Returns `false` if it exceeds the connection's limit.
    pub(crate) fn ask(&self, bytes: usize) -> bool {
        let before = self.request_size.swap(bytes, Ordering::Relaxed);
        let all = self.account.request_size.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.account.request_size.fetch_sub(before, Ordering::Relaxed);
        all - before <= self.account.limits.request_bytes
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        self.account.request_size.fetch_sub(self.request_size.load(Ordering::Relaxed), Ordering::Relaxed);
        self.account.rested_ms.store(self.account.open_for_ms().max(1), Ordering::Relaxed);
        self.account.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account() -> (Arc<Account>, Progress) {
        (Account::open(Arc::new(Limits::of_clients())), Progress::begin())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_calls_is_closed() {
        let (account, mut progress) = account();
        let first = account.limits.first_call_within;
        assert_eq!(account.check_timeouts(Instant::now(), &mut progress), Ok(account.opened + first));
        tokio::time::advance(first).await;
        assert_eq!(account.check_timeouts(Instant::now(), &mut progress), Err(Overdue::Idle), "no call was ever made");

        let call = account.begin_call();
        tokio::time::advance(account.limits.idle * 2).await;
        assert!(account.check_timeouts(Instant::now(), &mut progress).is_ok(), "a call is in flight");
        drop(call);
        tokio::time::advance(account.limits.idle / 2).await;
        assert!(account.check_timeouts(Instant::now(), &mut progress).is_ok());
        tokio::time::advance(account.limits.idle).await;
        assert_eq!(account.check_timeouts(Instant::now(), &mut progress), Err(Overdue::Idle));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_reads_nothing_is_closed() {
        let (account, mut progress) = account();
        let _call = account.begin_call();
        account.wait(10);
        assert!(account.check_timeouts(Instant::now(), &mut progress).is_ok());
        tokio::time::advance(account.limits.unread_timeout).await;
        account.take(1);
        assert!(account.check_timeouts(Instant::now(), &mut progress).is_ok(), "the client is reading");
        tokio::time::advance(account.limits.unread_timeout).await;
        assert_eq!(account.check_timeouts(Instant::now(), &mut progress), Err(Overdue::Unread));
        account.take(9);
        assert!(account.check_timeouts(Instant::now(), &mut progress).is_ok(), "nothing waits");
    }

    #[test]
    fn request_bytes_in_flight_are_limited() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let _within = runtime.enter();
        let (account, _) = account();
        let max = account.limits.request_bytes;
        let (one, other) = (account.begin_call(), account.begin_call());
        assert!(one.ask(max / 2) && other.ask(max / 2));
        assert!(one.ask(max / 2), "only a stream's latest message is included");
        assert!(!one.ask(max));
        drop(one);
        assert!(other.ask(max));
        drop(other);
        assert_eq!(account.request_size.load(Ordering::Relaxed), 0);
    }
}
