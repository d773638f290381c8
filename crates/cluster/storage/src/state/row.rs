//! Row encoding: a value and the revision at which it was written.

use portcullis_model::Revision;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{self, DecodeError};

const REVISION_BYTES: usize = 8;

/// Writes a row's value: the revision, then the value with its version byte.
pub(super) fn encode<T: Serialize>(revision: Revision, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(codec::USUAL_BYTES);
    bytes.extend_from_slice(&revision.0.to_be_bytes());
    codec::encode_into(&mut bytes, value);
    bytes
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    codec::decode(value(bytes))
}

/// Returns the encoded value of a row.
pub(super) fn value(bytes: &[u8]) -> &[u8] {
    bytes.get(REVISION_BYTES..).unwrap_or_default()
}

/// Returns the revision at which a row was written.
pub(super) fn revision(bytes: &[u8]) -> Result<Revision, DecodeError> {
    let revision = bytes.first_chunk::<REVISION_BYTES>().ok_or(DecodeError::Empty)?;
    Ok(Revision(u64::from_be_bytes(*revision)))
}

/// Whether a row has a revision but an empty value.
pub(super) fn is_empty(bytes: &[u8]) -> Result<bool, DecodeError> {
    let value = bytes.get(REVISION_BYTES..).ok_or(DecodeError::Empty)?;
    Ok(value.len() == codec::VERSION_BYTES)
}
