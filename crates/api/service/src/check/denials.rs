//! The queue of denials between checks and the detection rules.
//!
//! A check never blocks on it. For each subject, only as many denials are queued as a rule can use, so a flood costs
//! a few hashes per denial and hides neither other subjects nor the subject's own denials on other objects.

use std::hash::{BuildHasher, Hash};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use foldhash::fast::RandomState;
use portcullis_model::{Object, Revision, Subject, TenantId};

/// Maximum number of denials queued between two scans. A tenant takes no more room than it leaves to the others.
const QUEUE_MAX: usize = 8_192;
/// Number of slots of each kind of counter (128 KiB). Keys may share a slot.
const SLOTS: usize = 16_384;

/// A denial: its tenant, revision, subject and resource.
pub type Denied = (TenantId, Revision, Subject, Object);

pub struct Denials {
    /// The most denials, or objects, of one subject that a rule can use.
    max: u64,
    hasher: RandomState,
    total_by_subject: Counters,
    objects_by_subject: Counters,
    total_by_pair: Counters,
    queued_by_tenant: Counters,
    queued: AtomicU64,
    dropped: AtomicU64,
    scan: AtomicU32,
    queue: SyncSender<Denied>,
    waiting: Mutex<Receiver<Denied>>,
}

/// Per slot: the scan after which it was last used, and its count since.
type Counters = Box<[AtomicU64]>;

impl Denials {
    /// Creates a queue that holds each subject's first `max` denials, and the first denial on each of its first `max` objects.
    pub fn new(max: u64) -> Self {
        let (queue, waiting) = sync_channel(QUEUE_MAX);
        let counters = || (0..SLOTS).map(|_| AtomicU64::new(0)).collect();
        Self {
            max,
            hasher: RandomState::default(),
            total_by_subject: counters(),
            objects_by_subject: counters(),
            total_by_pair: counters(),
            queued_by_tenant: counters(),
            queued: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            scan: AtomicU32::new(0),
            queue,
            waiting: Mutex::new(waiting),
        }
    }

    pub(super) fn note(&self, tenant: &TenantId, revision: Revision, subject: &Subject, resource: &Object) {
        let share = self.slot(&self.queued_by_tenant, tenant);
        // This comes first, so that one tenant cannot fill the slots of all subjects.
        if self.count(share) + self.count(&self.queued) >= QUEUE_MAX as u64 {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let who = self.hasher.hash_one((tenant, subject));
        let objects = self.slot(&self.objects_by_subject, who);
        // The limit comes first, so that one subject cannot fill the slots of all pairs.
        let is_new_object = self.count(objects) < self.max
            && self.increment(self.slot(&self.total_by_pair, (who, resource)), 1)
            && self.increment(objects, self.max);
        if self.increment(self.slot(&self.total_by_subject, who), self.max) || is_new_object {
            self.increment(share, u64::MAX);
            self.increment(&self.queued, u64::MAX);
            if self.queue.try_send((tenant.clone(), revision, subject.clone(), resource.clone())).is_err() {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn slot<'a>(&self, counters: &'a [AtomicU64], key: impl Hash) -> &'a AtomicU64 {
        let index = self.hasher.hash_one(key) % SLOTS as u64;
        &counters[usize::try_from(index).expect("INVARIANT: the index is less than the number of slots")]
    }

    /// Adds one to a count, unless it has reached `max`. A race may lose an increment, which is harmless.
    fn increment(&self, slot: &AtomicU64, max: u64) -> bool {
        let count = self.count(slot);
        if count < max {
            slot.store(self.zero() + count + 1, Ordering::Relaxed);
        }
        count < max
    }

    fn count(&self, slot: &AtomicU64) -> u64 {
        slot.load(Ordering::Relaxed).saturating_sub(self.zero())
    }

    fn zero(&self) -> u64 {
        u64::from(self.scan.load(Ordering::Relaxed)) << 32
    }

    /// Returns how many denials have found no room since the last call.
    pub fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }

    pub fn take(&self) -> Vec<Denied> {
        self.scan.fetch_add(1, Ordering::Relaxed);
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
    fn a_flood_is_counted_and_leaves_room_for_other_tenants() {
        let denials = Denials::new(u64::MAX);
        let (tenant, subject) = (TenantId::default_tenant(), "user:eve".parse().unwrap());
        for _ in 0..QUEUE_MAX {
            denials.note(&tenant, Revision(1), &subject, &"document:plan".parse().unwrap());
        }
        let slot = |tenant: &TenantId| std::ptr::from_ref(denials.slot(&denials.queued_by_tenant, tenant));
        let mut others = (0..9).map(|nth| format!("quiet{nth}").parse::<TenantId>().unwrap());
        let quiet = others.find(|other| slot(other) != slot(&tenant)).unwrap();
        denials.note(&quiet, Revision(1), &subject, &"document:plan".parse().unwrap());
        assert_eq!(denials.take_dropped(), QUEUE_MAX as u64 / 2);
        assert_eq!((denials.take().len(), denials.take().len()), (QUEUE_MAX / 2 + 1, 0));
    }
}
