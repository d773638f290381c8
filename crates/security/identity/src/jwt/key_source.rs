//! Where an issuer's keys come from.

use core::fmt;
use std::path::PathBuf;

use http::Uri;

/// The maximum length of an issuer or JWKS URL in bytes.
pub(super) const URL_BYTES_MAX: usize = 2_048;
/// The only issuer whose name is not a URL.
pub(super) const GOOGLE: &str = "accounts.google.com";
const GOOGLE_URL: &str = "https://accounts.google.com";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    Remote(Box<Remote>),
    /// A JWKS file.
    File(PathBuf),
}

/// How keys are fetched from a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The URL. The scheme is `https`, or `http` for a loopback host.
    pub url: Uri,
    /// Whether the URL is that of a discovery document rather than of the keys.
    pub is_discovery: bool,
    /// A PEM file of CA certificates for verifying the server. The default is the system trust store.
    pub ca_file: Option<PathBuf>,
    /// The proxy that tunnels the requests.
    pub proxy: Option<ProxyUrl>,
    /// A file with the bearer token that the server requires.
    pub bearer_file: Option<PathBuf>,
}

/// The URL of an HTTP proxy. `Debug` omits its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl(pub(super) String);

impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&redacted(&self.0))
    }
}

/// Returns the URL of an issuer's discovery document (`OpenID` Connect Discovery 1.0, section 4).
pub(super) fn discovery_url(issuer: &str) -> String {
    let base = if issuer == GOOGLE { GOOGLE_URL } else { issuer.trim_end_matches('/') };
    format!("{base}/.well-known/openid-configuration")
}

/// Returns the other spelling of an issuer that has two. Google's tokens have either.
pub(super) fn alias(issuer: &str) -> Option<&'static str> {
    match issuer {
        GOOGLE => Some(GOOGLE_URL),
        GOOGLE_URL => Some(GOOGLE),
        _ => None,
    }
}

/// Parses a URL if it is safe to fetch keys from. Keys sent over a network in plaintext could be replaced.
pub(super) fn fetchable(text: &str) -> Option<Uri> {
    if text.len() > URL_BYTES_MAX {
        return None;
    }
    let url: Uri = text.parse().ok()?;
    let has_host = url.authority().is_some_and(|found| !found.as_str().contains('@') && !found.host().is_empty());
    let is_safe = url.scheme_str() == Some("https") || (is_plain(&url) && is_loopback(&url));
    (has_host && is_safe).then_some(url)
}

pub(super) fn is_plain(url: &Uri) -> bool {
    url.scheme_str() == Some("http")
}

/// Returns whether two URLs have the same scheme, host and port.
pub(super) fn is_same_origin(one: &Uri, other: &Uri) -> bool {
    let origin = |url: &Uri| {
        let port = url.port_u16().unwrap_or(if is_plain(url) { 80 } else { 443 });
        (is_plain(url), url.host().map(str::to_ascii_lowercase), port)
    };
    origin(one) == origin(other)
}

pub(super) fn is_loopback(url: &Uri) -> bool {
    url.host().is_some_and(portcullis_http_client::is_loopback)
}

/// Removes the text before `@`, which may contain a password.
pub(super) fn redacted(url: &str) -> String {
    url.rsplit_once('@').map_or_else(|| url.to_owned(), |(_, rest)| format!("…@{rest}"))
}
