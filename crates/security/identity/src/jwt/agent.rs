//! The HTTP client and the files with which an issuer is reached.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ureq::tls::{Certificate, PemItem};

use super::discovery::DiscoveryError;
use super::jwks::SetError;
use super::key_source::{Remote, is_plain};

/// The timeout for a request, from name resolution to the last byte.
pub const TIME_LIMIT: Duration = Duration::from_secs(5);

/// The maximum size of a CA file in bytes.
const AUTHORITIES_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// The reason a fetch failed. The last good keys stay in use and the fetch is retried.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The request failed or timed out.
    #[error("the keys at `{url}` cannot be fetched")]
    Url { url: String, source: Box<ureq::Error> },
    /// The response has an unexpected status.
    #[error(
        "the keys at `{url}` cannot be fetched: the response has status {status}; {}",
        if matches!(.status, 401 | 403) {
            "give a token that the server accepts in `jwks-bearer-file`, and set `jwks-url` if discovery names another server"
        } else {
            "give their final URL, as redirects are not followed"
        }
    )]
    Status { url: String, status: u16 },
    #[error("the discovery document at `{url}` is invalid")]
    Discovery { url: String, source: DiscoveryError },
    #[error("`{}` contains no bearer token: give one line of printable ASCII without spaces", path.display())]
    Bearer { path: PathBuf },
    #[error("`jwks-proxy` is invalid: give `http://HOST:PORT`, optionally with a percent-encoded `USER:PASSWORD@`")]
    Proxy,
    #[error("`{}` cannot be read", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("`{}` contains no CA certificate: give a file in PEM format", path.display())]
    NoAuthority { path: PathBuf },
    #[error("this system has no CA certificates: install them, or set `jwks-ca-file`")]
    NoSystemAuthority,
    #[error("the keys at `{location}` are invalid")]
    Set {
        /// The URL or file path.
        location: String,
        source: SetError,
    },
}

pub(super) fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, FetchError> {
    let text = portcullis_input::read_file(path, bytes_max);
    text.map(String::into_bytes).map_err(|source| FetchError::File { path: path.to_owned(), source })
}

/// Returns an HTTP client for one issuer that inherits no external settings.
pub(super) fn agent(remote: &Remote, time_limit: Duration) -> Result<ureq::Agent, FetchError> {
    let is_plain = is_plain(&remote.url);
    let authorities = match &remote.ca_file {
        // A discovery document on loopback may name an `https` URL.
        _ if is_plain && !remote.is_discovery => Vec::new(),
        Some(path) => authorities(path)?,
        None if is_plain => system_authorities().unwrap_or_default(),
        None => system_authorities()?,
    };
    let proxy = remote.proxy.as_ref().map(|url| ureq::Proxy::new(&url.0)).transpose().map_err(|_| FetchError::Proxy)?;
    let config = portcullis_http_client::config(authorities, None)
        .https_only(!is_plain)
        .timeout_global(Some(time_limit))
        // `None` also disables the proxy of the environment.
        .proxy(proxy)
        .max_idle_connections(0);
    Ok(config.build().new_agent())
}

fn authorities(path: &Path) -> Result<Vec<Certificate<'static>>, FetchError> {
    let bytes = read(path, AUTHORITIES_BYTES_MAX)?;
    let none = || FetchError::NoAuthority { path: path.to_owned() };
    let mut certificates = Vec::new();
    for item in ureq::tls::parse_pem(&bytes) {
        if let PemItem::Certificate(certificate) = item.map_err(|_| none())? {
            certificates.push(certificate);
        }
    }
    if certificates.is_empty() { Err(none()) } else { Ok(certificates) }
}

/// Loads the system's CA certificates, skipping unreadable ones. Fails if there are none, since no server could be
/// verified.
fn system_authorities() -> Result<Vec<Certificate<'static>>, FetchError> {
    let found = rustls_native_certs::load_native_certs().certs;
    if found.is_empty() {
        return Err(FetchError::NoSystemAuthority);
    }
    Ok(found.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect())
}
