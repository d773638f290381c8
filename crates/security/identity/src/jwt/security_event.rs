//! Verifies Security Event Tokens (RFC 8417). They have no `sub`, and they do not expire: a late revocation is still true.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use portcullis_model::{Clock, Timestamp, Value};

use super::algorithm::Algorithm;
use super::claims::{self, Claims};
use super::error::Error;
use super::issuers::Issuer;
use super::jwks::{KeySet, SetError};
use super::key_source::{KeySource, Remote, fetchable};
use super::token::Unverified;
use super::verifier::Trusted;
use crate::Sanitized;

/// How long fetched keys stay trusted while they cannot be fetched again.
const JWKS_MAX_AGE: Duration = Duration::from_hours(24);
/// How far a transmitter's clock may be ahead, in milliseconds. It is generous, because a refused event is lost.
const LEEWAY_MS: u64 = 60 * 60 * 1_000;

/// Where a transmitter's keys come from.
#[derive(Clone, Copy, Debug)]
pub enum TransmitterKeys<'a> {
    /// The issuer's `ssf-configuration` document names their URL.
    Discovered,
    /// They are at this URL.
    Url(&'a str),
    /// They are this key set.
    Given(&'a str),
}

#[derive(Debug, thiserror::Error)]
pub enum TransmitterError {
    /// The URL is not safe to fetch keys from.
    #[error(
        "keys cannot be fetched from `{0}`: give an `https` URL, or an `http` URL on loopback, without credentials"
    )]
    Url(Sanitized),
    #[error("the keys are invalid: {0}")]
    Set(SetError),
}

/// Verifies the tokens of one transmitter. It performs no I/O.
#[derive(Debug)]
pub struct EventVerifier(Trusted);

/// A verified token.
#[derive(Clone, Debug)]
pub struct SecurityEvent {
    /// Its `jti`.
    pub id: Arc<str>,
    /// Its `iat`.
    pub issued: Timestamp,
    /// Its `sub_id`.
    pub subject: Option<Value>,
    /// Its events by type.
    pub events: BTreeMap<Arc<str>, Value>,
}

impl EventVerifier {
    /// Creates a verifier. An audience that ends in `/*` accepts every audience that begins with the rest.
    pub fn new(issuer: &str, audiences: &[String], keys: TransmitterKeys<'_>) -> Result<Self, TransmitterError> {
        let remote = |text: &str, is_discovery| -> Result<KeySource, TransmitterError> {
            let url = fetchable(text).ok_or_else(|| TransmitterError::Url(Sanitized::new(text)))?;
            Ok(KeySource::Remote(Box::new(Remote { url, is_discovery, ca_file: None, proxy: None, bearer_file: None })))
        };
        let (source, given) = match keys {
            TransmitterKeys::Discovered => (remote(&discovery_url(issuer), true)?, None),
            TransmitterKeys::Url(url) => (remote(url, false)?, None),
            TransmitterKeys::Given(set) => {
                (KeySource::File(PathBuf::new()), Some(KeySet::parse(set.as_bytes()).map_err(TransmitterError::Set)?))
            }
        };
        let issuer = Issuer {
            issuer: issuer.into(),
            keys: source,
            audiences: audiences.to_vec(),
            algorithms: Algorithm::ALL.into(),
            subject: "unused:{sub}".parse().expect("INVARIANT: the template is valid"),
            groups: None,
            agent: None,
            context: Vec::new(),
            max_age: None,
            jwks_max_age: JWKS_MAX_AGE,
            console: None,
        };
        let trusted = Trusted { issuer: Arc::new(issuer), keys: Arc::default() };
        if let Some(set) = given {
            trusted.keys.replace(set, Timestamp(0));
        }
        Ok(Self(trusted))
    }

    /// Returns what a [`JwksRefresher`](super::JwksRefresher) needs, unless the keys were given.
    pub fn to_fetch(&self) -> Option<&Trusted> {
        matches!(self.0.issuer.keys, KeySource::Remote(_)).then_some(&self.0)
    }

    /// Verifies a token's type, issuer, signature and audience.
    pub fn verify(&self, token: &str, clock: &Clock) -> Result<SecurityEvent, Error> {
        // The claim `events` tells a token that has no explicit type from an ID token.
        let mut unverified = Unverified::of_type(token, &["secevent+jwt", "jwt"])?;
        let claimed = claims::issuer(&unverified.claims)?;
        if claimed != &*self.0.issuer.issuer {
            return Err(Error::Issuer { given: Sanitized::new(claimed) });
        }
        self.0.verify_signature(&unverified)?;
        let claims = Claims::new(&self.0.issuer, &unverified.claims);
        claims.check_audience_by(|ours, given| match ours.strip_suffix('*').filter(|stem| stem.ends_with('/')) {
            Some(stem) => given.starts_with(stem),
            None => ours == given,
        })?;
        let missing = |claim: &str| Error::Missing { claim: claim.to_owned() };
        let issued = claims.time("iat", f64::floor)?.ok_or_else(|| missing("iat"))?;
        let latest = clock.latest();
        if issued > latest.plus_ms(LEEWAY_MS) {
            return Err(Error::Future { issued_at: issued, latest });
        }
        let id = claims.text("jti")?.filter(|id| !id.is_empty()).ok_or_else(|| missing("jti"))?.into();
        match unverified.claims.remove("events") {
            Some(Value::Map(events)) if !events.is_empty() => {
                Ok(SecurityEvent { id, issued, subject: unverified.claims.remove("sub_id"), events })
            }
            Some(_) => Err(Error::Claim { claim: "events".to_owned(), expected: "an object with an event" }),
            None => Err(missing("events")),
        }
    }
}

/// Inserts the well-known path between an issuer's host and its own path.
fn discovery_url(issuer: &str) -> String {
    let host_start = issuer.find("://").map_or(0, |at| at + "://".len());
    let path_start = issuer[host_start..].find('/').map_or(issuer.len(), |at| host_start + at);
    let (origin, path) = issuer.split_at(path_start);
    format!("{origin}/.well-known/ssf-configuration{}", path.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_is_between_the_host_and_the_path() {
        assert_eq!(discovery_url("https://a/"), "https://a/.well-known/ssf-configuration");
        assert_eq!(discovery_url("https://a:1/realms/b"), "https://a:1/.well-known/ssf-configuration/realms/b");
        assert!(EventVerifier::new("http://a", &[], TransmitterKeys::Discovered).is_err());
    }
}
