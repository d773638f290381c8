//! Opens a log store, and rejects one that is corrupt or belongs to another node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use portcullis_fault::{Fault, Point};
use rocksdb::{BlockBasedOptions, DB, DBRecoveryMode, Options as RocksOptions, WriteBatch, WriteOptions};

use super::acked::{Acked, AckedFile, Found};
use super::identity::{self, ClusterBinder, Identity, Malformed, Owner};
use super::rows::{Mark, RowError, Rows, term};
use super::tail::Tail;
use super::writer::Writer;
use super::{Bounds, Log, Options, Shared, View, Vote};
use crate::wal::{self, CorruptRecord};

/// The remedy that errors suggest for a corrupt store.
const REMEDY: &str = "move the node's data folder aside and let it join again as a learner under a new node id";

/// Drops only an incomplete last record. `ACKED` shows whether that record was acknowledged.
const RECOVERY: DBRecoveryMode = DBRecoveryMode::TolerateCorruptedTailRecords;

/// An error from opening a log store. The node must not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("`{}` cannot be used", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the log in `{}` does not open: is another process using it? if it is damaged, {REMEDY}", path.display())]
    RocksDb {
        path: PathBuf,
        #[source]
        source: rocksdb::Error,
    },
    #[error("the log in `{}` is damaged: {what}; {REMEDY}", path.display())]
    Damaged { path: PathBuf, what: String },
    #[error(
        "`{}` belongs to node {} of group {}, and this is node {} of group {}: give this node a data folder of its own",
        path.display(), found.node, found.group, expected.node, expected.group
    )]
    OtherOwner { path: PathBuf, found: Owner, expected: Owner },
    #[error("`{}` was written by a newer version (format {found}): upgrade the binary", path.display())]
    Newer { path: PathBuf, found: u8 },
}

impl Log {
    /// Returns the owner of the log in a directory, or `None` if there is no log.
    pub fn owner(folder: &Path) -> Result<Option<Owner>, OpenError> {
        let path = folder.join("IDENTITY");
        match identity::read(&path).map_err(|source| OpenError::Io { path: path.clone(), source })? {
            None => Ok(None),
            Some(found) => Ok(Some(found.map_err(|malformed| malformed.at(&path))?.owner)),
        }
    }

    /// Opens the log in an existing directory, creating a new log if there is none.
    pub fn open(folder: &Path, options: &Options, owner: Owner) -> Result<Self, OpenError> {
        let identity_path = folder.join("IDENTITY");
        let acked_path = folder.join("ACKED");
        let in_acked = |source| OpenError::Io { path: acked_path.clone(), source };
        let damaged = |path: &Path, what: &str| OpenError::Damaged { path: path.to_owned(), what: what.to_owned() };
        let (sequence, acked, is_new) = match AckedFile::read(&acked_path).map_err(in_acked)? {
            Found::Nothing => (0, Acked::default(), true),
            Found::Acked(sequence, acked) => (sequence, acked, false),
            Found::Damaged => return Err(damaged(&acked_path, "neither of its slots is intact")),
        };
        let Some(identity) = open_identity(&identity_path, owner, is_new)? else {
            return Err(damaged(&identity_path, "it is missing"));
        };
        let path = folder.join("entries");
        let flaws = wal::flaws(&path).map_err(|source| OpenError::Io { path: path.clone(), source })?;
        let drops_records = options.faults.has(Fault::RecoveryDropsRecords);
        if !drops_records && let Some(CorruptRecord { path, at }) = flaws.first() {
            return Err(damaged(path, &format!("the record at byte {at} is corrupt")));
        }
        let recovery = if drops_records { DBRecoveryMode::PointInTime } else { RECOVERY };
        let db = DB::open(&rocks_options(is_new, recovery, options), &path)
            .map_err(|source| OpenError::RocksDb { path: path.clone(), source })?;
        let rows = Rows { db: Arc::new(db), group: owner.group };
        if is_new && !rows.is_empty().map_err(|error| ContentsError::from(error).at(&path))? {
            return Err(damaged(&acked_path, "it is missing or was never written, but the log is not empty"));
        }
        let needed = if drops_records { Acked::default() } else { acked };
        let contents = Contents::read(&rows, needed).map_err(|error| error.at(&path))?;
        // The incarnation is stored in two places, so that corruption of one cannot cause an old value to be reused.
        let incarnation = AckedFile::beside(sequence, contents.incarnation.max(sequence) + 1);
        let mut acked_file = AckedFile::open(&acked_path, incarnation - 1, acked).map_err(in_acked)?;
        let reached = Acked { last: contents.bounds.last, vote: contents.vote };
        options.points.pass(Point::LogOpenRead);
        // Entries that are on disk but were never acknowledged are kept, and treated as acknowledged from here on.
        acked_file.write(reached).map_err(in_acked)?;
        options.points.pass(Point::LogOpenAcked);
        put_incarnation(&rows, incarnation).map_err(|error| error.at(&path))?;
        options.points.pass(Point::LogOpenNumbered);
        let tail = Tail::new(contents.bounds, options.tail_bytes);
        let shared = Arc::new(Shared {
            membership: options.pool.join(&rows.db, options.write_buffer_bytes, false),
            rows,
            view: RwLock::new(View { tail, vote: contents.vote }),
            incarnation,
            pristine: contents.bounds.last.is_none() && contents.vote.is_none(),
            adopter: ClusterBinder::new(identity_path, identity),
        });
        let writer = Writer::start(Arc::clone(&shared), acked_file, options)
            .map_err(|source| OpenError::Io { path: folder.to_owned(), source })?;
        Ok(Self { shared, writer: Arc::new(writer) })
    }
}

/// Reads the identity, or writes it for a new log. Returns `None` if an existing log has no identity file.
fn open_identity(path: &Path, owner: Owner, is_new: bool) -> Result<Option<Identity>, OpenError> {
    let io = |source| OpenError::Io { path: path.to_owned(), source };
    let Some(found) = identity::read(path).map_err(io)? else {
        if !is_new {
            return Ok(None);
        }
        let new = Identity { owner, cluster: None };
        identity::write(path, &new).map_err(io)?;
        return Ok(Some(new));
    };
    match found {
        Ok(found) if found.owner == owner => Ok(Some(found)),
        Ok(found) => Err(OpenError::OtherOwner { path: path.to_owned(), found: found.owner, expected: owner }),
        Err(malformed) => Err(malformed.at(path)),
    }
}

impl Malformed {
    fn at(self, path: &Path) -> OpenError {
        let path = path.to_owned();
        match self {
            Self::Version(found) => OpenError::Newer { path, found },
            Self::Damaged => OpenError::Damaged { path, what: "its checksum does not match".to_owned() },
        }
    }
}

/// A problem with the stored rows, before the path is attached.
enum ContentsError {
    Row(RowError),
    Lost(String),
}

impl From<RowError> for ContentsError {
    fn from(error: RowError) -> Self {
        Self::Row(error)
    }
}

impl ContentsError {
    fn at(self, path: &Path) -> OpenError {
        let path = path.to_owned();
        match self {
            Self::Row(RowError::RocksDb(source)) => OpenError::RocksDb { path, source },
            Self::Row(RowError::Version { found, .. }) => OpenError::Newer { path, found },
            Self::Row(error @ (RowError::Damaged { .. } | RowError::Missing { .. })) => {
                OpenError::Damaged { path, what: error.to_string() }
            }
            Self::Lost(what) => OpenError::Damaged { path, what },
        }
    }
}

struct Contents {
    bounds: Bounds,
    vote: Option<Vote>,
    incarnation: u64,
}

impl Contents {
    /// Scans and verifies all entries. Each must be intact and follow its predecessor, there must be no gap after the
    /// start or the purge point, and the acknowledged entry and vote must be present.
    fn read(rows: &Rows, acked: Acked) -> Result<Self, ContentsError> {
        let purged = rows.id(Mark::Purged)?;
        let mut last = purged;
        let mut has_acked = acked.last.is_none_or(|acked| purged.is_some_and(|purged| acked.index <= purged.index));
        rows.scan(0..u64::MAX, |entry, previous_term| {
            let id = entry.id;
            let next = last.map_or(0, |last| last.index + 1);
            if id.index != next {
                return Err(ContentsError::Lost(format!("entry {next} is missing")));
            }
            if previous_term != term(last) {
                let what = format!("entry {} does not follow the one before it, which is of term {}", next, term(last));
                return Err(ContentsError::Lost(what));
            }
            has_acked |= acked.last == Some(id);
            last = Some(id);
            Ok(())
        })?;
        if let (Some(acked), false) = (acked.last, has_acked) {
            let reached = last.map_or("nothing".to_owned(), |last| format!("entry {}", last.index));
            let what =
                format!("entry {} of term {} was acknowledged, and only {reached} is there", acked.index, acked.term);
            return Err(ContentsError::Lost(what));
        }
        let vote = rows.vote()?;
        if let Some(acked) = acked.vote
            && !vote.is_some_and(|vote| vote.covers(&acked))
        {
            let what = format!("a vote of term {} was acknowledged but is missing", acked.term);
            return Err(ContentsError::Lost(what));
        }
        Ok(Self { bounds: Bounds { purged, last }, vote, incarnation: rows.number(Mark::Incarnation)?.unwrap_or(0) })
    }
}

impl Vote {
    /// Whether a node that holds this vote could previously have cast `earlier`.
    fn covers(&self, earlier: &Self) -> bool {
        self.term > earlier.term
            || (self.term == earlier.term && self.node == earlier.node && self.committed >= earlier.committed)
    }
}

fn put_incarnation(rows: &Rows, incarnation: u64) -> Result<(), ContentsError> {
    let mut batch = WriteBatch::default();
    rows.put_number(&mut batch, Mark::Incarnation, incarnation);
    let mut options = WriteOptions::default();
    options.set_sync(true);
    rows.db.write_opt(batch, &options).map_err(RowError::from)?;
    Ok(())
}

fn rocks_options(is_new: bool, recovery: DBRecoveryMode, options: &Options) -> RocksOptions {
    let mut rocks = crate::rocks::options(options.opening_threads, &options.pool);
    // Never recreate a log that has acknowledged a write.
    rocks.create_if_missing(is_new);
    rocks.set_wal_recovery_mode(recovery);
    rocks.set_write_buffer_size(options.write_buffer_bytes);
    wal::limit_preallocation(&mut rocks, options.wal_bytes);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(options.pool.cache());
    rocks.set_block_based_table_factory(&table);
    rocks
}
