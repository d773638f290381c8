//! Detects that this node is cut off from the majority, so that reads fail at once and callers try another node.
//!
//! A node is in contact while it receives leases or read indexes, since both prove a leader with a majority. Without
//! contact, reads wait for one lease length, and for at least as long as an election may take. This only decides when a
//! read gives up. It never lets one be served.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::ReadError;
use crate::timing::Timing;

/// This node's latest contact with a leader.
pub(crate) struct Contact(Mutex<Latest>);

struct Latest {
    at: Instant,
    /// When the first read since then began to wait.
    waiting_since: Option<Instant>,
}

impl Contact {
    /// Starting counts as contact, so that the first reads wait for the node to find its leader.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Latest { at: Instant::now(), waiting_since: None }))
    }

    /// Records a lease, a read index or a new leader.
    pub(crate) fn record(&self) {
        *self.latest() = Latest { at: Instant::now(), waiting_since: None };
    }

    pub(crate) async fn until_lost(&self, lease: Duration, timing: Timing) -> ReadError {
        loop {
            let (at, waiting_since) = {
                let mut latest = self.latest();
                (latest.at, *latest.waiting_since.get_or_insert_with(Instant::now))
            };
            // A node that was paused has not tried to reach the leader yet, so it gets the two round trips that this takes.
            let tried = waiting_since + timing.round_trip_max() * 2;
            let lost = tried.max(at + lease.max(timing.election()));
            if Instant::now() >= lost {
                return ReadError::CutOff { silent_ms: at.elapsed().as_millis() };
            }
            tokio::time::sleep_until(lost).await;
        }
    }

    fn latest(&self) -> MutexGuard<'_, Latest> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the contact")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(2);

    /// Returns how long a read waits, in simulated time.
    async fn waited(contact: &Contact, lease: Duration) -> Duration {
        let began = Instant::now();
        contact.until_lost(lease, Timing::LAN).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_wait_for_a_lease_after_the_last_contact_and_then_not_at_all() {
        let contact = Contact::new();
        assert_eq!(waited(&contact, LEASE).await, LEASE);
        assert_eq!(waited(&contact, LEASE).await, Duration::ZERO);
        contact.record();
        assert_eq!(waited(&contact, LEASE).await, LEASE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_lease_does_not_shorten_the_wait_for_an_election() {
        assert_eq!(waited(&Contact::new(), Duration::from_millis(200)).await, Duration::from_millis(1_800));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_paused_tries_before_it_gives_up() {
        let contact = Contact::new();
        tokio::time::advance(10 * LEASE).await;
        assert_eq!(waited(&contact, LEASE).await, Duration::from_millis(300));
    }
}
