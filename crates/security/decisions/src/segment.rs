//! The segment that is being written.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::folder::{SegmentPath, remove_if_there};
use crate::summary::Summary;

/// An open segment and its compressed copy.
pub(crate) struct Segment {
    pub(crate) location: SegmentPath,
    pub(crate) bytes: u64,
    pub(crate) begun: Instant,
    /// Describes the lines that were written or are about to be.
    pub(crate) summary: Summary,
    plain: File,
    packed: GzEncoder<File>,
}

impl Segment {
    /// Creates a segment, and its directory if needed. Both are readable only by the node's user.
    pub(crate) fn create(folder: &Path, ordinal: u64) -> io::Result<Self> {
        // Never the parent: a data folder that was moved away could not be moved back onto a new one.
        match DirBuilder::new().mode(0o700).create(folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let location = SegmentPath::new(folder, ordinal);
        remove_if_there(&location.summary())?;
        let create = |path: &Path| OpenOptions::new().append(true).create_new(true).mode(0o600).open(path);
        let plain = create(&location.plain())?;
        let packed = GzEncoder::new(create(&location.unfinished())?, Compression::fast());
        File::open(folder)?.sync_all()?;
        Ok(Self { location, bytes: 0, begun: Instant::now(), summary: Summary::default(), plain, packed })
    }

    /// Appends lines. After this call they survive a process crash.
    pub(crate) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.plain.write_all(lines)?;
        self.packed.write_all(lines)?;
        self.bytes += lines.len() as u64;
        Ok(())
    }

    /// Syncs the written lines so that they survive a power loss.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.plain.sync_data()
    }

    /// Closes a sealed segment by replacing the plain file with the compressed one.
    pub(crate) fn finish(self, folder: &Path) -> io::Result<()> {
        self.packed.finish()?.sync_all()?;
        fs::rename(self.location.unfinished(), self.location.packed())?;
        File::open(folder)?.sync_all()?;
        self.summary.save(&self.location);
        fs::remove_file(self.location.plain())
    }
}
