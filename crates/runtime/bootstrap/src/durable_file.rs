//! Small files in the data folder that must survive a crash.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Replaces a file atomically, and syncs it and its folder.
pub fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(contents)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(folder)?.sync_all()
}
