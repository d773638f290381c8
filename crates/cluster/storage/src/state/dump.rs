//! Dumps: every replicated row as of one entry, read from the live database for a backup.
//!
//! A dump holds a RocksDB snapshot, so it costs no flush and no copy, and does not involve the task that applies the
//! log. Its chunks are those of a [`Snapshot`](super::Snapshot). A [`Tally`] recomputes from them what the dump announced.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use portcullis_audit::{Hash, tree};
use portcullis_model::{ClusterId, Timestamp};

use super::database::Database;
use super::db_snapshot::DbSnapshot;
use super::keys;
use super::reader::Reader;
use super::reads::StoreError;
use super::row;
use super::snapshot::{Chunk, Header, read_chunk, with_row};
use super::sum::Sum;
use super::table::Global;
use super::tables::audit::{LEAF, TREE_HASH, TREE_SIZE};
use super::tables::cluster::{APPLIED, ID, MEMBERSHIP, STAMP, STATE_HASH, VERSION};
use super::tables::relationships::TUPLE;
use super::tables::shards::INCARNATION;
use crate::codec::{self, DecodeError};

/// The state as of one entry. Space that later writes would free stays in use until the dump is dropped.
pub struct Dump {
    pub header: Header,
    /// The id in the names of its backups, if it is initialised.
    pub cluster: Option<ClusterId>,
    pub cluster_version: u32,
    /// The time of the last command.
    pub changed_at: Timestamp,
    /// The number of leaves in the audit log.
    pub audit_size: u64,
    pub audit_root: Hash,
    pub rows_estimate: u64,
    // Field order matters: the snapshot must be released before erased rows are purged.
    rows: DbSnapshot,
    _open: OpenDump,
}

/// Postpones the purge of erased rows until it is dropped, because a database snapshot would keep them on disk.
pub struct OpenDump(Arc<Database>);

/// Totals over rows that arrive in key order.
#[derive(Debug, Default)]
pub struct Tally {
    pub rows: u64,
    pub relationships: u64,
    pub sum: Sum,
    leaves: Option<tree::Span>,
    /// The positions of the subtrees before the first leaf, and their hashes.
    before: (Vec<u64>, Vec<Hash>),
}

impl Reader {
    /// Announces another long read of a snapshot. Call it before taking the snapshot, and drop the result after it.
    pub fn postpone_purge(&self) -> OpenDump {
        OpenDump::of(&self.reads().db)
    }

    /// Opens a dump of the latest state, which includes at least the published version.
    pub fn dump(&self) -> Result<Dump, StoreError> {
        let reads = self.reads();
        let db = Arc::clone(&reads.db);
        let keys = reads.keys;
        let open = OpenDump::of(&db);
        let rows_estimate = db.rocks.property_int_value("rocksdb.estimate-num-keys")?.unwrap_or_default();
        let rows = DbSnapshot::now(db, keys);
        let audit_size = rows.read(&TREE_SIZE.key(keys, Global, ()))?.unwrap_or_default();
        let audit_root = tree::root(audit_size, |position| {
            let key = TREE_HASH.key(keys, Global, position);
            rows.read::<Hash>(&key)?.ok_or_else(|| StoreError::malformed(key.as_bytes()))
        })?;
        Ok(Dump {
            header: Header {
                applied: rows.read(&APPLIED.key(keys, Global, ()))?,
                membership: rows.read(&MEMBERSHIP.key(keys, Global, ()))?,
                sum: rows.read(&STATE_HASH.key(keys, Global, ()))?.unwrap_or_default(),
            },
            cluster: super::lineage::series(
                keys.group,
                rows.read(&ID.key(keys, Global, ()))?,
                rows.read(&INCARNATION.key(keys, Global, ()))?,
            ),
            cluster_version: rows.read(&VERSION.key(keys, Global, ()))?.unwrap_or(1),
            changed_at: Timestamp(rows.read(&STAMP.key(keys, Global, ()))?.unwrap_or_default()),
            audit_size,
            audit_root,
            rows_estimate,
            rows,
            _open: open,
        })
    }
}

impl Dump {
    /// Returns the encoded rows of the chunk after a key, or `None` at the end. Blocks on disk I/O.
    pub fn next_rows(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, StoreError> {
        let iterator = |first: &[u8], end: &[u8], options| self.rows.iterator(first, end, options);
        let (chunk, last_key) = read_chunk(self.rows.keys, after.map(<[u8]>::to_vec), iterator)?;
        Ok(last_key.and(Some(chunk.rows)))
    }
}

impl OpenDump {
    fn of(db: &Arc<Database>) -> Self {
        db.open_dumps.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(db))
    }
}

impl Drop for OpenDump {
    fn drop(&mut self) {
        self.0.open_dumps.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A key and its value, borrowed from a chunk.
pub type BorrowedRow<'a> = (&'a [u8], &'a [u8]);

impl Chunk {
    pub fn of_encoded(after: Option<Vec<u8>>, rows: Vec<u8>, last: bool) -> Self {
        Self { after, checksum: crc32c::crc32c(&rows), rows, last }
    }

    /// Returns the rows without copying them.
    pub fn decode_rows(&self) -> Result<Vec<BorrowedRow<'_>>, DecodeError> {
        codec::decode_borrowed(&self.rows)
    }
}

impl Tally {
    /// Adds the next row. Fails if it is an audit leaf that cannot be decoded.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        self.rows += 1;
        self.sum = with_row(self.sum, key, value);
        let tag = keys::tag(key);
        let number = || keys::suffix(key).try_into().ok().map(u64::from_be_bytes);
        if tag == Some(TUPLE.info.tag) {
            self.relationships += 1;
        } else if tag == Some(LEAF.info.tag) {
            let leaves = self.leaves.get_or_insert_with(|| {
                let first = number().unwrap_or(0);
                self.before.0 = tree::largest(first).collect();
                tree::Span::behind(first)
            });
            leaves.push(tree::leaf_hash(&row::decode::<serde_bytes::ByteBuf>(value)?));
        } else if tag == Some(TREE_HASH.info.tag) && self.before.0.get(self.before.1.len()).copied() == number() {
            self.before.1.push(row::decode(value)?);
        }
        Ok(())
    }

    /// Returns the size and root of the audit log, computed from its leaves and the subtrees before them.
    pub fn audit(&self) -> (u64, Hash) {
        let leaves = self.leaves.clone().unwrap_or_default();
        (leaves.size(), leaves.root(&self.before.1).unwrap_or_default())
    }
}
