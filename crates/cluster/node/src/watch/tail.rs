//! A cache of recent change records, shared by all watchers so that each change is read and decoded once. A watcher
//! that lags further reads from storage.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_machine::Change;
use portcullis_model::Revision;
use portcullis_storage::state::{ErasureCount, ReadLimits, Reader, Record, Records};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::read::past::blocking;
use crate::read::view::ViewError;

/// The cache size, in stored bytes. The newest record is always kept, however large.
const KEPT_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// Limits on one read from storage, and on one batch for a watcher.
const READ_LIMITS: ReadLimits = ReadLimits { records: 256, bytes: 1_024 * 1_024 };
/// The maximum number of concurrent uncached reads, so that threads remain for other work.
const READERS_MAX: usize = 4;

/// The cache of recent records, with access to older ones.
pub(crate) struct Tail {
    kept: Mutex<Kept>,
    /// Held by the one reader that extends the cache.
    reads_on: Semaphore,
    readers: Semaphore,
}

/// A contiguous batch of records.
pub(super) struct Batch {
    pub(super) changes: VecDeque<Arc<Change>>,
    /// The batch is complete up to this revision.
    pub(super) reached: Revision,
    /// The erasures that the records reflect.
    pub(super) erasures: ErasureCount,
}

impl Default for Tail {
    fn default() -> Self {
        Self {
            kept: Mutex::new(Kept::behind(Revision(0), ErasureCount::default())),
            reads_on: Semaphore::new(1),
            readers: Semaphore::new(READERS_MAX),
        }
    }
}

impl Tail {
    /// Returns one batch of the records after `after`, up to the published revision `upto`.
    pub(super) async fn read(&self, reader: &Reader, after: Revision, upto: Revision) -> Result<Batch, ViewError> {
        if let Some(batch) = self.kept(reader).batch(after, upto) {
            return Ok(batch);
        }
        if self.kept(reader).from <= after {
            let _reads = permit(&self.reads_on).await;
            // The previous permit holder may have cached them.
            let (end, erasures) = {
                let mut kept = self.kept(reader);
                if let Some(batch) = kept.batch(after, upto) {
                    return Ok(batch);
                }
                if kept.upto < after {
                    *kept = Kept::behind(after, kept.erasures);
                }
                (kept.upto, kept.erasures)
            };
            if end < upto {
                let records = read(reader, end, upto).await?;
                let mut kept = self.kept(reader);
                if kept.erasures == erasures {
                    kept.append(records);
                }
                if let Some(batch) = kept.batch(after, upto) {
                    return Ok(batch);
                }
            }
        }
        let _reads = permit(&self.readers).await;
        let erasures = reader.erasure_count();
        let Records { records, reached } = read(reader, after, upto).await?;
        Ok(Batch { changes: records.into_iter().map(|record| Arc::new(record.change)).collect(), reached, erasures })
    }

    /// Returns the cache, which is emptied first if an erasure may have rewritten its records.
    fn kept(&self, reader: &Reader) -> MutexGuard<'_, Kept> {
        let mut kept = self.kept.lock().expect("INVARIANT: nothing panics while holding the records");
        let erasures = reader.erasure_count();
        if kept.erasures != erasures {
            *kept = Kept::behind(kept.upto, erasures);
        }
        kept
    }
}

async fn permit(of: &Semaphore) -> SemaphorePermit<'_> {
    of.acquire().await.expect("INVARIANT: the semaphore is never closed")
}

async fn read(reader: &Reader, after: Revision, upto: Revision) -> Result<Records, ViewError> {
    let reader = reader.clone();
    blocking(move || Ok(reader.changes(after, upto, READ_LIMITS)?)).await
}

/// All records after `from`, up to `upto`.
struct Kept {
    from: Revision,
    upto: Revision,
    /// The newest, up to [`KEPT_BYTES_MAX`].
    records: VecDeque<(Arc<Change>, usize)>,
    bytes: usize,
    erasures: ErasureCount,
}

impl Kept {
    fn behind(revision: Revision, erasures: ErasureCount) -> Self {
        Self { from: revision, upto: revision, records: VecDeque::new(), bytes: 0, erasures }
    }

    fn append(&mut self, Records { records, reached }: Records) {
        self.upto = reached;
        for Record { change, bytes } in records {
            self.bytes += bytes;
            self.records.push_back((Arc::new(change), bytes));
        }
        while self.bytes > KEPT_BYTES_MAX && self.records.len() > 1 {
            let Some((change, bytes)) = self.records.pop_front() else { break };
            self.from = change.revision;
            self.bytes -= bytes;
        }
    }

    /// Returns a batch of the records after `after`; `None` if the next one is not cached.
    fn batch(&self, after: Revision, upto: Revision) -> Option<Batch> {
        if after < self.from || after >= self.upto {
            return None;
        }
        let first = self.records.partition_point(|(change, _)| change.revision <= after);
        let in_range = self.records.range(first..).take_while(|(change, _)| change.revision <= upto);
        let changes: VecDeque<_> = in_range.take(READ_LIMITS.records).map(|(change, _)| Arc::clone(change)).collect();
        let reached = match changes.back() {
            Some(last) if changes.len() == READ_LIMITS.records => last.revision,
            _ => self.upto.min(upto),
        };
        Some(Batch { changes, reached, erasures: self.erasures })
    }
}

#[cfg(test)]
mod tests {
    use portcullis_machine::command::{Initialise, Update, WriteRelationships};
    use portcullis_machine::{Command, Envelope, Stamp};
    use portcullis_model::{Actor, ClusterId, GroupId, NodeId, TenantId, Verified};
    use portcullis_storage::log::LogId;
    use portcullis_storage::state::{Options, Store};

    use super::*;

    /// Enough large changes to overflow the cache.
    const CHANGES: u64 = 300;
    const UPDATES: usize = 40;

    fn envelope(tenant: TenantId, command: Command) -> Envelope {
        let actor = Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed };
        Envelope {
            version: 1,
            tenant,
            actor,
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: 0, error_ms: 0 },
            salt: [0; 16],
            metadata: None,
            command,
        }
    }

    fn large(nth: u64) -> Envelope {
        let long = "x".repeat(500);
        let update = |at| Update::touch(format!("group:{long}-{nth}-{at}#member@user:a").parse().unwrap());
        let updates = (0..UPDATES).map(update).collect();
        envelope(TenantId::default_tenant(), Command::WriteRelationships(WriteRelationships { updates }))
    }

    /// Each reader gets every record once and in order, regardless of its lag and of other readers.
    #[tokio::test(flavor = "multi_thread")]
    async fn every_reader_is_given_every_record_once() {
        let folder = tempfile::tempdir().unwrap();
        let mut store = Store::open(folder.path(), &Options::new(GroupId::FIRST), &mut |_| {}).unwrap();
        let initialise = Command::Initialise(Initialise { cluster: ClusterId([9; 16]), node: NodeId(1) });
        store.apply(LogId { term: 1, index: 1 }, envelope(TenantId::system(), initialise)).unwrap();
        let (reader, tail) = (store.reader(), Tail::default());
        let mut at: Vec<u64> = vec![0, 1, 1, 1];
        for index in 2..=CHANGES {
            // Every third entry is blank.
            let id = LogId { term: 1, index };
            if index % 3 == 0 {
                store.apply_blank(id).unwrap();
            } else {
                store.apply(id, large(index)).unwrap();
            }
            store.publish().unwrap();
            if index == 200 {
                at.push(200);
            }
            // The first reads rarely, the next two now and then, the others always.
            let pauses = [150, 40, 7, 1, 1];
            for (nth, at) in at.iter_mut().enumerate().filter(|(nth, _)| index.is_multiple_of(pauses[*nth])) {
                while *at < index {
                    let Batch { changes, reached, .. } =
                        tail.read(&reader, Revision(*at), Revision(index)).await.unwrap();
                    let found: Vec<u64> = changes.iter().map(|change| change.revision.0).collect();
                    let expected = (*at + 1..=reached.0).filter(|index| !index.is_multiple_of(3));
                    assert_eq!(found, expected.collect::<Vec<_>>(), "reader {nth} after {at}");
                    assert!(reached.0 > *at && reached.0 <= index, "reader {nth} after {at} reached {reached:?}");
                    *at = reached.0;
                }
            }
        }
        let kept = tail.kept(&reader);
        assert!(kept.bytes <= KEPT_BYTES_MAX && kept.from > Revision(1), "the cache has evicted records");
        assert_eq!(kept.upto, Revision(CHANGES));
    }
}
