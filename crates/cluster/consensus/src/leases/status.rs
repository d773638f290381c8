//! A node's lease status, for monitoring and administration.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use portcullis_lease::{Epoch, Refusal};

use super::{Core, Leases};

/// The status of a node's own lease and, on the leader, of the leases that it grants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The epoch of the lease, if one is currently usable.
    pub epoch: Option<u64>,
    /// The lease's remaining time.
    pub left: Duration,
    /// Why the last request was refused, if no lease was granted since.
    pub refusal: Option<String>,
    /// The highest index known to be visible.
    pub visible: u64,
    /// The last log entry, which reads take into account.
    pub registered: u64,
    /// On the leader: the remaining fence time, during which nothing is declared visible because leases of older epochs
    /// may remain.
    pub fenced_for: Duration,
    /// On the leader: the nodes that may hold a lease, each with its maximum remaining time.
    pub sessions: Vec<(u64, Duration)>,
    /// On the leader: the nodes that are refused leases because they blocked writes, each with the time for which it must be healthy.
    pub quarantined: Vec<(u64, Duration)>,
    /// Counters since the process started.
    pub counts: LeaseCounts,
}

/// The wait after which a leader may report that no lease granted under an earlier configuration remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsettled {
    /// The leader's epoch. A new leader restarts the wait.
    pub epoch: Epoch,
    /// The index of the entry that changed the configuration.
    pub changed_at: u64,
    /// The length of the wait, measured from when this node both leads and grants under that configuration.
    pub after: Duration,
}

/// Lease counters since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseCounts {
    /// Leases that this node granted.
    pub granted: u64,
    /// Requests refused because this node could not confirm its leadership.
    pub refused_unconfirmed: u64,
    /// Requests refused because the requester was not on the roster.
    pub refused_roster: u64,
    /// Requests refused because the requester lagged too far or was not acknowledging entries.
    pub refused_lag: u64,
    /// Requests refused because the requester had recently blocked writes.
    pub refused_quarantine: u64,
    /// Requests refused because they had already been answered.
    pub refused_stale: u64,
    /// For each holder, how often it was logged as blocking writes.
    pub stalls: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    granted: AtomicU64,
    unconfirmed: AtomicU64,
    roster: AtomicU64,
    lag: AtomicU64,
    quarantine: AtomicU64,
    stale: AtomicU64,
    stalls: Mutex<BTreeMap<u64, u64>>,
}

impl Counters {
    pub(super) fn granted(&self) {
        self.granted.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn stalled_by(&self, node: u64) {
        *self.stalls().entry(node).or_default() += 1;
    }

    fn stalls(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.stalls.lock().expect("INVARIANT: nothing panics while holding the counts")
    }

    pub(super) fn refused(&self, refusal: &Refusal) {
        let counter = match refusal {
            Refusal::Unconfirmed => &self.unconfirmed,
            Refusal::NotRostered { .. } => &self.roster,
            Refusal::BaseBehind { .. } | Refusal::NoProgress { .. } => &self.lag,
            Refusal::Quarantined { .. } => &self.quarantine,
            Refusal::Stale { .. } => &self.stale,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn read(&self) -> LeaseCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LeaseCounts {
            granted: read(&self.granted),
            refused_unconfirmed: read(&self.unconfirmed),
            refused_roster: read(&self.roster),
            refused_lag: read(&self.lag),
            refused_quarantine: read(&self.quarantine),
            refused_stale: read(&self.stale),
            stalls: self.stalls().clone(),
        }
    }
}

/// Returns why this node has no lease, if known.
fn refusal(core: &Core) -> Option<String> {
    let disagreement = core.disagreement.map(|disagreement| disagreement.to_string());
    let catching_up = || core.catching_up.map(|_| "the node is catching up".to_owned());
    disagreement.or_else(catching_up).or_else(|| core.refusal.map(|refusal| refusal.to_string()))
}

impl Leases {
    pub(crate) fn status(&self) -> LeaseStatus {
        let core = self.core();
        let now = self.clock.read();
        let expiry = core.holder.expiry().filter(|_| core.catching_up.is_none());
        let left = expiry.map_or(Duration::ZERO, |expiry| expiry.left(&now));
        let leader = core.leader.as_ref();
        LeaseStatus {
            epoch: if left.is_zero() { None } else { core.holder.epoch().map(|epoch| epoch.0) },
            left,
            refusal: refusal(&core),
            visible: core.holder.visible(),
            registered: core.holder.registration().entry.index,
            fenced_for: leader.map_or(Duration::ZERO, |leader| leader.fence_left(&now)),
            sessions: leader.map_or_else(Vec::new, |leader| leader.sessions(&now).collect()),
            quarantined: leader.map_or_else(Vec::new, |leader| leader.quarantined(&now).collect()),
            counts: self.counts.read(),
        }
    }

    /// Returns how long a lease from any applied configuration may last, by this node's clock.
    pub(crate) fn length_max(&self) -> Duration {
        self.core().configuration.terms().fence()
    }

    /// Returns how long the last sync of the log took, or the current one has taken if that is longer.
    pub(crate) fn sync_time(&self) -> Duration {
        let core = self.core();
        let (since, last) = core.syncs;
        since.map_or(last, |since| last.max(self.clock.read().lazy_since(&since)))
    }

    pub(crate) fn length(&self) -> Duration {
        self.core().configuration.parameters().length()
    }

    /// On the leader, returns the wait until all leases granted under an earlier configuration have expired (R8).
    pub(crate) fn unsettled(&self) -> Option<Unsettled> {
        let core = self.core();
        let epoch = core.leader.as_ref()?.epoch();
        let configuration = &core.configuration;
        Some(Unsettled { epoch, changed_at: configuration.changed_at(), after: configuration.settles_after()? })
    }

    /// Whether a node may still hold a lease from this leader or an earlier one. Always true if this node is not the
    /// leader.
    pub(crate) fn may_hold(&self, node: u64) -> bool {
        let core = self.core();
        let now = self.clock.read();
        core.leader.as_ref().is_none_or(|leader| {
            leader.is_fenced(&now) || leader.sessions(&now).any(|(holder, left)| holder == node && !left.is_zero())
        })
    }
}
