//! Receiving a snapshot from another node.

use std::fs;
use std::io;
use std::path::Path;

use portcullis_fault::{Failed, Fault, Faults, Point, Points};
use rocksdb::{DB, DBCompressionType, IngestExternalFileOptions, SstFileWriter, WriteBatch};

use super::folder::{Folder, Removal};
use super::keys::{Keys, tag};
use super::open::{Options, rocks_options};
use super::reads::StoreError;
use super::row;
use super::snapshot::{Chunk, Header, all_rows, sum_of, with_row};
use super::sum::Sum;
use super::table::Global;
use super::tables::cluster::{APPLIED, MEMBERSHIP, META, STATE_HASH};
use super::tables::idempotency::{IDEMPOTENCY_RECORDS, IDEMPOTENCY_RECORDS_BY_AGE};
use crate::codec::DecodeError;
use crate::{rocks, wal};

/// The name of the row that identifies the snapshot being received.
const MARK: &str = "incoming";
/// The size at which [`Inbox::load`] begins the next SST file, in bytes.
const SST_BYTES: u64 = 64 * 1_024 * 1_024;

#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("the folder for a snapshot cannot be used")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The chunk was corrupted in transit and may be sent again.
    #[error("a snapshot chunk was corrupted in transit")]
    Damaged,
    #[error("a snapshot chunk is out of order")]
    OutOfOrder,
    #[error("a snapshot chunk is malformed")]
    Malformed(#[from] DecodeError),
    /// The received rows do not match the announced state hash. They are discarded, so the snapshot must be sent again.
    #[error("the snapshot does not have the state hash that was announced")]
    WrongSum,
}

impl From<Failed> for ReceiveError {
    fn from(failed: Failed) -> Self {
        Self::Io(failed.into())
    }
}

impl From<rocksdb::Error> for ReceiveError {
    fn from(error: rocksdb::Error) -> Self {
        Self::Store(error.into())
    }
}

/// Receives snapshots. Cheap to clone, and usable concurrently with the store.
#[derive(Clone, Debug)]
pub struct Inbox {
    pub(super) folder: Folder,
    pub(super) options: Options,
}

/// A snapshot that is being received.
pub struct Incoming {
    db: DB,
    keys: Keys,
    header: Header,
    last_key: Option<Vec<u8>>,
    /// The state hash of the rows so far.
    sum: Sum,
    folder: Folder,
    faults: Faults,
    points: Points,
}

/// A completely received snapshot. Its directory is deleted on drop unless it is installed.
#[derive(Debug)]
pub struct Received {
    pub(super) header: Header,
    pub(super) removal: Removal,
}

impl Inbox {
    /// Starts receiving a snapshot, or resumes if it is the one that was already being received. `sender` distinguishes
    /// snapshots of the same entry from different nodes, which may split the rows into different chunks. Blocks while it
    /// reads the rows that it already has.
    pub fn receive(&self, sender: u64, header: &Header) -> Result<Incoming, ReceiveError> {
        let path = self.folder.incoming();
        let keys = Keys { group: self.options.group };
        let mark = (sender, header.clone());
        // Start over if the partial database has corruption that would make RocksDB loop forever or drop records.
        let same = if wal::flaws(&path)?.is_empty() { open(&path, &self.options, false).ok() } else { None };
        let same = same.filter(|db| marked(db, keys).as_ref() == Some(&mark));
        let db = if let Some(db) = same {
            db
        } else {
            clear(&path)?;
            let db = open(&path, &self.options, true)?;
            let key = META.key(keys, Global, MARK);
            db.put(key.as_bytes(), row::encode(header.revision(), &mark))?;
            db
        };
        let points = self.options.points.clone();
        points.fail(Point::SnapshotReceiveBegun)?;
        let last_key = last_key(&db, keys)?;
        let sum = sum_of(&db, keys)?;
        let folder = self.folder.clone();
        let faults = self.options.faults;
        Ok(Incoming { db, keys, header: header.clone(), last_key, sum, folder, faults, points })
    }

    /// Writes all chunks of a snapshot directly to compressed SST files. The caller must verify the state hash before it
    /// installs the result. Blocks on disk I/O.
    pub fn load(&self, header: &Header, chunks: &mut dyn Iterator<Item = Chunk>) -> Result<Received, ReceiveError> {
        let path = self.folder.incoming();
        let rocks = rocks_options(&self.options);
        clear(&path)?;
        let db = DB::open(&rocks, &path)?;
        let mut ingestion = IngestExternalFileOptions::default();
        ingestion.set_move_files(true);
        let mut chunks = chunks.peekable();
        let file = path.join("loading");
        while chunks.peek().is_some() {
            let mut writer = SstFileWriter::create(&rocks);
            writer.open(&file)?;
            while let Some(chunk) = chunks.next_if(|_| writer.file_size() < SST_BYTES) {
                chunk.decode_rows()?.into_iter().try_for_each(|(key, value)| writer.put(key, value))?;
            }
            writer.finish()?;
            db.ingest_external_file_opts(&ingestion, vec![&file])?;
        }
        write_position(&db, Keys { group: self.options.group }, header)?;
        Ok(Received { header: header.clone(), removal: Removal::new(path, true) })
    }
}

impl Received {
    pub fn header(&self) -> &Header {
        &self.header
    }
}

impl Incoming {
    /// Returns the key after which the next chunk begins, or `None` at the start.
    pub fn after(&self) -> Option<&[u8]> {
        self.last_key.as_deref()
    }

    /// Writes a chunk. Blocks on disk I/O.
    pub fn take(&mut self, chunk: &Chunk) -> Result<(), ReceiveError> {
        if crc32c::crc32c(&chunk.rows) != chunk.checksum {
            return Err(ReceiveError::Damaged);
        }
        if chunk.after != self.last_key {
            return Err(ReceiveError::OutOfOrder);
        }
        let mut batch = WriteBatch::with_capacity_bytes(2 * chunk.rows.len());
        let mut last = self.last_key.as_deref();
        let mut sum = self.sum;
        for (key, value) in chunk.decode_rows()? {
            if last.is_some_and(|last| key <= last) {
                return Err(ReceiveError::OutOfOrder);
            }
            batch.put(key, value);
            sum = with_row(sum, key, value);
            last = Some(key);
        }
        self.points.fail(Point::SnapshotReceiveBeforeChunk)?;
        self.db.write(batch)?;
        self.points.fail(Point::SnapshotReceiveChunk)?;
        self.last_key = last.map(<[u8]>::to_vec);
        self.sum = sum;
        Ok(())
    }

    /// Verifies the complete snapshot and closes it. Blocks on disk I/O.
    pub fn finish(self) -> Result<Received, ReceiveError> {
        let Self { db, keys, header, sum, folder, faults, points, .. } = self;
        let path = folder.incoming();
        if sum != Sum::from_bytes(header.sum) {
            drop(db);
            clear(&path)?;
            return Err(ReceiveError::WrongSum);
        }
        points.fail(Point::SnapshotReceiveChecked)?;
        if faults.has(Fault::SnapshotForgetsOutcomes) {
            forget_outcomes(&db, keys)?;
        }
        write_position(&db, keys, &header)?;
        drop(db);
        points.pass(Point::SnapshotReceiveFinished);
        Ok(Received { header, removal: Removal::new(path, true) })
    }
}

/// Completes a received database with the rows that the header stands for, and makes it durable.
fn write_position(db: &DB, keys: Keys, header: &Header) -> Result<(), rocksdb::Error> {
    let revision = header.revision();
    let mut batch = WriteBatch::default();
    batch.delete(META.key(keys, Global, MARK).as_bytes());
    if let Some(applied) = &header.applied {
        batch.put(APPLIED.key(keys, Global, ()).as_bytes(), row::encode(revision, applied));
    }
    batch.put(STATE_HASH.key(keys, Global, ()).as_bytes(), row::encode(revision, &header.sum));
    if let Some(membership) = &header.membership {
        batch.put(MEMBERSHIP.key(keys, Global, ()).as_bytes(), row::encode(revision, membership));
    }
    db.write(batch)?;
    db.flush_wal(true)?;
    db.flush()
}

/// Deletes the idempotency records after the state hash has been verified, for the `SnapshotForgetsOutcomes` mutant.
fn forget_outcomes(db: &DB, keys: Keys) -> Result<(), rocksdb::Error> {
    let is_outcome = |key: &[u8]| {
        tag(key).is_some_and(|tag| [IDEMPOTENCY_RECORDS.info.tag, IDEMPOTENCY_RECORDS_BY_AGE.info.tag].contains(&tag))
    };
    let mut batch = WriteBatch::default();
    rocks::visit(all_rows(db, keys), |key, _| {
        if is_outcome(key) {
            batch.delete(key);
        }
        true
    })?;
    db.write(batch)
}

fn open(path: &Path, options: &Options, create: bool) -> Result<DB, rocksdb::Error> {
    let mut rocks = rocks_options(options);
    rocks.create_if_missing(create);
    // Rows arrive in order, so the flushed files move to the last level without being rewritten.
    rocks.set_compression_per_level(&[DBCompressionType::Lz4]);
    DB::open(&rocks, path)
}

fn marked(db: &DB, keys: Keys) -> Option<(u64, Header)> {
    let mark = db.get(META.key(keys, Global, MARK).as_bytes()).ok()??;
    row::decode(&mark).ok()
}

fn last_key(db: &DB, keys: Keys) -> Result<Option<Vec<u8>>, ReceiveError> {
    let meta = META.prefix(keys, Global);
    let mut rows = all_rows(db, keys);
    rows.seek_to_last();
    while rows.key().is_some_and(|key| key.starts_with(meta.as_bytes())) {
        rows.prev();
    }
    rows.status()?;
    Ok(rows.key().map(<[u8]>::to_vec))
}

fn clear(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
