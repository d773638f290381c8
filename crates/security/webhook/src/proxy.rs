//! An HTTP proxy for deliveries.
//!
//! INVARIANT: the proxy is asked for a tunnel to an IP address that the node has checked, never to a host name. It
//! could resolve a name to a forbidden address.

use core::fmt::Write;
use core::net::SocketAddr;
use core::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;

/// An HTTP proxy that supports `CONNECT`. It does not implement `Debug`, because it may hold a password.
#[derive(Clone)]
pub struct Proxy {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The credentials for basic authentication, in base64.
    credentials: Option<String>,
}

/// The text is not a proxy URL. The message omits it, because it may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value is not a proxy URL: give `http://HOST:PORT`, optionally with a percent-encoded `USER:PASSWORD@`")]
pub struct ProxyError;

impl FromStr for Proxy {
    type Err = ProxyError;

    fn from_str(text: &str) -> Result<Self, ProxyError> {
        let uri: Uri = text.parse().map_err(|_| ProxyError)?;
        if uri.scheme_str() != Some("http") || uri.path() != "/" || uri.query().is_some() {
            return Err(ProxyError);
        }
        let (host, port) = host_and_port(&uri).ok_or(ProxyError)?;
        let credentials = match uri.authority().and_then(|authority| authority.as_str().rsplit_once('@')) {
            None => None,
            Some((user, _)) if user.contains(':') => Some(STANDARD.encode(percent_decoded(user).ok_or(ProxyError)?)),
            Some(_) => return Err(ProxyError),
        };
        Ok(Self { host, port, credentials })
    }
}

impl Proxy {
    /// Returns the request that opens a tunnel to `address`.
    pub(crate) fn tunnel_request(&self, address: SocketAddr) -> String {
        let mut request = format!("CONNECT {address} HTTP/1.1\r\nhost: {address}\r\n");
        if let Some(credentials) = &self.credentials {
            write!(request, "proxy-authorization: Basic {credentials}\r\n")
                .expect("INVARIANT: writing to a string never fails");
        }
        request + "\r\n"
    }
}

/// Returns a URL's host, without brackets, and its port. Fails if the port is out of range.
pub(crate) fn host_and_port(uri: &Uri) -> Option<(String, u16)> {
    let host = uri.host().filter(|host| !host.is_empty())?;
    let port = match uri.authority()?.as_str().rsplit('@').next()?.strip_prefix(host)? {
        "" | ":" if uri.scheme_str() == Some("http") => 80,
        "" | ":" => 443,
        _ => uri.port_u16()?,
    };
    Some((host.trim_start_matches('[').trim_end_matches(']').to_owned(), port))
}

fn percent_decoded(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(plain.bytes());
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_urls_are_parsed() {
        for (text, host, port) in [("http://a", "a", 80), ("http://u:p@[::1]:3128/", "::1", 3128)] {
            let proxy: Proxy = text.parse().unwrap();
            assert_eq!((proxy.host.as_str(), proxy.port), (host, port));
        }
        for bad in ["", "a:1", "https://a", "socks5://a", "http://a/b", "http://a:99999", "http://u@a", "http://u:%@a"]
        {
            assert!(bad.parse::<Proxy>().is_err(), "{bad}");
        }
    }
}
