//! Decompresses request messages.
//!
//! This happens here and not in tonic, so that the size limits of a message and of a connection apply to the
//! decompressed bytes. Responses are never compressed.

use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::{Code, Status};

use super::limits::PREFIX_BYTES;
use crate::error;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// The flag of a compressed message.
const COMPRESSED: u8 = 1;
/// The number of decompressed bytes after which a call lets other tasks run.
const YIELD_AFTER_BYTES: usize = 256 * 1_024;

/// Rewrites the messages of one call without compression.
#[derive(Default)]
pub(super) struct Decoder {
    received: BytesMut,
    /// Bytes decompressed since the call last yielded.
    recent_bytes: usize,
}

impl Decoder {
    /// Returns a decoder if the call uses gzip, and hides the encoding from the service.
    pub(super) fn negotiate(headers: &mut HeaderMap) -> Option<Self> {
        headers.get(&ENCODING).filter(|encoding| *encoding == "gzip")?;
        headers.remove(&ENCODING);
        Some(Self::default())
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Returns whether received bytes have yet to be decoded.
    pub(super) fn has_input(&self) -> bool {
        !self.received.is_empty()
    }

    /// Returns whether the call must yield before it decodes more. One flow-control window can hold hundreds of MiB of
    /// decompressed messages, which would otherwise occupy a runtime thread without a break.
    pub(super) fn take_yield(&mut self) -> bool {
        let must_yield = self.recent_bytes >= YIELD_AFTER_BYTES;
        if must_yield {
            self.recent_bytes = 0;
        }
        must_yield
    }

    /// Returns the next message with its prefix, if all of it has arrived.
    pub(super) fn decode(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Status> {
        let Some(mut prefix) = self.received.get(..PREFIX_BYTES) else { return Ok(None) };
        let flag = prefix.get_u8();
        let length = prefix.get_u32() as usize;
        if self.received.len() - PREFIX_BYTES < length {
            return Ok(None);
        }
        let message = self.received.split_to(PREFIX_BYTES + length).freeze();
        if flag != COMPRESSED {
            return Ok(Some(message));
        }
        let mut plain = vec![0; PREFIX_BYTES];
        // One byte beyond the limit shows that the message is too large, without inflating all of it.
        let mut decoder = MultiGzDecoder::new(&message[PREFIX_BYTES..]).take(bytes_max as u64 + 1);
        let length = decoder.read_to_end(&mut plain).map_err(|error| {
            Status::internal(format!("the message is not valid gzip: {error}: correct `{ENCODING}`"))
        })?;
        let length = match u32::try_from(length) {
            Ok(encoded) if length <= bytes_max => encoded,
            _ => {
                let message =
                    format!("the decompressed message exceeds the limit of {bytes_max} bytes: split the request");
                return Err(error::status(Code::ResourceExhausted, "MESSAGE_TOO_LARGE", message));
            }
        };
        plain[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        self.recent_bytes += plain.len();
        Ok(Some(plain.into()))
    }
}

/// Returns whether a call's messages are uncompressed or use gzip.
pub(super) fn is_supported(headers: &HeaderMap) -> bool {
    headers.get(&ENCODING).is_none_or(|encoding| encoding == "identity" || encoding == "gzip")
}

/// Adds gzip to the supported encodings that tonic lists when it refuses another one.
pub(super) fn advertise(headers: &mut HeaderMap) {
    if let Some(accepted) = headers.get_mut("grpc-accept-encoding") {
        *accepted = HeaderValue::from_static("identity,gzip");
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::GzEncoder;

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
    }

    fn compressed(message: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        GzEncoder::new(message, Compression::fast()).read_to_end(&mut bytes).unwrap();
        framed(COMPRESSED, &bytes)
    }

    #[test]
    fn messages_are_decompressed_for_any_chunk_size() {
        let body = [compressed(b"one"), framed(0, b"two"), compressed(b"")].concat();
        for size in 1..=body.len() {
            let (mut decoder, mut messages) = (Decoder::default(), Vec::new());
            for chunk in body.chunks(size) {
                decoder.push(chunk);
                while let Some(message) = decoder.decode(3).unwrap() {
                    messages.push(message.to_vec());
                }
            }
            assert_eq!(messages, [framed(0, b"one"), framed(0, b"two"), framed(0, b"")]);
            assert!(!decoder.has_input());
        }
    }

    #[test]
    fn a_call_yields_between_large_messages() {
        let mut decoder = Decoder::default();
        decoder.push(&compressed(&vec![0; YIELD_AFTER_BYTES / 2]).repeat(4));
        for expected in [false, true, false, true] {
            assert!(decoder.decode(YIELD_AFTER_BYTES).unwrap().is_some());
            assert_eq!(decoder.take_yield(), expected);
        }
    }

    #[test]
    fn oversized_and_corrupt_messages_are_refused() {
        for (body, code) in [(compressed(&[0; 101]), Code::ResourceExhausted), (framed(1, b"plain"), Code::Internal)] {
            let mut decoder = Decoder::default();
            decoder.push(&body);
            assert_eq!(decoder.decode(100).unwrap_err().code(), code);
        }
    }
}
