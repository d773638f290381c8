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
use rocksdb::{DB, ReadOptions};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::folder::Removal;
use super::keys::{Key, Keys};
use super::open::{Options, rocks_options};
use super::reads::StoreError;
use super::sum::Sum;
use super::table::{Global, TableInfo};
use super::tables;
use super::tables::cluster::META;
use crate::log::LogId;
use crate::{codec, rocks};

/// The approximate size of a chunk, in bytes. One row always fits.
const CHUNK_BYTES: usize = 1_024 * 1_024;
/// The block cache of a checkpoint. It also limits the indexes of its files, which grow with the audit log.
const CACHE_BYTES: usize = 1_024 * 1_024;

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
    #[serde(with = "serde_bytes")]
    pub rows: Vec<u8>,
    /// The CRC-32C of the rows.
    pub checksum: u32,
    /// Whether these are the last rows.
    pub last: bool,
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
        let mut rocks = rocks_options(&Options { pool: crate::pool::Pool::fixed(CACHE_BYTES), ..options.clone() });
        rocks.create_if_missing(false);
        let db = DB::open_for_read_only(&rocks, path, false)?;
        Ok(Self { header, frozen: Arc::new(Frozen { db, keys, _folder: folder }) })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the chunk that begins after a key. Blocks on disk I/O.
    pub fn chunk(&self, after: Option<Vec<u8>>) -> Result<Chunk, StoreError> {
        Ok(self.chunk_and_end(after)?.0)
    }

    /// Like [`Self::chunk`], and also returns the chunk's last key.
    pub fn chunk_and_end(&self, after: Option<Vec<u8>>) -> Result<(Chunk, Option<Vec<u8>>), StoreError> {
        let Frozen { db, keys, .. } = &*self.frozen;
        read_chunk(*keys, after, |first, end, options| rocks::iterator(db, first, end, options))
    }
}

/// Returns the chunk of replicated rows that begins after a key, and its last key if it has rows.
pub(super) fn read_chunk<'a>(
    keys: Keys,
    after: Option<Vec<u8>>,
    iterator: impl FnOnce(&[u8], &[u8], ReadOptions) -> rocks::Iterator<'a>,
) -> Result<(Chunk, Option<Vec<u8>>), StoreError> {
    let group = Key::group(keys.group);
    let first = after.as_ref().map_or_else(|| group.as_bytes().to_vec(), |after| [after, &[0][..]].concat());
    let mut options = ReadOptions::default();
    // A scan of everything would evict the blocks that checks of spilled tenants need.
    options.fill_cache(false);
    let meta = META.prefix(keys, Global);
    let mut bytes = Vec::with_capacity(CHUNK_BYTES);
    let mut extents = Vec::new();
    let is_last = rocks::visit(iterator(&first, &group.end_of_prefix(), options), |key, value| {
        if key.starts_with(meta.as_bytes()) {
            return true;
        }
        let middle = bytes.len() + key.len();
        let fits = bytes.is_empty() || middle + value.len() <= CHUNK_BYTES;
        if fits {
            extents.push((bytes.len()..middle, middle..middle + value.len()));
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value);
        }
        fits
    })?;
    // Byte strings encode as lists of bytes do, but are copied at once.
    let rows: Vec<_> =
        extents.into_iter().map(|(key, value)| (Bytes::new(&bytes[key]), Bytes::new(&bytes[value]))).collect();
    Ok((Chunk::of_encoded(after, codec::encode(&rows), is_last), rows.last().map(|(key, _)| key.to_vec())))
}

/// Returns an unpositioned iterator over all rows of a group.
pub(super) fn all_rows(db: &DB, keys: Keys) -> rocks::Iterator<'_> {
    let group = Key::group(keys.group);
    rocks::iterator(db, group.as_bytes(), &group.end_of_prefix(), ReadOptions::default())
}

/// The sum of all rows of a database that are part of the state hash.
pub(super) fn sum_of(db: &DB, keys: Keys) -> Result<Sum, StoreError> {
    let mut sum = Sum::default();
    rocks::visit(all_rows(db, keys), |key, value| {
        sum = with_row(sum, key, value);
        true
    })?;
    Ok(sum)
}

/// Adds a row to a state hash, if its table is part of it.
pub(super) fn with_row(sum: Sum, key: &[u8], value: &[u8]) -> Sum {
    if tables::of(key).is_some_and(TableInfo::is_hashed) { sum.plus(Sum::of_row(key, value)) } else { sum }
}
