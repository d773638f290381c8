//! Bounds the bytes of writes that are proposed and not yet visible.
//!
//! The log is ordered, so a revocation becomes visible only after everything proposed before it. Writes that add therefore wait
//! here, outside the log, until the links have room for them. Revocations are counted but never wait.
//!
//! Waiting writes are served by start-time fair queueing. Each tenant has one flow for small writes and one for large ones, so an
//! import delays neither other tenants nor its own tenant's grants by more than one of its batches.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_consensus::{InFlight, TargetDelay, Window};
use portcullis_model::TenantId;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Writes above this size are bulk data.
pub(crate) const SMALL_WRITE_BYTES_MAX: usize = 4 * 1_024;

/// The leader's budget.
pub(crate) struct WriteBudget {
    state: Mutex<State>,
}

struct State {
    window: Window,
    /// By virtual start time, then by arrival.
    waiting: BTreeMap<(u64, u64), (usize, oneshot::Sender<Permit>)>,
    /// The virtual time at which each flow's last waiting write ends. Virtual time is counted in bytes.
    /// Emptied whenever no write waits.
    flows: HashMap<(TenantId, bool), u64>,
    virtual_now: u64,
    arrivals: u64,
}

/// A write's share of the budget, returned when it is dropped.
pub(crate) struct Permit {
    budget: Arc<WriteBudget>,
    in_flight: Option<InFlight>,
    is_visible: bool,
}

impl WriteBudget {
    pub(crate) fn new() -> Arc<Self> {
        let window = Window::new(TargetDelay::HalfRoundTrip);
        let state = State { window, waiting: BTreeMap::new(), flows: HashMap::new(), virtual_now: 0, arrivals: 0 };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Takes a permit at once, even beyond the budget.
    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> Permit {
        self.permit(&mut self.state(), bytes)
    }

    /// Waits for a permit. Returns `None` if the deadline comes first.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        tenant: &TenantId,
        bytes: usize,
        deadline: Instant,
    ) -> Option<Permit> {
        let granted = {
            let mut state = self.state();
            if state.waiting.is_empty() && state.window.has_room(Instant::now()) {
                return Some(self.permit(&mut state, bytes));
            }
            let State { waiting, flows, virtual_now, arrivals, .. } = &mut *state;
            let end = flows.entry((tenant.clone(), bytes > SMALL_WRITE_BYTES_MAX)).or_default();
            let start = (*end).max(*virtual_now);
            *end = start + bytes as u64;
            *arrivals += 1;
            let (grant, granted) = oneshot::channel();
            waiting.insert((start, *arrivals), (bytes, grant));
            granted
        };
        tokio::time::timeout_at(deadline, granted).await.ok()?.ok()
    }

    fn release(self: &Arc<Self>, in_flight: InFlight, is_visible: bool) {
        let mut state = self.state();
        let now = Instant::now();
        let mut granted = Vec::new();
        if is_visible {
            state.window.delivered(now, in_flight);
        } else {
            state.window.abandoned(in_flight);
        }
        while state.window.has_room(now)
            && let Some(((start, _), (bytes, grant))) = state.waiting.pop_first()
        {
            state.virtual_now = start;
            if !grant.is_closed() {
                granted.push((grant, self.permit(&mut state, bytes)));
            }
        }
        if state.waiting.is_empty() {
            state.flows.clear();
        }
        // Unlock first: an undelivered permit is dropped, which takes the lock.
        drop(state);
        for (grant, permit) in granted {
            drop(grant.send(permit));
        }
    }

    fn permit(self: &Arc<Self>, state: &mut State, bytes: usize) -> Permit {
        Permit {
            budget: Arc::clone(self),
            in_flight: Some(state.window.send(Instant::now(), bytes)),
            is_visible: false,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the budget")
    }
}

impl Permit {
    /// Returns the permit of a write that has just become visible. Its latency adjusts the budget.
    pub(crate) fn visible(mut self) {
        self.is_visible = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(in_flight) = self.in_flight.take() {
            self.budget.release(in_flight, self.is_visible);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    /// More than the first budget, so that one write fills it.
    const LARGE: usize = 1_024 * 1_024;

    #[tokio::test(start_paused = true)]
    async fn small_writes_and_other_tenants_pass_a_waiting_import() {
        let (budget, deadline) = (WriteBudget::new(), Instant::now() + Duration::from_secs(1));
        let (bulk, other): (TenantId, TenantId) = ("bulk".parse().unwrap(), "other".parse().unwrap());
        let first = budget.acquire(&bulk, LARGE, deadline).await.unwrap();
        let writes = [(&bulk, LARGE), (&bulk, LARGE), (&bulk, LARGE), (&bulk, 100), (&other, LARGE)];
        let mut waiting: BTreeMap<_, _> =
            writes.iter().map(|(tenant, bytes)| budget.acquire(tenant, *bytes, deadline).boxed()).enumerate().collect();
        assert!(waiting.values_mut().all(|write| write.now_or_never().is_none()));
        drop(budget.take(100));

        let (mut order, mut held) = (Vec::new(), vec![first]);
        while !waiting.is_empty() {
            held.clear();
            waiting.retain(|nth, write| {
                let Some(permit) = write.now_or_never() else { return true };
                order.push(*nth);
                held.push(permit.unwrap());
                false
            });
        }
        assert_eq!(order, [0, 3, 4, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_stops_waiting_holds_nothing() {
        let (budget, tenant) = (WriteBudget::new(), TenantId::system());
        let soon = || Instant::now() + Duration::from_secs(1);
        let first = budget.take(LARGE);
        assert!(budget.acquire(&tenant, LARGE, soon()).await.is_none());
        let mut never_polled_again = budget.acquire(&tenant, LARGE, soon()).boxed();
        assert!((&mut never_polled_again).now_or_never().is_none());
        drop(first);
        drop(never_polled_again);
        assert!(budget.acquire(&tenant, LARGE, soon()).now_or_never().flatten().is_some());
    }
}
