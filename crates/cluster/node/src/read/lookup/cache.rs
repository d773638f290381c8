//! Keeps paged lookups between their pages, so that a later page neither collects the candidates again nor rebuilds the
//! version that later writes have replaced.
//!
//! INVARIANT: the cache affects only the cost of a page. Before using an entry, the caller checks that the revision is
//! still readable and that no subject has been erased from it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use portcullis_model::{Clock, Revision};
use portcullis_storage::resident::Resident;
use tokio::time::Instant;

use super::prepared::Prepared;
use super::query::Request;
use crate::node::Node;
use crate::read::past::blocking;

const LOOKUPS_MAX: usize = 256;
/// How long a lookup is kept for its second page, which many callers never request, and for each later one.
const FIRST_IDLE_MAX: Duration = Duration::from_mins(1);
const IDLE_MAX: Duration = Duration::from_mins(5);
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

/// The lookups that may get another page, least recently used first.
pub(crate) struct LookupCache {
    /// At most [`LOOKUPS_MAX`], each until it expires.
    entries: Mutex<VecDeque<Entry>>,
    /// The maximum memory of the lookups kept, with the parts of their versions that later writes have replaced. The most
    /// recent one is kept whatever its size.
    bytes_max: usize,
}

struct Entry {
    prepared: Arc<Prepared>,
    /// The lookup reflects the erasures up to this revision.
    erased: Revision,
    /// The memory of its version, if that shares none with the latest.
    view_bytes: usize,
    /// Otherwise, the memory that it does not share with the next version in use, when that was last estimated.
    replaced_bytes: usize,
    expires: Instant,
}

impl Entry {
    fn is_for(&self, request: &Request, revision: Revision, now: Clock) -> bool {
        self.prepared.view.revision == revision && self.prepared.now == now && *self.prepared.request == *request
    }
}

impl LookupCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { entries: Mutex::default(), bytes_max }
    }

    /// Returns a lookup, unless it predates the erasure at `erased`.
    pub(super) fn get(&self, request: &Request, at: (Revision, Clock), erased: Revision) -> Option<Arc<Prepared>> {
        let mut entries = self.lock();
        let index = entries.iter().rposition(|entry| entry.is_for(request, at.0, at.1) && erased <= entry.erased)?;
        let entry = entries.remove(index)?;
        let prepared = Arc::clone(&entry.prepared);
        entries.push_back(Entry { expires: Instant::now() + IDLE_MAX, ..entry });
        Some(prepared)
    }

    /// Adds a lookup that reflects the erasures up to `erased`.
    pub(super) fn put(&self, prepared: &Arc<Prepared>, erased: Revision, view_bytes: usize) {
        let revision = prepared.view.revision;
        // Declared before the lock, so that they are freed after it is released.
        let mut evicted = Vec::new();
        let mut entries = self.lock();
        if let Some(index) = entries.iter().position(|entry| entry.is_for(&prepared.request, revision, prepared.now)) {
            evicted.extend(entries.remove(index));
        }
        let erased = erased.max(revision);
        let expires = Instant::now() + FIRST_IDLE_MAX;
        entries.push_back(Entry { prepared: Arc::clone(prepared), erased, view_bytes, replaced_bytes: 0, expires });
        evicted.extend(take_excess(&mut entries, self.bytes_max));
    }

    /// Drops every lookup, and with it any database snapshot that would keep erased rows on disk.
    pub(crate) fn clear(&self) {
        let entries = std::mem::take(&mut *self.lock());
        drop(entries);
    }

    /// Removes the lookups that have expired, and those that no longer fit because the index has moved on to `latest`.
    pub(super) fn take_expired(&self, now: Instant, latest: &Resident) -> Vec<impl Send + use<>> {
        let mut entries = self.lock();
        let (kept, mut expired): (Vec<_>, Vec<_>) = entries.drain(..).partition(|entry| now < entry.expires);
        *entries = kept.into();
        let mut shared: Vec<&mut Entry> = entries.iter_mut().filter(|entry| entry.view_bytes == 0).collect();
        shared.sort_by_key(|entry| entry.prepared.view.revision);
        let mut later = latest;
        for Entry { prepared, replaced_bytes, .. } in shared.into_iter().rev() {
            *replaced_bytes = usize::try_from(prepared.view.resident.bytes_beyond(later)).unwrap_or(self.bytes_max);
            later = &prepared.view.resident;
        }
        expired.extend(take_excess(&mut entries, self.bytes_max));
        expired
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Entry>> {
        self.entries.lock().expect("INVARIANT: nothing panics while holding the lookups")
    }
}

/// Removes the least recently used lookups that exceed a limit.
fn take_excess(entries: &mut VecDeque<Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.prepared.bytes() + entry.view_bytes + entry.replaced_bytes;
        bytes <= bytes_max
    };
    let kept = entries.iter().rev().take_while(fits).count().clamp(1, LOOKUPS_MAX);
    entries.drain(..entries.len().saturating_sub(kept)).collect()
}

/// Frees the lookups whose next page was not requested in time, or whose versions have become too costly to keep.
pub(crate) async fn expire_cached_lookups(node: Weak<Node>) {
    loop {
        tokio::time::sleep(EXPIRE_EVERY).await;
        let take = |node: Arc<Node>| node.lookups.take_expired(Instant::now(), &node.reader.view().resident);
        let Some(expired) = node.upgrade().map(take) else { return };
        if !expired.is_empty() {
            // Freeing an old version of a large tenant takes too long for this runtime. An error means shutdown.
            let free = move || {
                drop(expired);
                Ok(())
            };
            drop(blocking(free).await);
        }
    }
}
