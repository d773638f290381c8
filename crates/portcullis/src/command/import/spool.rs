//! Keeps the parsed relationships of an import in a temporary file, so that input of any size, even from a pipe, can be read several
//! times in constant memory.
//!
//! Each record is a line: `+` (or `-` once a later line has the same relationship), the line number, a space, and the relationship.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, BufWriter, IntoInnerError, Read, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use portcullis_model::Tuple;

/// A slot of the index: two hashes of a relationship, and the offset of its record plus one. An empty slot is all zeros.
type Slot = [[u8; 8]; 3];

pub(super) struct Writer {
    file: BufWriter<File>,
    records: u64,
}

/// The distinct relationships of an import, in the order of their last occurrences.
#[derive(Clone)]
pub(in crate::command) struct Spool {
    file: Arc<File>,
    pub(super) count: u64,
    /// The size of the file, which exceeds that of the relationships.
    pub(super) bytes: u64,
}

impl Writer {
    /// Creates a file without a name, which disappears with the process.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { file: BufWriter::new(tempfile::tempfile()?), records: 0 })
    }

    pub(super) fn push(&mut self, line: u64, tuple: &Tuple) -> io::Result<()> {
        self.records += 1;
        writeln!(self.file, "+{line} {tuple}")
    }

    /// Marks all but the last record of each relationship, because the server writes batches in no particular order. The index is
    /// a hash table on disk that is at most half full.
    pub(super) fn finish(self) -> io::Result<Spool> {
        let file = Arc::new(self.file.into_inner().map_err(IntoInnerError::into_error)?);
        let index = tempfile::tempfile()?;
        let slots = 2 * self.records;
        let slot_bytes = size_of::<Slot>() as u64;
        index.set_len(slots * slot_bytes)?;
        let keys = [RandomState::new(), RandomState::new()];
        let mut offset = 0_u64;
        let mut count = 0;
        for record in records(&file) {
            let record = record?;
            let (_, tuple) = split(&record)?;
            let hashes = keys.each_ref().map(|key| key.hash_one(tuple.split('[').next()));
            let new: Slot = [hashes[0], hashes[1], offset + 1].map(u64::to_le_bytes);
            let mut at = hashes[0] % slots;
            let mut old = Slot::default();
            loop {
                index.read_exact_at(old.as_flattened_mut(), at * slot_bytes)?;
                if old == Slot::default() || old[..2] == new[..2] {
                    break;
                }
                at = (at + 1) % slots;
            }
            match u64::from_le_bytes(old[2]).checked_sub(1) {
                Some(earlier) => file.write_all_at(b"-", earlier)?,
                None => count += 1,
            }
            index.write_all_at(new.as_flattened(), at * slot_bytes)?;
            offset += record.len() as u64 + 1;
        }
        Ok(Spool { file, count, bytes: offset })
    }
}

impl Spool {
    /// Returns each relationship with its line number.
    pub(in crate::command) fn relationships(&self) -> impl Iterator<Item = io::Result<(u64, String)>> + Send + use<> {
        let current = records(&self.file).filter(|record| !record.as_ref().is_ok_and(|text| text.starts_with('-')));
        current.map(|record| split(&record?).map(|(line, tuple)| (line, tuple.to_owned())))
    }
}

fn records(file: &Arc<File>) -> io::Lines<BufReader<Reader>> {
    BufReader::new(Reader { file: Arc::clone(file), offset: 0 }).lines()
}

fn split(record: &str) -> io::Result<(u64, &str)> {
    let parts = || {
        let (line, tuple) = record.get(1..)?.split_once(' ')?;
        Some((line.parse::<u64>().ok()?, tuple))
    };
    parts().ok_or_else(|| io::Error::other("a record is damaged"))
}

/// Reads a shared file from a position of its own.
struct Reader {
    file: Arc<File>,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_each_relationship_remains() {
        let text = |line: u64| format!("note:n{}#reader@user:kim[c{line}]", line % 1_000);
        let mut writer = Writer::new().unwrap();
        for line in 1..=2_500 {
            writer.push(line, &text(line).parse().unwrap()).unwrap();
        }
        let spool = writer.finish().unwrap();
        let expected: Vec<_> = (1_501..=2_500).map(|line| (line, text(line))).collect();
        assert_eq!(spool.count, 1_000);
        for _ in 0..2 {
            assert_eq!(spool.relationships().map(Result::unwrap).collect::<Vec<_>>(), expected);
        }
        assert_eq!(Writer::new().unwrap().finish().unwrap().count, 0);
    }
}
