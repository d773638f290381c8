//! Invalidates a node's caches when an erasure rewrites the rows that they were filled from.
//!
//! INVARIANT: the count rises after the rows are written and before their revision is published. A cache that reads the count
//! before it reads rows, and uses them only while the count is the same, never returns a name after its erasure is visible.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use portcullis_model::{Object, Revision};

use super::reader::Reader;
use super::reads::StoreError;
use super::source::Source;
use super::table::Global;
use super::tables::cluster::ERASED;

/// The most subjects that wait to be taken.
const SUBJECTS_MAX: usize = 1_000;

/// The most completed erasures that wait to be taken.
const COMPLETED_MAX: usize = 10_000;

/// An erasure that this replica has completed. Each names the one before it, so a holder of a list can tell that one is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedErasure {
    pub revision: Revision,
    /// The revision of the erasure before it, or 0.
    pub previous: Revision,
    /// See [`erased_digest`].
    pub digest: String,
}

/// Returns the digest by which an erased name can be recognized in a file that still contains it.
pub fn erased_digest(subject: &Object) -> String {
    portcullis_audit::tree::hex(&portcullis_audit::commit(&portcullis_audit::Salt::default(), &subject.to_string()))
}

/// Changes whenever an erasure does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureCount(u64);

/// The subjects that were erased in some period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Erased {
    /// Exactly these.
    Subjects(BTreeSet<Object>),
    /// Any: the erasures came in a snapshot, or were too many.
    Unknown,
}

impl Default for Erased {
    fn default() -> Self {
        Self::Subjects(BTreeSet::new())
    }
}

impl Erased {
    pub fn may_include(&self, object: &Object) -> bool {
        match self {
            Self::Subjects(subjects) => subjects.contains(object),
            Self::Unknown => true,
        }
    }
}

/// Collects erased subjects for a holder of names that are kept in memory only.
pub struct ErasureSubscription(Arc<Mutex<Erased>>);

impl ErasureSubscription {
    /// Returns and forgets the subjects erased since the last call.
    pub fn take(&self) -> Erased {
        std::mem::take(&mut *lock(&self.0))
    }
}

#[derive(Default)]
pub(super) struct Notices {
    count: AtomicU64,
    is_unpublished: AtomicBool,
    subscriptions: Mutex<Vec<Weak<Mutex<Erased>>>>,
    /// Not a subscription, because a restarting replica applies entries before anything can subscribe.
    completed: Mutex<Vec<CompletedErasure>>,
}

impl Notices {
    /// Notes that a step of an erasure was applied.
    pub(super) fn applied(&self, subject: Option<&Object>) {
        self.is_unpublished.store(true, Ordering::SeqCst);
        for subscription in lock(&self.subscriptions).iter().filter_map(Weak::upgrade) {
            match (&mut *lock(&subscription), subject) {
                (Erased::Subjects(all), Some(subject)) if all.len() < SUBJECTS_MAX => drop(all.insert(subject.clone())),
                (erased, _) => *erased = Erased::Unknown,
            }
        }
    }

    /// Notes the last step of an erasure, before it is written.
    pub(super) fn completing(&self, subject: &Object, revision: Revision, previous: Revision) {
        let mut completed = lock(&self.completed);
        if completed.len() < COMPLETED_MAX {
            completed.push(CompletedErasure { revision, previous, digest: erased_digest(subject) });
        }
    }

    pub(super) fn publish(&self) {
        if self.is_unpublished.swap(false, Ordering::SeqCst) {
            self.count.fetch_add(1, Ordering::SeqCst);
        }
    }
}

impl Reader {
    /// Returns the count with which a cache tags what it reads afterwards.
    pub fn erasure_count(&self) -> ErasureCount {
        ErasureCount(self.shared.erasures.count.load(Ordering::SeqCst))
    }

    /// Returns the revision of the last completed erasure, or 0.
    pub fn last_erasure(&self) -> Result<Revision, StoreError> {
        Ok(self.reads().get(&ERASED, Global, ())?.unwrap_or_default())
    }

    /// Returns and forgets the erasures that were completed since the last call. Those in a snapshot are missing.
    pub fn take_completed_erasures(&self) -> Vec<CompletedErasure> {
        std::mem::take(&mut *lock(&self.shared.erasures.completed))
    }

    pub fn subscribe_to_erasures(&self) -> ErasureSubscription {
        let erased = Arc::default();
        lock(&self.shared.erasures.subscriptions).push(Arc::downgrade(&erased));
        ErasureSubscription(erased)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding the erased subjects")
}
