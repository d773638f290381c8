//! The directory that holds a node's segments.
//!
//! A segment is written as `0000000001.jsonl` and compressed into a second file at the same time. When the segment is
//! sealed, the compressed file is renamed to the same name plus `.gz` and the plain file is removed. A segment
//! therefore never has to be compressed all at once, and a reader always finds one of the two files.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use flate2::bufread::MultiGzDecoder;

use crate::chain::{self, Chain};
use crate::entry::{Entry, Kind};
use crate::verify::{Line, next_line};

/// The target size of a segment in uncompressed bytes.
pub(crate) const SEGMENT_BYTES: u64 = 16 * 1_024 * 1_024;

/// The name of the directory inside a node's data directory.
pub const NAME: &str = "decisions";
/// The file extensions.
const PLAIN: &str = "jsonl";
const PACKED: &str = "jsonl.gz";
const UNFINISHED: &str = "jsonl.gz.new";
const SUMMARY: &str = "summary";

/// The retention limits. Whole segments are removed, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The maximum age, measured from when a segment was sealed.
    pub age: Duration,
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentPath {
    folder: PathBuf,
    pub(crate) ordinal: u64,
}

/// The end of the last segment in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub(crate) ordinal: u64,
    pub(crate) chain: Chain,
    /// The time of the last entry, if it is not a seal.
    pub(crate) unsealed_since: Option<String>,
}

impl SegmentPath {
    pub(crate) fn new(folder: &Path, ordinal: u64) -> Self {
        Self { folder: folder.to_owned(), ordinal }
    }

    pub(crate) fn plain(&self) -> PathBuf {
        self.named(PLAIN)
    }

    pub(crate) fn packed(&self) -> PathBuf {
        self.named(PACKED)
    }

    pub(crate) fn unfinished(&self) -> PathBuf {
        self.named(UNFINISHED)
    }

    pub(crate) fn summary(&self) -> PathBuf {
        self.named(SUMMARY)
    }

    fn named(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{:010}.{extension}", self.ordinal))
    }

    /// Returns the current path of the segment's file.
    pub fn path(&self) -> PathBuf {
        Some(self.packed()).filter(|path| path.exists()).unwrap_or_else(|| self.plain())
    }

    pub fn open(&self) -> io::Result<Box<dyn BufRead>> {
        match open(&self.plain()) {
            // The segment has been sealed, possibly just now.
            Err(error) if error.kind() == ErrorKind::NotFound => open(&self.packed()),
            opened => opened,
        }
    }

    fn remove(&self) -> io::Result<()> {
        [self.summary(), self.plain(), self.unfinished(), self.packed()]
            .iter()
            .try_for_each(|path| remove_if_there(path))
    }
}

/// Opens a plain or compressed log file for reading. Data appended later is not read, so reading always terminates.
pub fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    // Otherwise a power failure could take back exported entries, and the node would reuse their numbers. Read-only media refuse.
    let _ = file.sync_data();
    let file = BufReader::new(file.take(bytes));
    let is_packed = path.extension().is_some_and(|extension| extension == "gz");
    Ok(if is_packed { Box::new(BufReader::new(MultiGzDecoder::new(file))) } else { Box::new(file) })
}

/// Returns whether a file is named like a segment that has not been sealed, and so may end anywhere.
pub fn is_open_segment(path: &Path) -> bool {
    let parts = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
    matches!(parts, Some((ordinal, PLAIN)) if ordinal.len() == 10 && ordinal.parse::<u64>().is_ok())
}

/// Returns the segments in a directory, oldest first.
pub fn segments(folder: &Path) -> io::Result<Vec<SegmentPath>> {
    let mut found = Vec::new();
    for file in fs::read_dir(folder)? {
        let name = file?.file_name();
        let parts = name.to_str().and_then(|name| name.split_once('.'));
        if let Some((ordinal, PLAIN | PACKED)) = parts
            && let Ok(ordinal) = ordinal.parse()
        {
            found.push(ordinal);
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found.into_iter().map(|ordinal| SegmentPath::new(folder, ordinal)).collect())
}

/// Removes files left by a process that was killed while sealing a segment, and finds the end of the last segment.
pub(crate) fn tail(folder: &Path) -> io::Result<Option<Tail>> {
    for location in segments(folder)?.iter().rev() {
        remove_if_there(&location.unfinished())?;
        if location.packed().exists() {
            remove_if_there(&location.plain())?;
        }
        let mut last = Vec::new();
        let mut line = Vec::new();
        let mut segment = location.open()?;
        // The verifier reports unreadable data; the log continues without it.
        while let Ok(Line::Whole) = next_line(&mut segment, &mut line) {
            std::mem::swap(&mut last, &mut line);
        }
        if !last.is_empty() {
            return Ok(Some(end(location.ordinal, &last)));
        }
        // The process was killed before it wrote anything to this segment.
        location.remove()?;
    }
    Ok(None)
}

/// Derives the end of a segment from its last line. If that line is malformed, a new chain starts, which the verifier
/// reports.
fn end(ordinal: u64, last: &[u8]) -> Tail {
    let read = chain::split(last).and_then(|(entry, hash)| Some((Entry::parse(entry)?, hash)));
    let Some((entry, hash)) = read else {
        tracing::warn!(segment = ordinal, "the decision log was changed: starting a new hash chain after this segment");
        return Tail { ordinal, chain: Chain::default(), unsealed_since: None };
    };
    let chain = Chain { next: entry.number + 1, hash };
    Tail { ordinal, chain, unsealed_since: (entry.kind != Kind::Seal {}).then_some(entry.time) }
}

pub(crate) fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes the oldest segments until the rest, plus one new segment, fit the retention limits. The last segment is
/// never removed. Returns how many were removed only for lack of room.
pub(crate) fn prune(folder: &Path, keep: Retention, now: SystemTime) -> io::Result<u64> {
    let mut locations = segments(folder)?;
    locations.pop();
    let files: Vec<_> =
        locations.iter().map(|location| Ok((location, fs::metadata(location.path())?))).collect::<io::Result<_>>()?;
    let mut bytes = files.iter().map(|(_, file)| file.len()).sum::<u64>() + SEGMENT_BYTES;
    let mut evicted = 0;
    for (location, file) in files {
        // If the clock was set back, the age is zero.
        let age = now.duration_since(file.modified()?).unwrap_or_default();
        if bytes <= keep.bytes && age <= keep.age {
            break;
        }
        location.remove()?;
        bytes -= file.len();
        evicted += u64::from(age <= keep.age);
    }
    Ok(evicted)
}
