//! CRC-32C checksums of stored files and of small JSON records.

use std::io;
use std::io::Write;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Store, StoreError};

/// The CRC-32C of what has been written to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checksum(pub u32);

impl Checksum {
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    pub(crate) fn add_file(&mut self, store: &Store, name: &str) -> Result<Self, StoreError> {
        io::copy(&mut store.get(name)?, self).map_err(unreadable(store, name))?;
        Ok(*self)
    }
}

impl Write for Checksum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.add(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a line of JSON and a line with its checksum, so that damage is not taken for a fork.
pub(crate) fn sealed(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("INVARIANT: texts and numbers have a form in JSON");
    format!("{json}\n{:08x}\n", crc32c::crc32c(json.as_bytes()))
}

pub(crate) fn unsealed<T: DeserializeOwned>(text: &str) -> Option<T> {
    let (json, checksum) = text.split_once('\n')?;
    if checksum != format!("{:08x}\n", crc32c::crc32c(json.as_bytes())) {
        return None;
    }
    serde_json::from_str(json).ok()
}

pub(crate) fn unreadable(store: &Store, name: &str) -> impl FnOnce(io::Error) -> StoreError {
    let location = store.locate(name);
    move |cause| StoreError::Io { action: "read", location, cause }
}
