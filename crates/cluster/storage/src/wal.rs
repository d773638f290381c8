//! Validates RocksDB's write-ahead logs and manifests before RocksDB reads them.
//!
//! Both consist of records, each with a checksum over its type and contents, in blocks that no record crosses.
//! RocksDB's reader has two weaknesses. If one flipped bit turns a record type into a type of another series, the
//! reader loops on that record forever, so the node neither starts nor fails. If corruption increases a length, the
//! record looks like a write torn by a power loss, so the reader silently drops it and everything after it. In a
//! manifest, that loses whole SST files.
//!
//! Every record is therefore checked here first. A truncated last record is accepted, unless its checksum matches at
//! some other length, which means that the length field is corrupt.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 32_768;
const HEADER_BYTES: usize = 4 + 2 + 1;
/// RocksDB stores checksums rotated and with this constant added, because a CRC over data that contains CRCs is weak.
const MASK: u32 = 0xa282_ead8;

/// Limits the disk space preallocated for a write-ahead log to `bytes`. It is never more than for the write buffer.
pub(crate) fn limit_preallocation(rocks: &mut rocksdb::Options, bytes: u64) {
    if bytes < u64::MAX {
        // This option limits the combined WAL size of several column families. With only one, it limits preallocation
        // and nothing else.
        rocks.set_max_total_wal_size(bytes);
    }
}

/// The location of a corrupt record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CorruptRecord {
    pub(crate) path: PathBuf,
    /// The byte offset of the record in the file.
    pub(crate) at: u64,
}

impl CorruptRecord {
    /// Whether the record is in a write-ahead log rather than a manifest.
    pub(crate) fn is_in_wal(&self) -> bool {
        is_wal(&self.path)
    }
}

/// Returns the first corrupt record of each write-ahead log and manifest of a database. The database need not exist.
pub(crate) fn flaws(folder: &Path) -> io::Result<Vec<CorruptRecord>> {
    let items = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        items => items?,
    };
    let mut flaws = Vec::new();
    for item in items {
        let path = item?.path();
        let is_manifest = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST-"));
        if (is_manifest || is_wal(&path))
            && let Some(at) = first_flaw(File::open(&path)?)?
        {
            flaws.push(CorruptRecord { path, at });
        }
    }
    Ok(flaws)
}

fn is_wal(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn first_flaw(file: impl Read) -> io::Result<Option<u64>> {
    let mut file = file.take(0);
    let mut begin = 0;
    loop {
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        file.set_limit(BLOCK_BYTES as u64);
        file.read_to_end(&mut block)?;
        if let Some(within) = first_flaw_of(&block) {
            return Ok(Some(begin + within as u64));
        }
        if block.len() < BLOCK_BYTES {
            return Ok(None);
        }
        begin += BLOCK_BYTES as u64;
    }
}

fn first_flaw_of(block: &[u8]) -> Option<usize> {
    let mut at = 0;
    while let Some((header, rest)) = block[at..].split_first_chunk::<HEADER_BYTES>() {
        let [c0, c1, c2, c3, l0, l1, kind] = *header;
        let stored = u32::from_le_bytes([c0, c1, c2, c3]);
        let length = usize::from(u16::from_le_bytes([l0, l1]));
        if block[at..].iter().all(|byte| *byte == 0) {
            // A file system may leave zeros after the synced data.
            return None;
        }
        let sum_of_kind = crc32c::crc32c(&[kind]);
        match rest.get(..length) {
            Some(contents) if masked(crc32c::crc32c_append(sum_of_kind, contents)) == stored => {}
            Some(_) => return Some(at),
            None => {
                let is_cut_short = block.len() < BLOCK_BYTES && !is_whole_somewhere(sum_of_kind, rest, stored);
                return (!is_cut_short).then_some(at);
            }
        }
        at += HEADER_BYTES + length;
    }
    None
}

/// Whether the record's checksum matches at any length.
fn is_whole_somewhere(sum_of_kind: u32, rest: &[u8], stored: u32) -> bool {
    let mut sum = sum_of_kind;
    masked(sum) == stored
        || rest.iter().any(|byte| {
            sum = crc32c::crc32c_append(sum, &[*byte]);
            masked(sum) == stored
        })
}

fn masked(sum: u32) -> u32 {
    sum.rotate_right(15).wrapping_add(MASK)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes of a write-ahead log with records slightly longer than `lengths`.
    fn wal(lengths: &[u32]) -> Vec<u8> {
        let folder = tempfile::tempdir().unwrap();
        let db = rocksdb::DB::open_default(folder.path()).unwrap();
        for length in lengths {
            db.put(length.to_be_bytes(), vec![7; *length as usize]).unwrap();
        }
        drop(db);
        assert_eq!(flaws(folder.path()).unwrap(), []);
        let mut wals =
            fs::read_dir(folder.path()).unwrap().map(|item| item.unwrap().path()).filter(|path| is_wal(path));
        fs::read(wals.next().unwrap()).unwrap()
    }

    fn check(bytes: &[u8]) -> Option<u64> {
        first_flaw(bytes).unwrap()
    }

    #[test]
    fn intact_and_torn_logs_pass() {
        let whole = wal(&[0, 1, 10, 300, 40_000, 5, 70_000, 20]);
        assert!(whole.len() > 3 * BLOCK_BYTES);
        for bytes in (0..600).chain(BLOCK_BYTES - 20..BLOCK_BYTES + 20).chain(whole.len() - 60..=whole.len()) {
            assert_eq!(check(&whole[..bytes]), None, "{bytes} bytes");
        }
        assert_eq!(check(&[whole.as_slice(), &[0; 100]].concat()), None);
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let mut bytes = wal(&[0, 1, 10, 300, 20]);
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&bytes).is_some_and(|at| at <= (bit / 8) as u64), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn trailing_garbage_is_detected() {
        let whole = wal(&[1, 2, 3]);
        assert_eq!(check(&[whole.as_slice(), &[9; 3_000]].concat()), Some(whole.len() as u64));
    }
}
