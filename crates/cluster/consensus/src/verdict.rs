//! Whether this leader is giving way. Only the watchdog writes this.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// How long a node that gave way lets others lead first.
const DEMOTED_FOR: Duration = Duration::from_mins(1);

/// The watchdog's verdict, which the rest of the group reads.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The term in which this node is a silent leader; 0 if it is not.
    pub(crate) silent_in: AtomicU64,
    gave_way: Mutex<Option<(Instant, Cause)>>,
}

/// Why a leader gives way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// No majority answers its Confirm rounds.
    Unconfirmed,
    /// A majority answers, but does not accept its entries.
    Stalled,
}

impl Verdict {
    /// Whether this node leads in `term` and must send nothing that supports that.
    pub(crate) fn is_silent(&self, term: u64) -> bool {
        term != 0 && self.silent_in.load(Ordering::Relaxed) == term
    }

    /// Whether this node is a silent leader.
    pub(crate) fn is_giving_way(&self) -> bool {
        self.silent_in.load(Ordering::Relaxed) != 0
    }

    /// Returns why this node gave way, if it recently did.
    pub(crate) fn demotion(&self) -> Option<Cause> {
        self.gave_way().filter(|(at, _)| at.elapsed() < DEMOTED_FOR).map(|(_, cause)| cause)
    }

    pub(crate) fn gave_way(&self) -> MutexGuard<'_, Option<(Instant, Cause)>> {
        self.gave_way.lock().expect("INVARIANT: nothing panics while holding the verdict")
    }
}
