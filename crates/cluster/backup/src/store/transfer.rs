//! Uploads to a bucket and downloads from it, one part at a time.

use std::io::{self, Cursor, Read, Write};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, PutMode};

use super::bucket::{Prefix, RequestKind};
use super::{Existing, Pending, StoreError};

/// The size of the first parts of an upload, and of every range of a download.
const PART_BYTES: usize = 8 * 1_024 * 1_024;
/// The number of parts after which their size doubles, so that S3's 10,000 parts hold more than its largest object of 5 TiB.
const PARTS_OF_ONE_SIZE: usize = 1_000;
/// How much of its end identifies a file.
const TAIL_BYTES: usize = 1_024;

/// An upload, which becomes a multipart upload once it exceeds one part.
pub(super) struct Multipart {
    prefix: Arc<Prefix>,
    name: String,
    key: Path,
    buffer: Vec<u8>,
    written: u64,
    /// The id of a multipart upload that has not been completed.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
}

/// A download in ranges, all of one version of the object.
pub(super) struct Download {
    prefix: Arc<Prefix>,
    name: String,
    range: Cursor<Bytes>,
    etag: Option<String>,
    fetched: u64,
    size: u64,
}

impl Multipart {
    pub(super) fn new(prefix: Arc<Prefix>, name: &str) -> Result<Self, StoreError> {
        let key = prefix.key(name)?;
        Ok(Self { prefix, name: name.to_owned(), key, buffer: Vec::new(), written: 0, id: None, parts: Vec::new() })
    }

    fn send_part(&mut self) -> Result<(), StoreError> {
        let prefix = &self.prefix;
        let client = &self.prefix.clients.main;
        let key = &self.key;
        let id = match &self.id {
            Some(id) => id,
            None => &*self.id.insert(prefix.send("write", &self.name, || client.create_multipart(key))?),
        };
        let index = self.parts.len();
        let data = Bytes::from(mem::take(&mut self.buffer));
        let part = prefix.send("write", &self.name, || client.put_part(key, id, index, data.clone().into()));
        // After a failure the data stays, so that a caller that continues cannot leave a gap in the file.
        self.buffer = data.into();
        self.parts.push(part?);
        self.buffer.clear();
        Ok(())
    }

    fn complete(&mut self, existing: Existing) -> Result<(), StoreError> {
        if self.id.is_some() {
            self.send_part()?;
        }
        let data = Bytes::from(mem::take(&mut self.buffer));
        if existing == Existing::Keep {
            if self.create_atomically(&data)? {
                return Ok(());
            }
            if self.prefix.exists(&self.name)? {
                return Err(StoreError::Exists(self.prefix.locate(&self.name)));
            }
        }
        let client = &self.prefix.clients.main;
        let key = &self.key;
        let request = || match &self.id {
            Some(id) => client.complete_multipart(key, id, self.parts.clone()),
            None => client.put_opts(key, data.clone().into(), PutMode::Overwrite.into()),
        };
        let kind = if self.id.is_some() { RequestKind::Completion } else { RequestKind::Single };
        self.prefix.send_as(kind, "write", &self.name, request).map(drop)
    }

    /// Completes the upload unless the name is taken. Returns false if the service has no such conditional write.
    fn create_atomically(&self, data: &Bytes) -> Result<bool, StoreError> {
        let prefix = &self.prefix;
        let name = &self.name;
        let key = &self.key;
        let sent = match (&self.id, &prefix.clients.conditional) {
            (None, _) => prefix
                .send("write", name, || prefix.clients.main.put_opts(key, data.clone().into(), PutMode::Create.into())),
            (Some(id), Some(client)) => prefix.send_as(RequestKind::Completion, "write", name, || {
                client.complete_multipart(key, id, self.parts.clone())
            }),
            (Some(_), None) => return Ok(false),
        };
        match sent {
            Ok(_) => Ok(true),
            Err(StoreError::Refused { status: 501, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether the object has this upload's size and last bytes, which include a checksum of the whole file.
    fn is_stored(&self, tail: &[u8]) -> bool {
        let range = self.written - tail.len() as u64..self.written;
        !tail.is_empty()
            && self.prefix.get(&self.name, range).is_ok_and(|(object, end)| object.size == self.written && end == tail)
    }

    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.parts.len() / PARTS_OF_ONE_SIZE).min(9)
    }
}

impl Write for Multipart {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes() && !bytes.is_empty() {
            self.send_part().map_err(io::Error::other)?;
        }
        let taken = bytes.len().min(self.part_bytes() - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        self.written += taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pending for Multipart {
    fn finish(&mut self, existing: Existing) -> Result<(), StoreError> {
        let tail = self.buffer[self.buffer.len().saturating_sub(TAIL_BYTES)..].to_vec();
        let Err(error) = self.complete(existing) else {
            self.id = None;
            return Ok(());
        };
        // If a response was lost, the retry finds the name taken or the upload gone.
        let is_ambiguous = matches!(
            error,
            StoreError::Exists(_) | StoreError::UploadLost(_) | StoreError::Refused { status: 404, .. }
        );
        if is_ambiguous && self.is_stored(&tail) { Ok(()) } else { Err(error) }
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            // Parts that stay behind are invisible, and a lifecycle rule removes them.
            let _ = self.prefix.send("write", &self.name, || self.prefix.clients.main.abort_multipart(&self.key, id));
        }
    }
}

impl Download {
    pub(super) fn start(prefix: Arc<Prefix>, name: &str) -> Result<Self, StoreError> {
        let mut download =
            Self { prefix, name: name.to_owned(), range: Cursor::default(), etag: None, fetched: 0, size: 0 };
        match download.fetch() {
            // An empty object has no range.
            Ok(()) | Err(StoreError::Refused { status: 416, .. }) => Ok(download),
            Err(error) => Err(error),
        }
    }

    fn fetch(&mut self) -> Result<(), StoreError> {
        let (object, range) = self.prefix.get(&self.name, self.fetched..self.fetched + PART_BYTES as u64)?;
        if self.fetched == 0 {
            self.size = object.size;
            self.etag = object.e_tag;
        } else if object.e_tag != self.etag || range.is_empty() {
            let cause = io::Error::other("it was replaced meanwhile");
            return Err(StoreError::Io { action: "read", location: self.prefix.locate(&self.name), cause });
        }
        self.fetched += range.len() as u64;
        self.range = Cursor::new(range);
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.range.position() == self.range.get_ref().len() as u64 && self.fetched < self.size {
            self.fetch().map_err(io::Error::other)?;
        }
        self.range.read(bytes)
    }
}
