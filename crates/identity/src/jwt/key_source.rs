//! Where an issuer's keys come from.

use core::fmt;
use std::path::PathBuf;

use http::Uri;

use super::issuers::{GOOGLE, GOOGLE_URL, IssuersError, URL_BYTES_MAX, Written};

/// The source of an issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A server.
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

impl KeySource {
    pub(super) fn new(written: &Written) -> Result<Self, IssuersError> {
        let issuer = || written.issuer.clone();
        let ca_file = written.jwks_ca_file.clone();
        let bearer_file = written.jwks_bearer_file.clone();
        let is_remote = ca_file.is_some() || bearer_file.is_some() || written.jwks_proxy.is_some();
        let (setting, text) = match (&written.discovery_url, &written.jwks_url, &written.jwks_file) {
            (None, None, Some(file)) if !is_remote => return Ok(Self::File(file.clone())),
            (None, None, None) => ("issuer", discovery_url(&written.issuer)),
            (Some(url), None, None) => ("discovery-url", url.clone()),
            (None, Some(url), None) => ("jwks-url", url.clone()),
            _ => return Err(IssuersError::Source { issuer: issuer() }),
        };
        let url =
            fetchable(&text).ok_or_else(|| IssuersError::Url { issuer: issuer(), setting, url: redacted(&text) })?;
        let mut proxy = None;
        if let Some(text) = &written.jwks_proxy {
            let parsed = text.parse::<Uri>().ok().filter(|proxy| is_plain(proxy) && proxy.path() == "/");
            let parsed = parsed.ok_or_else(|| IssuersError::Proxy { issuer: issuer(), url: redacted(text) })?;
            if is_plain(&url) && !is_loopback(&parsed) {
                return Err(IssuersError::PlainProxied { issuer: issuer() });
            }
            proxy = Some(ProxyUrl(text.clone()));
        }
        let is_discovery = written.jwks_url.is_none();
        Ok(Self::Remote(Box::new(Remote { url, is_discovery, ca_file, proxy, bearer_file })))
    }
}

/// Returns the URL of an issuer's discovery document (`OpenID` Connect Discovery 1.0, section 4).
pub(super) fn discovery_url(issuer: &str) -> String {
    let base = if issuer == GOOGLE { GOOGLE_URL } else { issuer.trim_end_matches('/') };
    format!("{base}/.well-known/openid-configuration")
}

/// Parses a URL if it is safe to fetch keys from. Keys sent over a network in plaintext could be replaced.
pub(super) fn fetchable(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok().filter(|_| text.len() <= URL_BYTES_MAX)?;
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

fn is_loopback(url: &Uri) -> bool {
    url.host().is_some_and(portcullis_http_client::is_loopback)
}

/// Removes the text before `@`, which may contain a password.
fn redacted(url: &str) -> String {
    url.rsplit_once('@').map_or_else(|| url.to_owned(), |(_, rest)| format!("…@{rest}"))
}
