//! Value encoding: a version byte followed by the value in bincode's standard encoding.
//!
//! The `frozen` directory keeps golden bytes for every version permanently. A value with an unknown version was written
//! by a newer build and is rejected.

use bincode::config::standard;
use bincode::de::read::{BorrowReader, Reader};
use bincode::de::{BorrowDecode, Decoder, DecoderImpl};
use bincode::serde::BorrowCompat;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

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

/// Returns the length of a value's encoding.
///
/// # Panics
///
/// As [`encode`] does.
pub fn encoded_len<T: Serialize>(value: &T) -> usize {
    let mut counter = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut counter, standard())
        .expect("INVARIANT: values of the model can be encoded");
    VERSION_BYTES + counter.bytes_written
}

/// Appends the encoding of a value to `bytes`.
pub(crate) fn encode_into<T: Serialize>(bytes: &mut Vec<u8>, value: &T) {
    bytes.push(VERSION);
    bincode::serde::encode_into_std_write(value, bytes, standard())
        .expect("INVARIANT: values of the model can be written to memory");
}

/// Decodes only the first field of a value. The remaining fields may be in a newer format than this build supports.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    Ok(decode_prefix(payload(bytes)?, FEW_CLAIMED_MAX)?.0)
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_borrowed(bytes)
}

/// Decodes a value that borrows its byte strings from the input.
pub(crate) fn decode_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    let payload = payload(bytes)?;
    let claimed_max = if payload.len() <= FEW_BYTES { FEW_CLAIMED_MAX } else { CLAIMED_MAX };
    match decode_prefix(payload, claimed_max)? {
        (value, 0) => Ok(value),
        (_, left_over) => Err(DecodeError::TooLong(left_over)),
    }
}

/// Decodes a value from the start of a payload, and returns it with the number of bytes that follow it.
///
/// Bincode allocates for a length prefix before reading the data, so without `claimed_max` a corrupt length could exhaust
/// memory.
fn decode_prefix<'a, T: Deserialize<'a>>(payload: &'a [u8], claimed_max: usize) -> Result<(T, usize), DecodeError> {
    let mut decoder = DecoderImpl::new(Unread(payload), standard().with_limit::<CLAIMED_MAX>(), ());
    // The limit is part of the decoder's type, and a second one would compile every value's decoding twice. Claiming the
    // difference lowers it instead.
    decoder.claim_bytes_read(CLAIMED_MAX - claimed_max).map_err(DecodeError::Malformed)?;
    let BorrowCompat(value) = BorrowCompat::borrow_decode(&mut decoder).map_err(DecodeError::Malformed)?;
    Ok((value, decoder.reader().0.len()))
}

/// The rest of a payload. Bincode's own reader does not tell how much is left.
struct Unread<'a>(&'a [u8]);

impl<'a> BorrowReader<'a> for Unread<'a> {
    #[inline]
    fn take_bytes(&mut self, length: usize) -> Result<&'a [u8], bincode::error::DecodeError> {
        let additional = length.saturating_sub(self.0.len());
        self.0.split_off(..length).ok_or(bincode::error::DecodeError::UnexpectedEnd { additional })
    }
}

impl Reader for Unread<'_> {
    #[inline]
    fn read(&mut self, bytes: &mut [u8]) -> Result<(), bincode::error::DecodeError> {
        bytes.copy_from_slice(self.take_bytes(bytes.len())?);
        Ok(())
    }

    #[inline]
    fn peek_read(&mut self, length: usize) -> Option<&[u8]> {
        self.0.get(..length)
    }

    #[inline]
    fn consume(&mut self, length: usize) {
        self.0 = self.0.get(length..).unwrap_or_default();
    }
}

fn payload(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    let (version, payload) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version == VERSION { Ok(payload) } else { Err(DecodeError::Version { found: *version }) }
}

#[cfg(test)]
mod tests {
    use bincode::error::DecodeError::{LimitExceeded, UnexpectedEnd};

    use super::*;

    #[test]
    fn a_small_payload_cannot_claim_much_memory() {
        let claiming = |length: usize| decode::<String>(&encode(&length));
        assert!(matches!(claiming(FEW_CLAIMED_MAX), Err(DecodeError::Malformed(LimitExceeded))));
        assert!(matches!(claiming(FEW_BYTES), Err(DecodeError::Malformed(UnexpectedEnd { additional: FEW_BYTES }))));
    }

    #[test]
    fn a_large_payload_may_exceed_the_limit_of_a_small_one() {
        let text = "a".repeat(FEW_CLAIMED_MAX + 1);
        assert_eq!(decode::<String>(&encode(&text)).unwrap(), text);
    }

    #[test]
    fn trailing_bytes_are_counted() {
        let bytes = encode(&("first", "second"));
        assert!(matches!(decode::<String>(&bytes), Err(DecodeError::TooLong(7))));
        assert_eq!(decode_first::<String>(&bytes).unwrap(), "first");
    }
}
