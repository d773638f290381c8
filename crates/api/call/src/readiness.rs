//! When a node that cannot answer lets its clients go.
//!
//! A load balancer sends new connections only to ready nodes, but leaves open ones alone. A client of a node that is cut off would
//! stay there and fail every check. So an unready node drains each connection after a while, and the client reconnects.
//!
//! The client may come straight back, because its balancer is slow, it has none, or no node is ready. A node cannot tell these cases
//! apart. It keeps a connection the longer, the longer it had been unready when that was opened, which makes handshakes rare.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// How long a node may be unready before it drains anything. That outlasts most elections.
const DRAIN_AFTER_MIN: Duration = Duration::from_secs(2);
const DRAIN_AFTER_MAX: Duration = Duration::from_secs(30);
/// The connections are divided into this many groups, which are drained one after the other.
const GROUPS: u32 = 64;

/// The time since which the node has been unready, if it is. The default is always ready.
#[derive(Clone, Debug)]
pub struct Readiness(watch::Receiver<Option<Instant>>);

impl Readiness {
    /// Returns the readiness of a node that is not ready yet, and the function that reports each later check.
    pub fn unready() -> (Self, impl Fn(bool) + Send + Sync + 'static) {
        let (sender, receiver) = watch::channel(Some(Instant::now()));
        let report = move |is_ready: bool| {
            sender.send_if_modified(|since| {
                let now = if is_ready { None } else { Some(since.unwrap_or_else(Instant::now)) };
                std::mem::replace(since, now) != now
            });
        };
        (Self(receiver), report)
    }

    pub fn is_ready(&self) -> bool {
        self.0.borrow().is_none()
    }

    /// Waits for a change. Fails once nothing reports any more.
    pub async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.0.changed().await
    }

    /// Returns whether the node has been unready for so long that its clients should go elsewhere.
    pub fn is_draining(&self) -> bool {
        self.0.borrow().is_some_and(|since| since.elapsed() >= DRAIN_AFTER_MIN)
    }

    /// Returns when to drain a connection, if the node stays unready. `number` spreads the connections over time.
    pub fn drain_time(&self, opened: Instant, number: u64) -> Option<Instant> {
        let since = (*self.0.borrow())?;
        let kept = (opened.saturating_duration_since(since) / 2).clamp(DRAIN_AFTER_MIN, DRAIN_AFTER_MAX);
        let group = u32::try_from(number % u64::from(GROUPS)).unwrap_or_default();
        Some(opened.max(since) + kept + kept / 2 * group / GROUPS)
    }

    /// Waits until the [`Self::drain_time`] of a connection has come.
    pub async fn until_drained(mut self, opened: Instant, number: u64) {
        loop {
            let time = self.drain_time(opened, number);
            let due = async {
                match time {
                    Some(time) => tokio::time::sleep_until(time).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Ok(()) = self.changed() => {}
                () = due => return,
            }
        }
    }
}

impl Default for Readiness {
    fn default() -> Self {
        Self(watch::channel(None).1)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_short_outage_drains_nothing() {
        let (readiness, report) = Readiness::unready();
        let mut drained = Box::pin(readiness.clone().until_drained(Instant::now(), 0));
        for is_ready in [false, true, false, true, true, true] {
            report(is_ready);
            assert!(timeout(DRAIN_AFTER_MIN * 3 / 4, &mut drained).await.is_err());
            assert!(!readiness.is_draining());
        }
        report(false);
        assert!(timeout(DRAIN_AFTER_MIN * 2, drained).await.is_ok() && readiness.is_draining());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_keeps_coming_back_is_drained_ever_more_rarely() {
        let ((readiness, _report), began) = (Readiness::unready(), Instant::now());
        let mut seconds = Vec::new();
        while began.elapsed() < Duration::from_mins(2) {
            readiness.clone().until_drained(Instant::now(), 0).await;
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [2, 4, 6, 9, 13, 20, 30, 45, 68, 98, 128]);
    }
}
