//! Full compaction of a database's SST files.

use std::sync::Weak;

use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};

/// Compacts every SST file to drop overwritten and deleted data. The database remains readable and writable meanwhile.
pub(crate) fn rewrite(db: &DB) -> Result<(), rocksdb::Error> {
    db.flush()?;
    let mut options = CompactOptions::default();
    // By default, RocksDB does not rewrite the bottommost level.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
    Ok(())
}

/// A weak handle to the SST files of a database that is owned elsewhere.
#[derive(Clone)]
pub struct SstFiles(pub(crate) Weak<DB>);

impl SstFiles {
    /// Compacts the files to drop deleted data. Blocks until done.
    pub fn rewrite(&self) -> std::io::Result<()> {
        self.0.upgrade().map_or(Ok(()), |db| rewrite(&db).map_err(std::io::Error::other))
    }
}
