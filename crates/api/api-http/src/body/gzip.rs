//! Decompresses request bodies. The result is bounded, because a small body can describe a huge one.

use std::io::Read;

use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, HeaderName};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use portcullis_service::error;

use super::unsupported;
use crate::envelope;
use crate::failure::Failure;

static CONNECT_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");

#[derive(Clone, Copy)]
pub(super) enum Compressed {
    Whole,
    /// The envelopes of a Connect stream that have the flag.
    Envelopes,
}

impl Compressed {
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Self>, Failure> {
        let mut found = None;
        for (name, parts) in [(&CONTENT_ENCODING, Self::Whole), (&CONNECT_ENCODING, Self::Envelopes)] {
            for encoding in headers.get_all(name).iter().filter(|encoding| *encoding != "identity") {
                if !encoding.as_bytes().eq_ignore_ascii_case(b"gzip") || found.replace(parts).is_some() {
                    let encoding = String::from_utf8_lossy(encoding.as_bytes());
                    let remedy = "compress once with `gzip`, or not at all";
                    return Err(unsupported(format!("the encoding `{encoding:.40}` is not supported: {remedy}")));
                }
            }
        }
        Ok(found)
    }

    /// Returns the body without compression, or `None` if that has more than `bytes_max` bytes.
    pub(super) fn inflate(self, body: &[u8], bytes_max: usize) -> Result<Option<Bytes>, Failure> {
        if matches!(self, Self::Whole) {
            return Ok(inflated(body, bytes_max)?.map(Bytes::from));
        }
        let mut plain = Vec::new();
        let mut rest = body;
        while !rest.is_empty() {
            let incomplete = || error::invalid("body", "it ends inside an envelope: see the Connect protocol");
            let (flags, message) = envelope::next_envelope(&mut rest).ok_or_else(incomplete)?;
            if flags == envelope::COMPRESSED {
                let Some(message) = inflated(message, bytes_max - plain.len())? else { return Ok(None) };
                envelope::envelop(&mut plain, 0, &message);
            } else {
                envelope::envelop(&mut plain, flags, message);
            }
            if plain.len() > bytes_max {
                return Ok(None);
            }
        }
        Ok(Some(plain.into()))
    }
}

fn inflated(compressed: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>, Failure> {
    let mut plain = Vec::new();
    // Connect lets an empty message stay as it is.
    if !compressed.is_empty() {
        let read = MultiGzDecoder::new(compressed).take(bytes_max as u64 + 1).read_to_end(&mut plain);
        read.map_err(|problem| {
            error::invalid("body", &format!("it is not valid gzip ({problem}): correct its encoding"))
        })?;
    }
    Ok((plain.len() <= bytes_max).then_some(plain))
}
