//! Limits the rate at which a machine sends to each other machine. All connections to one machine share the limit.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// The most that one write sends over a limited link, so that connections take turns as packets would.
const SEGMENT_BYTES: usize = 4 * 1_024;
/// How far a connection may run ahead of the link: more than a step of the simulation.
const BURST: Duration = Duration::from_millis(2);

/// The outgoing links of a machine.
#[derive(Default)]
pub struct Bandwidth {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    mbit: Option<u32>,
    busy_until: BTreeMap<IpAddr, Instant>,
}

impl Bandwidth {
    /// Sets the rate of each link in Mbit/s; `None` removes the limit.
    pub fn limit(&self, mbit: Option<u32>) {
        *self.state() = State { mbit, busy_until: BTreeMap::new() };
    }

    /// Returns how many of `bytes` one write may send.
    pub(crate) fn segment(&self, bytes: usize) -> usize {
        if self.state().mbit.is_some() { bytes.min(SEGMENT_BYTES) } else { bytes }
    }

    /// Occupies the link with a segment. Returns how long its connection must wait before the next one, if at all.
    pub(crate) fn sent(&self, to: IpAddr, bytes: usize) -> Option<Duration> {
        let (mut state, now) = (self.state(), Instant::now());
        let transmission = transmission(bytes, state.mbit?);
        let busy_until = state.busy_until.entry(to).or_insert(now);
        *busy_until = now.max(*busy_until) + transmission;
        (*busy_until - now).checked_sub(BURST)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the links")
    }
}

/// Returns the time to transmit `bytes` over a link.
pub fn transmission(bytes: usize, mbit: u32) -> Duration {
    Duration::from_nanos(bytes as u64 * 8_000 / u64::from(mbit))
}
