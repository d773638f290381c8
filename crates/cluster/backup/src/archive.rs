//! The change archive: a cluster's change records, in segments that together cover every revision.
//!
//! A segment is named `archive/CLUSTER/LAST-BEFORE.changes`, after the range of revisions that it covers. Two nodes may
//! both archive during a leader change. Their segments may overlap, but a name always stands for the same records, so
//! no order of writes leaves a gap. The file `head` holds a revision that has been archived. It spares a new leader
//! the listing, and reveals a missing end and a cluster that has taken another course.
//!
//! An archive can gain a file every second for years, so only the segments since a backup are listed. The older ones are
//! visited, without being kept in memory, to delete them or after damage.

mod chain;
mod head;
mod replay;

use std::io::{self, Read};

use portcullis_model::{ClusterId, Revision, Timestamp};
use portcullis_storage::codec;
use portcullis_storage::state::{AuditMark, Segment};

use crate::{Checksum, Format, FrameWriter, Recipients, Store, StoreError};
pub use chain::{Chain, Error};
pub use head::Head;
pub use replay::{Later, Listed, Reapplied, ReplayError, Target};

const FORMAT: Format = Format { magic: *b"PCCHANGE", version: 1, name: "archive segment" };
/// The tag of the only frame, which holds a [`Segment`].
const SEGMENT: u8 = 1;
const HEAD_BYTES_MAX: u64 = 4_096;

/// One cluster's archive in a store.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Store,
    cluster: ClusterId,
}

/// The revisions of a segment. The field order is that of the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Range {
    upto: Revision,
    after: Revision,
}

impl Archive {
    /// Names the archive of `cluster`, which need not exist.
    pub fn new(store: Store, cluster: ClusterId) -> Self {
        Self { store, cluster }
    }

    /// Returns the archive's path or URL.
    pub fn location(&self) -> String {
        self.store.locate(&self.prefix())
    }

    /// Returns how far the archive has been written. A damaged head counts as none.
    pub fn head(&self) -> Result<Option<Head>, StoreError> {
        let name = self.head_name();
        let mut bytes = Vec::new();
        match self.store.get(&name) {
            Ok(file) => file.take(HEAD_BYTES_MAX).read_to_end(&mut bytes).map_err(self.failed("read", &name))?,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Head::decode(&bytes))
    }

    /// Returns the time of the last archived change. If the head is offline, returns when it was written, which is no earlier.
    pub fn changed_at(&self) -> Result<Option<Timestamp>, StoreError> {
        match self.head() {
            Err(StoreError::Offline(_)) => self.store.offline_written_at(&self.head_name()).map(Some),
            head => Ok(head?.and_then(|head| head.changed_at)),
        }
    }

    /// Returns the last revision that has been archived, even if the head is lost. It is zero without an archive.
    pub fn end(&self) -> Result<Revision, StoreError> {
        match self.head() {
            Ok(Some(head)) => Ok(head.revision),
            Ok(None) | Err(StoreError::Offline(_)) => {
                Ok(self.last_two_before(Revision(u64::MAX))?.last().map_or_default(|range| range.upto))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the head, after replacing one that is missing or damaged by the end of the last segment.
    pub fn mended_head(&self) -> Result<Option<Head>, StoreError> {
        if let Some(head) = self.head()? {
            return Ok(Some(head));
        }
        let head = self
            .last_two_before(Revision(u64::MAX))?
            .last()
            .map(|range| Head { revision: range.upto, ..Head::default() });
        match &head {
            Some(head) => self.store.put(&self.head_name(), &head.encode())?,
            None if self.store.exists(&self.head_name())? => self.store.delete(&self.head_name())?,
            None => {}
        }
        Ok(head)
    }

    /// Stores the segment that follows `head` durably. Returns the new head and the segment's size in bytes. `audit` is a
    /// point of the same history, not before the segment's end.
    pub fn append(
        &self,
        head: &Head,
        segment: &Segment,
        audit: AuditMark,
        recipients: &Recipients,
    ) -> Result<(Head, u64), StoreError> {
        let name = self.name(Range { upto: segment.upto, after: segment.after });
        let bytes = encode(segment, recipients).map_err(self.failed("encode", &name))?;
        self.store.put(&name, &bytes)?;
        let altered = segment.records.iter().rfind(|record| record.is_altered);
        let head = Head {
            revision: segment.upto,
            audit: Some(audit),
            changed_at: segment.records.last().map(|record| record.change.at),
            checksum: crc32c::crc32c_append(head.checksum, &bytes),
            altered: altered.map_or(head.altered, |record| record.change.revision),
        };
        self.store.put(&self.head_name(), &head.encode())?;
        Ok((head, bytes.len() as u64))
    }

    /// Returns whether the files that were written between two heads are still what they were. That needs no key.
    pub fn is_unchanged(&self, from: &Head, to: &Head) -> Result<bool, StoreError> {
        let mut written = Vec::new();
        let mut reached = to.revision;
        for range in self.tail(from.revision)?.into_iter().rev().filter(|range| range.upto > from.revision) {
            if range.upto == reached {
                written.push(self.name(range));
                reached = range.after;
            }
        }
        let mut checksum = Checksum(from.checksum);
        for name in written.iter().rev() {
            checksum.add_file(&self.store, name)?;
        }
        Ok(checksum.0 == to.checksum)
    }

    /// Deletes the segments that a backup at `revision` and later ones do not need. The last of them stays, because it shows
    /// that the archive continues that backup.
    pub fn prune(&self, revision: Revision) -> Result<(), StoreError> {
        let mut unneeded = Vec::new();
        self.visit(Revision(0), &mut |range| {
            if range.upto <= revision {
                unneeded.push(range);
            }
        })?;
        unneeded.sort_unstable();
        unneeded.pop();
        unneeded.into_iter().try_for_each(|range| self.store.delete(&self.name(range)))
    }

    /// Deletes the partial files that killed leaders left in the archive, and among its backups and receipts.
    pub fn remove_abandoned(&self) -> Result<(), StoreError> {
        ["", crate::receipt::FOLDER, &self.prefix()]
            .into_iter()
            .try_for_each(|folder| self.store.remove_abandoned(folder))
    }

    /// Returns the clusters that have an archive in a store.
    pub fn clusters(store: &Store) -> Result<Vec<ClusterId>, StoreError> {
        Ok(store.folders("archive/")?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Lists the segments that end at `from` or later, in order.
    fn tail(&self, from: Revision) -> Result<Vec<Range>, StoreError> {
        let mut ranges = Vec::new();
        self.visit(from, &mut |range| ranges.push(range))?;
        ranges.sort_unstable();
        Ok(ranges)
    }

    /// Returns the last two segments that end before `end`, in order. Visits the whole archive.
    fn last_two_before(&self, end: Revision) -> Result<Vec<Range>, StoreError> {
        let mut last = [None; 2];
        self.visit(Revision(0), &mut |range| {
            if range.upto < end && last[0] < Some(range) {
                last[0] = Some(range);
                last.sort_unstable();
            }
        })?;
        Ok(last.into_iter().flatten().collect())
    }

    /// Visits the segments that end at `from` or later, in any order.
    fn visit(&self, from: Revision, visit: &mut dyn FnMut(Range)) -> Result<(), StoreError> {
        let revision = |digits: &str| {
            if digits.len() == 20 && !digits.starts_with('+') { digits.parse().ok().map(Revision) } else { None }
        };
        self.store.names_after(&self.prefix(), &format!("{:020}", from.0), &mut |name| {
            if let Some((upto, after)) = name.strip_suffix(".changes").and_then(|name| name.split_once('-'))
                && let (Some(upto), Some(after)) = (revision(upto), revision(after))
            {
                visit(Range { upto, after });
            }
        })
    }

    fn prefix(&self) -> String {
        format!("archive/{}/", self.cluster)
    }

    fn head_name(&self) -> String {
        self.prefix() + "head"
    }

    fn name(&self, Range { upto, after }: Range) -> String {
        format!("{}{:020}-{:020}.changes", self.prefix(), upto.0, after.0)
    }

    fn failed(&self, action: &'static str, name: &str) -> impl FnOnce(io::Error) -> StoreError {
        let location = self.store.locate(name);
        move |cause| StoreError::Io { action, location, cause }
    }
}

fn encode(segment: &Segment, recipients: &Recipients) -> io::Result<Vec<u8>> {
    let mut writer = FrameWriter::new(Vec::new(), FORMAT, recipients)?;
    writer.frame(SEGMENT, &codec::encode(segment))?;
    writer.finish()
}
