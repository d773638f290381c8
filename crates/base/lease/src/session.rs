//! The leader's state for each holder that it has granted a lease.

use portcullis_fault::{Fault, Faults};

use crate::clock::{Reading, Wait};
use crate::log::{Epoch, Position};

/// A holder that may be serving reads, as far as the leader knows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Session {
    /// The holder's leases may be in use until this wait is over.
    pub(crate) expires: Wait,
    /// The number of the last request that was granted.
    pub(crate) granted: u64,
    /// The last entry that the holder has reported as registered.
    pub(crate) registered: Position,
    /// The index of an entry that this holder is blocking, and since when.
    pub(crate) blocking: Option<(u64, Reading)>,
}

impl Session {
    /// Records a registration. Registrations may arrive in any order.
    pub(crate) fn registers(&mut self, entry: Position, faults: Faults) {
        if faults.has(Fault::RegisteredByIndex) && entry.index < self.registered.index {
            return;
        }
        // Positions compare by epoch first, so an entry that replaced a truncated suffix wins even at a lower index.
        self.registered = self.registered.max(entry);
    }

    /// Returns whether this holder has yet to register the entry at `index` in `epoch`.
    pub(crate) fn lacks(&self, epoch: Epoch, index: u64, faults: Faults) -> bool {
        self.allows(epoch, faults).is_none_or(|allowed| allowed < index)
    }

    /// If the holder has now registered the entry that it was blocking, returns when that wait began.
    pub(crate) fn caught_up(&mut self, epoch: Epoch, faults: Faults) -> Option<Reading> {
        let (index, since) = self.blocking?;
        if self.lacks(epoch, index, faults) {
            return None;
        }
        self.blocking = None;
        Some(since)
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub(crate) fn aged(&mut self, by: &Reading) {
        self.expires = self.expires.aged(by);
        self.blocking = self.blocking.map(|(index, since)| (index, since.aged(by)));
    }

    /// Returns the highest index that this holder's registration lets the leader of `epoch` declare visible; `None` if
    /// it allows none.
    pub(crate) fn allows(&self, epoch: Epoch, faults: Faults) -> Option<u64> {
        if faults.has(Fault::RegisteredByIndex) {
            return Some(self.registered.index);
        }
        match self.registered.epoch.cmp(&epoch) {
            // An entry of an older epoch proves nothing about this leader's entries, whatever its index.
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => Some(self.registered.index),
            // Entries committed in an older epoch precede all entries of a newer one.
            std::cmp::Ordering::Greater => Some(u64::MAX),
        }
    }
}
