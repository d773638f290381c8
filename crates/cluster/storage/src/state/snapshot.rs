//! Snapshots: the complete state as of one entry, sent to another node in chunks.
//!
//! A snapshot is a RocksDB checkpoint. It uses hard links, so creating one costs a flush but no copy. It is sent as
//! rows, sorted by key and split into chunks, each with a checksum. A chunk names the key after which it begins, so an
//! interrupted transfer resumes where the receiver stopped. The receiver writes the rows to a separate database, and
//! accepts it only if all rows together have the announced state hash.
//!
//! Replica-local rows ([`META`]) are not sent. The [`Header`] carries their information.

use std::path::Path;
use std::sync::Arc;

use portcullis_model::Revision;
use rocksdb::{DB, Direction, IteratorMode, Options as RocksOptions, ReadOptions};
use serde::{Deserialize, Serialize};

use super::folder::Removal;
use super::keys::{Key, Keys};
use super::open::Options;
use super::reads::StoreError;
use super::sum::Sum;
use super::table::{Global, TableInfo};
use super::tables;
use super::tables::cluster::META;
use crate::codec;
use crate::log::LogId;

/// The approximate size of a chunk, in bytes. One row always fits.
const CHUNK_BYTES: usize = 1_024 * 1_024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The term and index of the last included entry, or `None` before the first entry.
    pub applied: Option<(u64, u64)>,
    /// The membership as of that entry, in the form that the store was given.
    pub membership: Option<Vec<u8>>,
    /// The state hash, as [`Sum::to_bytes`].
    pub sum: [u8; 32],
}

impl Header {
    /// The last entry that the snapshot includes.
    pub fn applied(&self) -> Option<LogId> {
        self.applied.map(|(term, index)| LogId { term, index })
    }

    pub(super) fn revision(&self) -> Revision {
        Revision(self.applied.map_or(0, |(_, index)| index))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The key after which the rows begin, or `None` for the first chunk.
    pub after: Option<Vec<u8>>,
    /// The rows, as [`codec`] writes a list of pairs.
    pub rows: Vec<u8>,
    /// The CRC-32C of the rows.
    pub checksum: u32,
    /// Whether these are the last rows.
    pub last: bool,
}

pub(super) type Row = (Vec<u8>, Vec<u8>);

impl Chunk {
    fn new(after: Option<Vec<u8>>, rows: &[Row], last: bool) -> Self {
        let rows = codec::encode(&rows);
        Self { after, checksum: crc32c::crc32c(&rows), rows, last }
    }
}

/// A database checkpoint. Cheap to clone; its directory is deleted with the last clone.
#[derive(Clone)]
pub struct Snapshot {
    header: Header,
    frozen: Arc<Frozen>,
}

struct Frozen {
    // Field order matters: the database must be closed before its directory is deleted.
    db: DB,
    keys: Keys,
    _folder: Removal,
}

impl Snapshot {
    /// Opens a checkpoint and takes ownership of its directory.
    pub(super) fn open(header: Header, keys: Keys, path: &Path, options: &Options) -> Result<Self, StoreError> {
        let folder = Removal::new(path.to_owned(), true);
        let mut rocks = RocksOptions::default();
        rocks.set_max_file_opening_threads(options.opening_threads.into());
        let db = DB::open_for_read_only(&rocks, path, false)?;
        Ok(Self { header, frozen: Arc::new(Frozen { db, keys, _folder: folder }) })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the chunk that begins after a key. Blocks on disk I/O.
    pub fn chunk(&self, after: Option<Vec<u8>>) -> Result<Chunk, StoreError> {
        let Frozen { db, keys, .. } = &*self.frozen;
        let group = Key::group(keys.group);
        let first = after.as_ref().map_or_else(|| group.as_bytes().to_vec(), |after| [after, &[0][..]].concat());
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        options.set_iterate_upper_bound(group.end_of_prefix());
        let meta = META.prefix(*keys, Global);
        let mut rows: Vec<Row> = Vec::new();
        let mut bytes: usize = 0;
        for row in db.iterator_opt(IteratorMode::From(&first, Direction::Forward), options) {
            let (key, value) = row?;
            if key.starts_with(meta.as_bytes()) {
                continue;
            }
            bytes += key.len() + value.len();
            if bytes > CHUNK_BYTES && !rows.is_empty() {
                return Ok(Chunk::new(after, &rows, false));
            }
            rows.push((key.into_vec(), value.into_vec()));
        }
        Ok(Chunk::new(after, &rows, true))
    }
}

/// The sum of all rows of a database that are part of the state hash.
pub(super) fn sum_of(db: &DB, keys: Keys) -> Result<Sum, StoreError> {
    let mut sum = Sum::default();
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(Key::group(keys.group).end_of_prefix());
    let from = Key::group(keys.group);
    for row in db.iterator_opt(IteratorMode::From(from.as_bytes(), Direction::Forward), options) {
        let (key, value) = row?;
        if tables::of(&key).is_some_and(TableInfo::is_hashed) {
            sum = sum.plus(Sum::of_row(&key, &value));
        }
    }
    Ok(sum)
}
