//! SPIFFE IDs, such as `spiffe://example.org/ns/shop/sa/web`.

use std::fmt;
use std::str::FromStr;

use crate::Sanitized;

const SCHEME: &str = "spiffe://";

/// The maximum ID length in bytes, as set by the standard.
const ID_BYTES_MAX: usize = 2_048;
/// The maximum trust domain length in bytes.
const TRUST_DOMAIN_BYTES_MAX: usize = 255;

/// A workload ID: a trust domain and a path, both in canonical form.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpiffeId {
    text: String,
    path_start: usize,
}

/// The reason a URI is not a workload's SPIFFE ID. The certificate must be reissued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpiffeError {
    #[error("`{uri}` is not a SPIFFE id: it must begin with `spiffe://`")]
    Scheme { uri: Sanitized },
    #[error("the SPIFFE id `{uri}` is {length} bytes long: the maximum is 2048, and 255 for the trust domain")]
    TooLong { uri: Sanitized, length: usize },
    /// The trust domain is empty or contains invalid characters.
    #[error(
        "the SPIFFE id `{uri}` has no valid trust domain: give lower-case letters, digits and `. - _`, and no port or user"
    )]
    TrustDomain { uri: Sanitized },
    /// The path is missing, so the ID names a trust domain and not a workload; or a segment is empty, is `.` or `..`,
    /// or contains invalid characters.
    #[error(
        "the SPIFFE id `{uri}` has no valid path: give segments of letters, digits and `. - _` that are not `.` or `..`"
    )]
    Path { uri: Sanitized },
}

impl SpiffeId {
    /// Returns the trust domain: the `example.org` of `spiffe://example.org/ns/shop`.
    pub fn trust_domain(&self) -> &str {
        &self.text[SCHEME.len()..self.path_start]
    }

    /// Returns the path: the `/ns/shop` of `spiffe://example.org/ns/shop`.
    pub fn path(&self) -> &str {
        &self.text[self.path_start..]
    }

    /// Returns the whole URI.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether a URI has the SPIFFE scheme, whether or not it is valid.
    pub(crate) fn is_claimed(uri: &str) -> bool {
        uri.get(.."spiffe:".len()).is_some_and(|start| start.eq_ignore_ascii_case("spiffe:"))
    }
}

impl FromStr for SpiffeId {
    type Err = SpiffeError;

    fn from_str(uri: &str) -> Result<Self, SpiffeError> {
        let sanitized = || Sanitized::new(uri);
        let rest = uri.strip_prefix(SCHEME).ok_or_else(|| SpiffeError::Scheme { uri: sanitized() })?;
        let (trust_domain, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if uri.len() > ID_BYTES_MAX || trust_domain.len() > TRUST_DOMAIN_BYTES_MAX {
            return Err(SpiffeError::TooLong { uri: sanitized(), length: uri.len() });
        }
        let is_domain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-_".contains(&byte);
        if trust_domain.is_empty() || !trust_domain.bytes().all(is_domain) {
            return Err(SpiffeError::TrustDomain { uri: sanitized() });
        }
        if !path.strip_prefix('/').is_some_and(|path| path.split('/').all(is_segment)) {
            return Err(SpiffeError::Path { uri: sanitized() });
        }
        Ok(Self { text: uri.to_owned(), path_start: SCHEME.len() + trust_domain.len() })
    }
}

fn is_segment(segment: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    !matches!(segment, "" | "." | "..") && segment.bytes().all(is_letter)
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{self}`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_ids_are_parsed() {
        let id: SpiffeId = "spiffe://example.org/ns/shop/sa/Web_1".parse().unwrap();
        assert_eq!((id.trust_domain(), id.path()), ("example.org", "/ns/shop/sa/Web_1"));
        assert_eq!(id.to_string(), "spiffe://example.org/ns/shop/sa/Web_1");
        for good in ["spiffe://a/b", "spiffe://a_b-c.1/...", "spiffe://10.0.0.1/x"] {
            assert!(good.parse::<SpiffeId>().is_ok(), "{good}");
        }
    }

    #[test]
    fn invalid_ids_are_rejected_with_a_reason() {
        for (uri, problem) in [
            ("", "is not a SPIFFE id"),
            ("https://example.org/a", "is not a SPIFFE id"),
            ("SPIFFE://example.org/a", "is not a SPIFFE id"),
            ("spiffe:/example.org/a", "is not a SPIFFE id"),
            ("spiffe:///a", "has no valid trust domain"),
            ("spiffe://Example.org/a", "has no valid trust domain"),
            ("spiffe://example.org:80/a", "has no valid trust domain"),
            ("spiffe://user@example.org/a", "has no valid trust domain"),
            ("spiffe://ex%61mple.org/a", "has no valid trust domain"),
            ("spiffe://exämple.org/a", "has no valid trust domain"),
            ("spiffe://example.org?a", "has no valid trust domain"),
            ("spiffe://example.org", "has no valid path"),
            ("spiffe://example.org/", "has no valid path"),
            ("spiffe://example.org/a/", "has no valid path"),
            ("spiffe://example.org/a//b", "has no valid path"),
            ("spiffe://example.org/a/./b", "has no valid path"),
            ("spiffe://example.org/a/../b", "has no valid path"),
            ("spiffe://example.org/%2e%2e", "has no valid path"),
            ("spiffe://example.org/a?b", "has no valid path"),
            ("spiffe://example.org/a#b", "has no valid path"),
            ("spiffe://example.org/a\0", "has no valid path"),
            (&format!("spiffe://{}/a", "x".repeat(256)), "bytes long"),
            (&format!("spiffe://x/{}", "x".repeat(2_048)), "bytes long"),
        ] {
            let refused = uri.parse::<SpiffeId>().unwrap_err().to_string();
            assert!(refused.contains(problem), "{uri}: {refused}");
        }
    }
}
