//! The queue of denials between checks and the detection rules.
//!
//! A check never blocks on it. For each subject, only as many denials are queued as a rule can use, so a flood costs
//! one hash and two memory reads per denial and does not hide other subjects.

use std::hash::BuildHasher;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use foldhash::fast::RandomState;
use portcullis_model::{Object, Revision, Subject, TenantId};

/// Maximum number of denials queued between two scans.
const QUEUE_MAX: usize = 4_096;
/// Number of counter slots (128 KiB in total). Subjects may share a slot.
const PLACES: usize = 16_384;

/// A denial: its tenant, revision, subject and resource.
pub type Denied = (TenantId, Revision, Subject, Object);

/// The denials queued since the last scan.
pub struct Denials {
    /// Maximum number of denials queued per subject between two scans.
    max: u64,
    hasher: RandomState,
    /// Per slot: the scan after which it was last used, and the number of denials queued since.
    places: Box<[AtomicU64]>,
    look: AtomicU32,
    queue: SyncSender<Denied>,
    waiting: Mutex<Receiver<Denied>>,
}

impl Denials {
    /// Creates a queue that holds at most `max` denials per subject.
    pub fn new(max: u64) -> Self {
        let (queue, waiting) = sync_channel(QUEUE_MAX);
        let places = (0..PLACES).map(|_| AtomicU64::new(0)).collect();
        let (hasher, look) = (RandomState::default(), AtomicU32::new(0));
        Self { max, hasher, places, look, queue, waiting: Mutex::new(waiting) }
    }

    pub(super) fn note(&self, tenant: &TenantId, revision: Revision, subject: &Subject, resource: &Object) {
        if self.is_wanted(tenant, subject) {
            // A full queue means a flood, so dropping one denial is acceptable.
            let _ = self.queue.try_send((tenant.clone(), revision, subject.clone(), resource.clone()));
        }
    }

    /// Returns whether the subject is still below its limit. A race may lose an increment, which is harmless.
    fn is_wanted(&self, tenant: &TenantId, subject: &Subject) -> bool {
        let places = self.places.len() as u64;
        let place = self.hasher.hash_one((tenant, subject)) % places;
        let place =
            &self.places[usize::try_from(place).expect("INVARIANT: the index is less than the number of slots")];
        let (now, before) = (u64::from(self.look.load(Ordering::Relaxed)) << 32, place.load(Ordering::Relaxed));
        let count = before.saturating_sub(now);
        if count >= self.max {
            return false;
        }
        place.store(now + count + 1, Ordering::Relaxed);
        true
    }

    /// Takes the denials queued since the last scan.
    pub fn take(&self) -> Vec<Denied> {
        self.look.fetch_add(1, Ordering::Relaxed);
        let waiting = self.waiting.lock().expect("INVARIANT: nothing panics while holding the denials");
        waiting.try_iter().take(QUEUE_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_per_subject_are_capped_between_scans() {
        let denials = Denials::new(3);
        let (tenant, plan) = (TenantId::default_tenant(), "document:plan".parse().unwrap());
        let deny = |subject: &str, times| {
            (0..times).for_each(|_| denials.note(&tenant, Revision(1), &subject.parse().unwrap(), &plan));
        };
        let taken = |subject: &str| {
            let subject: Subject = subject.parse().unwrap();
            denials.take().iter().filter(|(_, _, who, _)| *who == subject).count()
        };
        deny("user:eve", 10_000);
        assert_eq!(taken("user:eve"), 3);
        // The count resets after each scan, even for a subject that skipped a scan.
        deny("user:eve", 2);
        assert_eq!(taken("user:eve"), 2);
        assert_eq!(taken("user:eve"), 0);
        deny("user:eve", 9);
        assert_eq!(taken("user:eve"), 3);
    }

    #[test]
    fn denials_are_dropped_when_the_queue_is_full() {
        let denials = Denials::new(u64::MAX);
        let (tenant, subject) = (TenantId::default_tenant(), "user:eve".parse().unwrap());
        for _ in 0..2 * QUEUE_MAX {
            denials.note(&tenant, Revision(1), &subject, &"document:plan".parse().unwrap());
        }
        assert_eq!((denials.take().len(), denials.take().len()), (QUEUE_MAX, 0));
    }
}
