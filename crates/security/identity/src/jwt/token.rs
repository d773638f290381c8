//! Parses the compact serialization of RFC 7515. Nothing in the result is trusted yet.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use portcullis_model::Value;

use super::algorithm::Algorithm;
use super::error::{Error, Part, TOKEN_BYTES_MAX};
use super::json::{self, Members};
use crate::Sanitized;

/// A token whose signature has not been verified.
pub(super) struct Unverified<'t> {
    pub(super) algorithm: Algorithm,
    /// The claimed key ID. It is only ever compared with the IDs of the issuer's keys.
    pub(super) key_id: Option<String>,
    pub(super) claims: Members,
    /// The signing input.
    pub(super) signed: &'t [u8],
    pub(super) signature: Vec<u8>,
}

impl<'t> Unverified<'t> {
    pub(super) fn parse(token: &'t str) -> Result<Self, Error> {
        let unverified = Self::of_type(token, &["jwt", "at+jwt"])?;
        // Security events and logout tokens need no explicit type, and may have every claim of a credential (RFC 8417, section 4).
        if matches!(unverified.claims.get("events"), Some(Value::Map(_))) {
            return Err(Error::Type { given: Sanitized::new("secevent+jwt") });
        }
        Ok(unverified)
    }

    /// Parses a token that has one of these types, or none.
    pub(super) fn of_type(token: &'t str, types: &[&str]) -> Result<Self, Error> {
        // Check this first, because the cost of the rest grows with the length.
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::TooLong { length: token.len() });
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(Error::Parts)?;
        let (header, claims) = signed.split_once('.').ok_or(Error::Parts)?;
        if claims.contains('.') {
            return Err(Error::Parts);
        }
        let (algorithm, key_id) = read_header(&object(Part::Header, header)?, types)?;
        Ok(Self {
            algorithm,
            key_id,
            claims: object(Part::Claims, claims)?,
            signed: signed.as_bytes(),
            signature: bytes(Part::Signature, signature)?,
        })
    }
}

/// Decodes a part. Padding, whitespace and nonzero trailing bits are rejected, so a token has only one encoding.
fn bytes(part: Part, text: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD.decode(text).map_err(|_| Error::Base64 { part })
}

fn object(part: Part, text: &str) -> Result<Members, Error> {
    json::object(&bytes(part, text)?).map_err(|problem| Error::Json { part, problem })
}

/// Reads the algorithm and key ID from a header. Embedded keys and key URLs (`jwk`, `jku`, `x5c`, `x5u`) are ignored,
/// because they would let a forger supply the verification key.
fn read_header(header: &Members, types: &[&str]) -> Result<(Algorithm, Option<String>), Error> {
    let text = |member: &'static str| match header.get(member) {
        None => Ok(None),
        Some(Value::Text(text)) => Ok(Some(&**text)),
        Some(_) => Err(Error::Header { member }),
    };
    if header.contains_key("crit") {
        return Err(Error::Critical);
    }
    if let Some(given) = text("typ")? {
        let name = given.to_ascii_lowercase();
        let name = name.strip_prefix("application/").unwrap_or(&name);
        if !types.contains(&name) {
            return Err(Error::Type { given: Sanitized::new(given) });
        }
    }
    let given = text("alg")?.ok_or(Error::Header { member: "alg" })?;
    let algorithm = Algorithm::named(given).ok_or_else(|| Error::Algorithm { given: Sanitized::new(given) })?;
    Ok((algorithm, text("kid")?.map(str::to_owned)))
}
