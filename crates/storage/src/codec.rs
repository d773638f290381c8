//! Value encoding: a version byte followed by the value in bincode's standard encoding.
//!
//! The `frozen` directory keeps golden bytes for every version permanently. A value with an unknown version was written
//! by a newer build and is rejected.

use bincode::config::standard;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The only version of values so far.
const VERSION: u8 = 1;
/// The length of the version prefix.
pub(crate) const VERSION_BYTES: usize = 1;

/// Initial buffer capacity, large enough for most values to need a single allocation.
pub(crate) const USUAL_BYTES: usize = 256;
/// The largest payload that is treated as small.
const FEW_BYTES: usize = 1_024 * 1_024;
/// The decoded size limit for a small payload. An eight-byte number encodes to at least one byte, so this is ample.
const FEW_CLAIMED_MAX: usize = 16 * FEW_BYTES;
/// The decoded size limit for any payload.
const CLAIMED_MAX: usize = 1_024 * FEW_BYTES;

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the value is empty")]
    Empty,
    #[error("the value has format version {found}, and this build knows version {VERSION}: upgrade the binary")]
    Version { found: u8 },
    #[error("the value is malformed")]
    Malformed(#[source] bincode::error::DecodeError),
    #[error("the value has {0} trailing bytes")]
    TooLong(usize),
}

/// Encodes a value.
///
/// # Panics
///
/// Never for the types of this workspace: none has an unsized sequence or a failing serializer.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    encode_into(&mut bytes, value);
    bytes
}

/// Appends the encoding of a value to `bytes`.
pub(crate) fn encode_into<T: Serialize>(bytes: &mut Vec<u8>, value: &T) {
    bytes.push(VERSION);
    bincode::serde::encode_into_std_write(value, bytes, standard())
        .expect("INVARIANT: values of the model can be written to memory");
}

/// Decodes only the first field of a value. The remaining fields may be in a newer format than this build supports.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, _) = bincode::serde::decode_from_slice(payload(bytes)?, standard().with_limit::<FEW_CLAIMED_MAX>())
        .map_err(DecodeError::Malformed)?;
    Ok(value)
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let payload = payload(bytes)?;
    // Bincode allocates for a length prefix before reading the data, so without a limit a corrupt length could exhaust
    // memory.
    let decoded = if payload.len() <= FEW_BYTES {
        bincode::serde::decode_from_slice(payload, standard().with_limit::<FEW_CLAIMED_MAX>())
    } else {
        bincode::serde::decode_from_slice(payload, standard().with_limit::<CLAIMED_MAX>())
    };
    let (value, read) = decoded.map_err(DecodeError::Malformed)?;
    match payload.len() - read {
        0 => Ok(value),
        left_over => Err(DecodeError::TooLong(left_over)),
    }
}

/// Decodes a value that borrows its byte strings from the input.
pub(crate) fn decode_borrowed<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    let payload = payload(bytes)?;
    let (value, read) = bincode::serde::borrow_decode_from_slice(payload, standard().with_limit::<CLAIMED_MAX>())
        .map_err(DecodeError::Malformed)?;
    match payload.len() - read {
        0 => Ok(value),
        left_over => Err(DecodeError::TooLong(left_over)),
    }
}

fn payload(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    let (version, payload) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version == VERSION { Ok(payload) } else { Err(DecodeError::Version { found: *version }) }
}
