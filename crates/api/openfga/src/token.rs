//! Continuation tokens. Each begins with the list that it belongs to, so that it cannot continue another.

use data_encoding::{BASE64URL, BASE64URL_NOPAD};

use crate::{Code, Error, field};

const BYTES_MAX: usize = 5_120;

pub fn encode(list: &str, position: &[u8]) -> String {
    BASE64URL.encode(&[list.as_bytes(), b":", position].concat())
}

/// Returns the position in a token, or `None` for the start of the list.
pub fn decode(list: &str, token: &str) -> Result<Option<Vec<u8>>, Error> {
    let digits = token.trim_end_matches('=');
    let is_base64 = digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    field::require(is_base64 && token.len() <= BYTES_MAX, "continuation_token", || {
        "it is malformed: send it as received".to_owned()
    })?;
    if token.is_empty() {
        return Ok(None);
    }
    let decoded = BASE64URL_NOPAD.decode(digits.as_bytes()).map_err(|_| invalid())?;
    let position = decoded.strip_prefix(list.as_bytes()).and_then(|rest| rest.strip_prefix(b":"));
    Ok(Some(position.ok_or_else(invalid)?.to_vec()))
}

/// Like [`decode`], for a position that is text.
pub fn parse<T: std::str::FromStr>(list: &str, token: &str) -> Result<Option<T>, Error> {
    let parse = |position| String::from_utf8(position).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid);
    decode(list, token)?.map(parse).transpose()
}

pub fn invalid() -> Error {
    Code::InvalidToken.error("the continuation token does not belong to this list: start again without it")
}
