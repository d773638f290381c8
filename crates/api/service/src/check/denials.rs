//! The queue of denials between checks and the detection rules.
//!
//! A check never blocks on it. For each subject, only as many denials are queued as a rule can use, so a flood costs
//! a few hashes per denial and hides neither other subjects nor the subject's own denials on other objects.

use std::hash::{BuildHasher, Hash};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use foldhash::fast::RandomState;
use portcullis_model::{Object, Revision, Subject, TenantId};

/// Maximum number of denials queued between two scans. A tenant takes no more room than it leaves to the others.
const QUEUE_MAX: usize = 8_192;
/// Number of slots of each kind of counter (128 KiB). At most half of them are in use.
const SLOTS: usize = 16_384;
/// Number of neighbouring slots in which a key may find room.
const PROBES: usize = 8;
/// A slot holds the number of its scan, 32 bits of its key's hash, and a count, which never exceeds [`QUEUE_MAX`].
const SCAN_SHIFT: u32 = 48;
const COUNT_MASK: u64 = 0xffff;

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
    scan: AtomicU16,
    queue: SyncSender<Denied>,
    waiting: Mutex<Receiver<Denied>>,
}

/// A hash table of counts. The slots of earlier scans are free.
type Counters = Box<[AtomicU64]>;

/// The count of one key since the last scan. A race may lose an increment, which is harmless.
struct Count<'a> {
    /// `None` if the key found no room. Its count then stays 0, so that it queues too much instead of too little.
    slot: Option<&'a AtomicU64>,
    owner: u64,
    value: u64,
}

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
            scan: AtomicU16::new(0),
            queue,
            waiting: Mutex::new(waiting),
        }
    }

    pub(super) fn note(&self, tenant: &TenantId, revision: Revision, subject: &Subject, resource: &Object) {
        let share = self.count(&self.queued_by_tenant, tenant);
        // This comes first, so that one tenant cannot fill the slots of all subjects.
        if share.value + self.queued.load(Ordering::Relaxed) >= QUEUE_MAX as u64 {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let who = self.hasher.hash_one((tenant, subject));
        let objects = self.count(&self.objects_by_subject, who);
        // The limit comes first, so that one subject cannot fill the slots of all pairs.
        let is_new_object = objects.value < self.max
            && self.count(&self.total_by_pair, (who, resource)).increment(1)
            && objects.increment(self.max);
        if self.count(&self.total_by_subject, who).increment(self.max) || is_new_object {
            share.increment(u64::MAX);
            self.queued.fetch_add(1, Ordering::Relaxed);
            if self.queue.try_send((tenant.clone(), revision, subject.clone(), resource.clone())).is_err() {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn count<'a>(&self, counters: &'a [AtomicU64], key: impl Hash) -> Count<'a> {
        let scan = self.scan.load(Ordering::Relaxed);
        let hash = self.hasher.hash_one((scan, key));
        let owner = u64::from(scan) << SCAN_SHIFT | hash >> 32 << COUNT_MASK.count_ones();
        let first =
            usize::try_from(hash % SLOTS as u64).expect("INVARIANT: the index is less than the number of slots");
        for slot in (first..first + PROBES).map(|index| &counters[index % SLOTS]) {
            let held = slot.load(Ordering::Relaxed);
            if held & !COUNT_MASK == owner {
                return Count { slot: Some(slot), owner, value: held & COUNT_MASK };
            }
            if held == 0 || held >> SCAN_SHIFT != u64::from(scan) {
                return Count { slot: Some(slot), owner, value: 0 };
            }
        }
        Count { slot: None, owner, value: 0 }
    }

    /// Returns how many denials have found no room since the last call.
    pub fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }

    pub fn take(&self) -> Vec<Denied> {
        self.scan.fetch_add(1, Ordering::Relaxed);
        self.queued.store(0, Ordering::Relaxed);
        let waiting = self.waiting.lock().expect("INVARIANT: nothing panics while holding the denials");
        waiting.try_iter().take(QUEUE_MAX).collect()
    }
}

impl Count<'_> {
    /// Adds one, unless the count has reached `max`.
    fn increment(&self, max: u64) -> bool {
        if let Some(slot) = self.slot.filter(|_| self.value < max) {
            slot.store(self.owner | (self.value + 1).min(COUNT_MASK), Ordering::Relaxed);
        }
        self.value < max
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
    fn a_subject_shares_its_limit_with_no_other() {
        let denials = Denials::new(50);
        let [other, tenant] = ["other", "tenant"].map(|name| name.parse::<TenantId>().unwrap());
        let (eve, plan) = ("user:eve".parse().unwrap(), "document:plan".parse().unwrap());
        for _ in 0..20 {
            (0..QUEUE_MAX)
                .for_each(|nth| denials.note(&other, Revision(1), &format!("user:u{nth}").parse().unwrap(), &plan));
            (0..50).for_each(|_| denials.note(&tenant, Revision(1), &eve, &plan));
            (1..50)
                .for_each(|nth| denials.note(&tenant, Revision(1), &eve, &format!("document:d{nth}").parse().unwrap()));
            assert_eq!(denials.take().iter().filter(|(of, ..)| *of == tenant).count(), 99);
        }
    }

    #[test]
    fn a_flood_is_counted_and_leaves_room_for_other_tenants() {
        let denials = Denials::new(u64::MAX);
        let (tenant, subject) = (TenantId::default_tenant(), "user:eve".parse().unwrap());
        for _ in 0..QUEUE_MAX {
            denials.note(&tenant, Revision(1), &subject, &"document:plan".parse().unwrap());
        }
        let quiet = "quiet".parse().unwrap();
        denials.note(&quiet, Revision(1), &subject, &"document:plan".parse().unwrap());
        assert_eq!(denials.take_dropped(), QUEUE_MAX as u64 / 2);
        assert_eq!((denials.take().len(), denials.take().len()), (QUEUE_MAX / 2 + 1, 0));
    }
}
