//! Client credentials.

use std::fmt;

/// An API key or token, sent with each call. It is never printed or logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential(String);

/// A client certificate and its private key, presented during the TLS handshake.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The certificate followed by any intermediate certificates, in PEM.
    pub chain: String,
    /// The private key, in PEM.
    pub private_key: String,
}

impl Credential {
    /// Creates a credential from an API key or a token signed by an issuer.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the value of the `authorization` header.
    pub(crate) fn bearer(&self) -> String {
        format!("Bearer {}", self.0)
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(…)")
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificate(…)")
    }
}
