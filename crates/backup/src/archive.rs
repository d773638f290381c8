//! The change archive: a cluster's change records, in segments that together cover every revision.
//!
//! A segment is named `archive/CLUSTER/LAST-BEFORE.changes`, after the range of revisions that it covers. Two nodes may
//! both archive during a leader change. Their segments may overlap, but a name always stands for the same records, so
//! no order of writes leaves a gap. The file `head` holds a revision that has been archived. It spares a new leader
//! the listing, and reveals a missing end.

mod chain;
mod replay;

use std::io::{self, Read};

use portcullis_model::{ClusterId, Revision};
use portcullis_storage::codec;
use portcullis_storage::state::Segment;

use crate::{Format, FrameWriter, Recipients, Store, StoreError};
pub use chain::{Chain, Error};
pub use replay::{Later, Listed, Reapplied, ReplayError, Target};

const FORMAT: Format = Format { magic: *b"PCCHANGE", version: 1, name: "archive segment" };
/// The tag of the only frame, which holds a [`Segment`].
const SEGMENT: u8 = 1;
const HEAD_BYTES_MAX: u64 = 32;

/// One cluster's archive in a store.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Store,
    cluster: ClusterId,
}

/// The revisions of a segment. The field order is that of the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Returns a revision up to which the archive has been written. An unreadable number counts as none.
    pub fn head(&self) -> Result<Option<Revision>, StoreError> {
        let name = self.prefix() + "head";
        let mut text = Vec::new();
        match self.store.get(&name) {
            Ok(file) => file.take(HEAD_BYTES_MAX).read_to_end(&mut text).map_err(self.failed("read", &name))?,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(String::from_utf8_lossy(&text).trim().parse().ok().map(Revision))
    }

    /// Stores a segment durably, and returns its size in bytes.
    pub fn append(&self, segment: &Segment, recipients: &Recipients) -> Result<u64, StoreError> {
        let name = self.name(Range { upto: segment.upto, after: segment.after });
        let bytes = encode(segment, recipients).map_err(self.failed("encode", &name))?;
        self.store.put(&name, &bytes)?;
        self.store.put(&(self.prefix() + "head"), format!("{}\n", segment.upto.0).as_bytes())?;
        Ok(bytes.len() as u64)
    }

    /// Deletes the segments that a backup at `revision` and later ones do not need.
    pub fn prune(&self, revision: Revision) -> Result<(), StoreError> {
        let mut unneeded = self.ranges()?.into_iter().filter(|range| range.upto <= revision);
        unneeded.try_for_each(|range| self.store.delete(&self.name(range)))
    }

    /// Lists the segments by their last revision.
    fn ranges(&self) -> Result<Vec<Range>, StoreError> {
        let prefix = self.prefix();
        let parse = |name: &str| {
            let (upto, after) = name.strip_prefix(&prefix)?.strip_suffix(".changes")?.split_once('-')?;
            let range = Range { upto: Revision(upto.parse().ok()?), after: Revision(after.parse().ok()?) };
            (self.name(range) == name).then_some(range)
        };
        Ok(self.store.list(&prefix)?.iter().filter_map(|entry| parse(&entry.name)).collect())
    }

    fn prefix(&self) -> String {
        format!("archive/{}/", self.cluster)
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
