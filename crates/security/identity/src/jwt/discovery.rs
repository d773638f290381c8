//! Reads the URL of an issuer's keys from its `OpenID` Connect discovery document.

use http::Uri;
use serde::Deserialize;

use super::key_source::{alias, fetchable, is_plain};
use crate::Sanitized;

#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The document lacks a required member.
    #[error("it is not a JSON object with `issuer` and `jwks_uri`: correct the URL, or set `jwks-url`")]
    Malformed,
    /// The document describes another issuer, whose keys must not verify this issuer's tokens.
    #[error("it describes the issuer `{0}`: set `issuer` to exactly that, or set `jwks-url`")]
    Issuer(Sanitized),
    /// The keys are at an unsafe URL.
    #[error("its `jwks_uri` is `{0}`: configure the issuer to publish an `https` URL, or set `jwks-url`")]
    Url(Sanitized),
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
}

/// Returns the JWKS URL in a document that was fetched from `origin`.
pub(super) fn jwks_url(document: &[u8], issuer: &str, origin: &Uri) -> Result<Uri, DiscoveryError> {
    let document: Document = serde_json::from_slice(document).map_err(|_| DiscoveryError::Malformed)?;
    if document.issuer != issuer && alias(&document.issuer) != Some(issuer) {
        return Err(DiscoveryError::Issuer(Sanitized::new(&document.issuer)));
    }
    // A remote server must not direct the node to a plaintext port of the node's own machine.
    let url = fetchable(&document.jwks_uri).filter(|url| is_plain(origin) || !is_plain(url));
    url.ok_or_else(|| DiscoveryError::Url(Sanitized::new(&document.jwks_uri)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_issuers_own_document_with_a_safe_url_is_used() {
        for (issuer, described, keys, expected) in [
            ("https://a", "https://a", "https://b/keys", "https://b/keys"),
            ("accounts.google.com", "https://accounts.google.com", "https://b/keys", "https://b/keys"),
            ("https://a", "https://a/", "https://b/keys", "it describes the issuer `https://a/`"),
            ("https://a", "https://a", "http://b/keys", "its `jwks_uri` is"),
            ("https://a", "https://a", "http://127.0.0.1/keys", "its `jwks_uri` is"),
            ("https://a", "https://a", "file:///keys", "its `jwks_uri` is"),
        ] {
            let document = serde_json::json!({ "issuer": described, "jwks_uri": keys }).to_string();
            let found = jwks_url(document.as_bytes(), issuer, &Uri::from_static("https://a/document"));
            let found = found.map_or_else(|error| error.to_string(), |url| url.to_string());
            assert!(found.starts_with(expected), "{document}: {found}");
        }
    }
}
