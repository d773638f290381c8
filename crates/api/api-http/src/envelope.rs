//! The length-prefixed framing that gRPC and Connect streams share.

use bytes::BufMut;

/// The size of an envelope's flags and length, in gRPC and in Connect.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The flag of a compressed envelope.
pub(crate) const COMPRESSED: u8 = 1;

/// Connect's flag for the envelope that ends a stream.
pub(crate) const END_OF_STREAM: u8 = 2;

pub(crate) fn envelop(out: &mut Vec<u8>, flags: u8, message: &[u8]) {
    out.push(flags);
    out.put_u32(u32::try_from(message.len()).expect("INVARIANT: messages are far smaller than 4 GiB"));
    out.put_slice(message);
}

/// Splits envelopes without flags. Returns `None` if one has a flag or is incomplete.
pub(crate) fn envelopes(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let (0, message) = next_envelope(&mut bytes)? else { return None };
        messages.push(message);
    }
    Some(messages)
}

/// Takes the first envelope, and returns its flags and its message.
pub(crate) fn next_envelope<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let ([flags, length @ ..], rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
    let (message, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *bytes = rest;
    Some((*flags, message))
}
