//! Backup files: a manifest, and then the rows of the state in key order.
//!
//! The writer and the reader both recompute the state hash and the audit root from the rows. A damaged replica
//! therefore cannot produce a backup that looks complete.

use std::io::{self, Read, Write};

use portcullis_storage::state::{self, Chunk, Dump, Tally};

use crate::frames::{Format, FrameReader, FrameWriter, ReadError};
use crate::keys::{Identities, Recipients};
use crate::manifest::Manifest;

const FORMAT: Format = Format { magic: *b"PCBACKUP", version: 1, name: "backup" };
const MANIFEST: u8 = 1;
const ROWS: u8 = 2;

/// How much has been written or read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub rows: u64,
    pub relationships: u64,
}

/// Why a backup was not written. The output has no end marker.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("a backup of a secured cluster contains the cluster key, so it must be encrypted: give a recipient")]
    NeedsRecipient,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    State(#[from] state::StoreError),
    /// The rows contradict the replica's own hashes.
    #[error("this node's state is damaged ({0}): back up another node, and replace this one")]
    Damaged(&'static str),
}

/// Writes a backup, one chunk at a time.
pub struct BackupWriter<W: Write> {
    frames: FrameWriter<W>,
    dump: Dump,
    verifier: Verifier,
}

/// Reads and verifies a backup.
pub struct BackupReader {
    frames: FrameReader,
    verifier: Verifier,
    /// The rows after those that were returned, read ahead to tell which chunk is the last.
    ahead: Option<Vec<u8>>,
}

/// Compares rows with their manifest.
struct Verifier {
    manifest: Manifest,
    tally: Tally,
    last_key: Option<Vec<u8>>,
}

impl<W: Write> BackupWriter<W> {
    /// Starts the backup of a dump that `manifest` describes.
    pub fn new(out: W, dump: Dump, manifest: Manifest, recipients: &Recipients) -> Result<Self, WriteError> {
        if manifest.cluster_key.is_some() && recipients.is_empty() {
            return Err(WriteError::NeedsRecipient);
        }
        let mut frames = FrameWriter::new(out, FORMAT, recipients)?;
        frames.frame(MANIFEST, &manifest.encode())?;
        Ok(Self { frames, dump, verifier: Verifier::new(manifest) })
    }

    /// Writes the next chunk, and returns `false` if there is none.
    pub fn write_chunk(&mut self) -> Result<bool, WriteError> {
        let Some(rows) = self.dump.next_rows(self.verifier.last_key.as_deref())? else { return Ok(false) };
        let chunk = self.verifier.add(rows, false).map_err(WriteError::Damaged)?;
        self.frames.frame(ROWS, &chunk.rows)?;
        Ok(true)
    }

    /// Returns what has been written so far.
    pub fn totals(&self) -> Totals {
        self.verifier.totals()
    }

    /// Writes the remaining chunks and the end marker, and returns the output.
    pub fn finish(mut self) -> Result<W, WriteError> {
        while self.write_chunk()? {}
        self.verifier.finish().map_err(WriteError::Damaged)?;
        Ok(self.frames.finish()?)
    }
}

impl BackupReader {
    /// Opens a backup and reads its manifest.
    pub fn new(input: Box<dyn Read + Send>, identities: &Identities) -> Result<Self, ReadError> {
        let mut frames = FrameReader::new(input, FORMAT, identities)?;
        let Some((MANIFEST, manifest)) = frames.next_frame()? else {
            return Err(ReadError::Damaged("it has no manifest"));
        };
        let mut reader = Self { frames, verifier: Verifier::new(Manifest::decode(&manifest)?), ahead: None };
        reader.ahead = reader.next_rows()?;
        Ok(reader)
    }

    /// Returns the manifest, whose claims are verified only once [`BackupReader::next_chunk`] has returned `None`.
    pub fn manifest(&self) -> &Manifest {
        &self.verifier.manifest
    }

    pub fn is_encrypted(&self) -> bool {
        self.frames.is_encrypted()
    }

    /// Returns the next chunk, or `None` at the end of a file whose rows match the manifest. The reader must not be
    /// used after an error.
    pub fn next_chunk(&mut self) -> Result<Option<Chunk>, ReadError> {
        let Some(rows) = self.ahead.take() else {
            return self.verifier.finish().map(|()| None).map_err(ReadError::Damaged);
        };
        self.ahead = self.next_rows()?;
        self.verifier.add(rows, self.ahead.is_none()).map(Some).map_err(ReadError::Damaged)
    }

    /// Returns what has been read so far.
    pub fn totals(&self) -> Totals {
        self.verifier.totals()
    }

    fn next_rows(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        match self.frames.next_frame()? {
            Some((ROWS, rows)) => Ok(Some(rows)),
            Some(_) => Err(ReadError::Damaged("a frame has an unknown tag")),
            None => Ok(None),
        }
    }
}

impl Verifier {
    fn new(manifest: Manifest) -> Self {
        Self { manifest, tally: Tally::default(), last_key: None }
    }

    fn add(&mut self, rows: Vec<u8>, last: bool) -> Result<Chunk, &'static str> {
        let chunk = Chunk::of_encoded(self.last_key.take(), rows, last);
        let mut previous = chunk.after.as_deref();
        for (key, value) in chunk.decode_rows().map_err(|_| "a chunk of rows is malformed")? {
            if previous.is_some_and(|previous| key <= previous) {
                return Err("the rows are out of order");
            }
            self.tally.add(key, value).map_err(|_| "an audit leaf is malformed")?;
            previous = Some(key);
        }
        self.last_key = previous.map(<[u8]>::to_vec);
        Ok(chunk)
    }

    fn finish(&self) -> Result<(), &'static str> {
        if self.tally.sum.to_bytes() != self.manifest.state_hash {
            return Err("the rows do not have the recorded state hash");
        }
        if self.tally.audit() != (self.manifest.audit_size, self.manifest.audit_root) {
            return Err("the audit log does not have the recorded root");
        }
        Ok(())
    }

    fn totals(&self) -> Totals {
        Totals { rows: self.tally.rows, relationships: self.tally.relationships }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_in_format_version_1_stays_readable() {
        let file: &[u8] = include_bytes!("../frozen/backup-v1.pcb");
        let mut reader = BackupReader::new(Box::new(file), &Identities::default()).unwrap();
        assert!(reader.next_chunk().unwrap().unwrap().last);
        assert!(reader.next_chunk().unwrap().is_none());
        assert_eq!((reader.manifest().revision.0, reader.totals()), (10, Totals { rows: 50, relationships: 1 }));
    }
}
