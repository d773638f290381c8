//! Reads change records for the archive, in the form in which they were applied.
//!
//! An erasure rewrites earlier records, and its own record lacks the name. Neither can be replayed: deleting the
//! relationship of a pseudonym would leave the real one in place. A replica therefore keeps the original of each such
//! record until the archive has it. The originals and the archive's position are local rows, so they are in no
//! snapshot and no backup.

use portcullis_machine::{Change, VERSION_SUPPORTED};
use portcullis_model::{ClusterId, Revision};
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::changes::ReadLimits;
use super::keys::{Key, Keys};
use super::pending::Pending;
use super::reader::Reader;
use super::reads::{StoreError, decode};
use super::row;
use super::source::Source;
use super::sum::Sum;
use super::table::{Global, Single};
use super::tables::cluster::META;

/// The revision up to which a cluster's archive is durable. Absent if the node has no archive.
static ARCHIVED: Single<(ClusterId, Revision)> = META.single("archived");

/// All change records in a range of revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The newest cluster version whose records it may contain.
    pub version: u32,
    /// The cluster that made the changes.
    pub cluster: ClusterId,
    /// The revision before the range.
    pub after: Revision,
    /// The last revision of the range.
    pub upto: Revision,
    /// The state hash at `upto`, if the replica still knew it.
    pub state_hash: Option<[u8; 32]>,
    /// The records, in log order.
    pub records: Vec<ArchivedChange>,
}

/// A change record in the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedChange {
    pub change: Change,
    /// The command's cluster version, if it may differ from the version that was active before it.
    pub version: Option<u32>,
    /// Whether an erasure had rewritten the record and the replica had no original.
    pub is_altered: bool,
}

impl Reader {
    /// Returns the revision up to which this cluster's archive is known to be durable, or `None` without an archive.
    pub fn archived(&self) -> Result<Option<Revision>, StoreError> {
        let reads = self.reads();
        let cluster = self.series()?;
        Ok(reads.get(&ARCHIVED, Global, ())?.filter(|(of, _)| Some(*of) == cluster).map(|(_, revision)| revision))
    }

    /// Records the archive's position, and deletes the originals up to it. `None` means that there is no archive.
    pub fn mark_archived(&self, position: Option<(ClusterId, Revision)>) -> Result<(), StoreError> {
        let reads = self.reads();
        let mut batch = Pending::default();
        let key = ARCHIVED.key(reads.keys, Global, ());
        batch.put(key, position.map(|position| row::encode(position.1, &position)));
        let last = originals(reads.keys).number(position.map_or(u64::MAX, |(_, revision)| revision.0));
        let mut erases = false;
        for row in reads.rows(&originals(reads.keys)) {
            let (key, _) = row?;
            if *key > *last.as_bytes() {
                break;
            }
            batch.put(Key::read(&key), None);
            erases = true;
        }
        // A database snapshot that still sees the originals keeps them on disk, so a purge waits for every snapshot that is older
        // than the mark. The first mark is for a purge that starts the moment the originals are deleted.
        if erases {
            reads.db.begin_erasure();
        }
        reads.db.write(&batch)?;
        // The second mark covers a snapshot that was taken between the first and the write.
        if erases {
            reads.db.begin_erasure();
        }
        Ok(())
    }

    /// Returns whether this replica keeps records until the archive has them.
    pub fn keeps_originals(&self) -> Result<bool, StoreError> {
        let reads = self.reads();
        let first = reads.rows(&originals(reads.keys)).next().transpose()?;
        Ok(first.is_some())
    }

    /// Returns the published records after a revision, up to the limits, or `None` if there are none. Blocks on disk I/O.
    pub fn segment(&self, cluster: ClusterId, after: Revision, max: ReadLimits) -> Result<Option<Segment>, StoreError> {
        let published = self.view().revision;
        let found = self.changes(after, published, max)?;
        let reads = self.reads();
        let mut records = Vec::with_capacity(found.records.len());
        // Read after the records, because an erasure in between writes the original together with the altered record.
        let mut kept = reads.rows_after(&originals(reads.keys), Some(&after.0.to_be_bytes())).peekable();
        for record in found.records {
            let key = originals(reads.keys).number(record.change.revision.0);
            let original = kept.next_if(|row| row.as_ref().map_or(true, |(next, _)| **next <= *key.as_bytes()));
            records.push(match original.transpose()? {
                Some((key, value)) => decode(&key, &value)?,
                None => ArchivedChange { is_altered: record.change.is_altered(), change: record.change, version: None },
            });
        }
        let state_hash = self.state_hash(found.reached).map(Sum::to_bytes);
        Ok((!records.is_empty()).then_some(Segment {
            version: VERSION_SUPPORTED,
            cluster,
            after,
            upto: found.reached,
            state_hash,
            records,
        }))
    }
}

impl Batch<'_> {
    /// Keeps a record as it is now, unless the archive has it or an earlier form is kept.
    pub(super) fn keep_original(&mut self, change: &Change, version: Option<u32>) -> Result<(), StoreError> {
        let key = originals(self.keys).number(change.revision.0);
        let is_awaited = self.reads.get(&ARCHIVED, Global, ())?.is_some_and(|(_, archived)| archived < change.revision);
        if is_awaited && self.reads.raw(&key)?.is_none() {
            let original = ArchivedChange { change: change.clone(), version, is_altered: change.is_altered() };
            self.write(key, Some(row::encode(self.revision, &original)));
        }
        Ok(())
    }
}

fn originals(keys: Keys) -> Key {
    META.key(keys, Global, "original")
}
