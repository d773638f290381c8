//! Full compaction of a database's SST files.

use std::collections::BTreeSet;
use std::io;
use std::sync::Weak;

use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};

/// Compacts every SST file to drop overwritten and deleted data. The database remains readable and writable meanwhile.
pub(crate) fn rewrite(db: &DB) -> io::Result<()> {
    let errors = background_errors(db);
    db.flush().map_err(io::Error::other)?;
    let old = names(db)?;
    let mut options = CompactOptions::default();
    // By default, RocksDB does not rewrite the bottommost level.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    // RocksDB's C API discards the status of a compaction, so only its effects tell whether it succeeded.
    db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
    if background_errors(db) != errors || !old.is_disjoint(&names(db)?) {
        let log = db.path().join("LOG");
        return Err(io::Error::other(format!("the compaction did not complete: see `{}`", log.display())));
    }
    Ok(())
}

fn background_errors(db: &DB) -> Option<u64> {
    db.property_int_value("rocksdb.background-errors").ok().flatten()
}

fn names(db: &DB) -> io::Result<BTreeSet<String>> {
    Ok(db.live_files().map_err(io::Error::other)?.into_iter().map(|file| file.name).collect())
}

/// A weak handle to the SST files of a database that is owned elsewhere.
#[derive(Clone)]
pub struct SstFiles(pub(crate) Weak<DB>);

impl SstFiles {
    /// Compacts the files to drop deleted data. Blocks until done.
    pub fn rewrite(&self) -> io::Result<()> {
        let db = self.0.upgrade().ok_or_else(|| io::Error::other("the database is closed"))?;
        rewrite(&db)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn a_compaction_that_fails_or_is_skipped_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let db = DB::open_default(folder.path()).unwrap();
        rewrite(&db).unwrap();
        db.put("name", "value").unwrap();
        rewrite(&db).unwrap();
        let table = folder.path().join(names(&db).unwrap().first().unwrap().trim_start_matches('/'));
        std::fs::File::options().write(true).open(table).unwrap().write_all_at(b"damage", 0).unwrap();
        assert!(rewrite(&db).unwrap_err().to_string().contains("did not complete"));
        assert!(SstFiles(Weak::new()).rewrite().is_err());
    }
}
