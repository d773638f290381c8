//! Verifies a token and returns its identity.

use std::sync::Arc;

use portcullis_model::{Clock, Object, Timestamp};
use sha2::{Digest, Sha256};

use super::cache::{Cache, TokenDigest, Verified};
use super::claims::{self, Claims};
use super::error::{Error, TOKEN_BYTES_MAX};
use super::issuers::{Issuer, Issuers};
use super::jwks::Key;
use super::key_source::alias;
use super::keys::{Keys, Snapshot};
use super::token::Unverified;
use crate::{Identity, Sanitized};

/// The default cache capacity. Each token takes about the size of its claims, usually under 1 KB.
pub const CACHED_TOKENS: usize = 16_384;

/// Verifies tokens from the configured issuers. It is shared between requests and performs no I/O.
#[derive(Debug)]
pub struct Verifier {
    trusted: Vec<Trusted>,
    cache: Cache,
}

/// An issuer and its keys.
#[derive(Clone, Debug)]
pub struct Trusted {
    pub issuer: Arc<Issuer>,
    /// The issuer's keys. They are initially empty and are fetched outside the verifier.
    pub keys: Arc<Keys>,
}

impl Verifier {
    /// Creates a verifier for the issuers, with a cache of `cached_tokens` entries.
    pub fn new(issuers: &Issuers, cached_tokens: usize) -> Self {
        let trusted = issuers.0.iter().map(|issuer| Trusted { issuer: Arc::clone(issuer), keys: Arc::default() });
        Self { trusted: trusted.collect(), cache: Cache::new(cached_tokens) }
    }

    /// Copies the keys of each issuer that `previous` fetched from the same source, so that its tokens stay valid until the
    /// next fetch.
    pub fn inherit_keys(&self, previous: &Self) {
        for new in &self.trusted {
            let is_same = |old: &&Trusted| old.issuer.issuer == new.issuer.issuer && old.issuer.keys == new.issuer.keys;
            if let Some(old) = previous.trusted.iter().find(is_same) {
                new.keys.copy_from(&old.keys);
            }
        }
    }

    /// Returns the issuers, so that their keys can be fetched.
    pub fn trusted(&self) -> &[Trusted] {
        &self.trusted
    }

    pub fn cached_tokens(&self) -> usize {
        self.cache.tokens()
    }

    /// Verifies a token and returns its identity. `not_before` returns a subject's not-before time; tokens issued
    /// earlier are rejected.
    pub fn verify(
        &self,
        token: &str,
        clock: &Clock,
        not_before: impl FnOnce(&Object) -> Option<Timestamp>,
    ) -> Result<Arc<Identity>, Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::TooLong { length: token.len() });
        }
        let digest: TokenDigest = Sha256::digest(token).into();
        let known = self.cache.get(&digest).filter(|known| self.is_current(known));
        let is_new = known.is_none();
        let verified = match known {
            Some(verified) => verified,
            None => self.verify_uncached(token, clock)?,
        };
        verified.lifetime.check(clock)?;
        verified.lifetime.check_void(not_before(&verified.identity.subject))?;
        let identity = Arc::clone(&verified.identity);
        if is_new {
            self.cache.insert(digest, verified);
        }
        Ok(identity)
    }

    /// Returns whether the issuer's keys are unchanged since the token was verified.
    fn is_current(&self, known: &Verified) -> bool {
        self.trusted[known.issuer].keys.generation() == Some(known.generation)
    }

    fn verify_uncached(&self, token: &str, clock: &Clock) -> Result<Verified, Error> {
        let unverified = Unverified::parse(token)?;
        // The claim is not trusted yet; it only selects the keys to try.
        let claimed = claims::issuer(&unverified.claims)?;
        let find = |name: &str| self.trusted.iter().enumerate().find(|(_, trusted)| *trusted.issuer.issuer == *name);
        let found = find(claimed).or_else(|| find(alias(claimed)?));
        let (position, trusted) = found.ok_or_else(|| Error::Issuer { given: Sanitized::new(claimed) })?;
        let generation = trusted.verify_signature(&unverified)?;
        let claims = Claims::new(&trusted.issuer, &unverified.claims);
        claims.check_audience()?;
        let lifetime = claims.lifetime()?;
        lifetime.check(clock)?;
        let identity = Arc::new(claims.identity(&lifetime)?);
        Ok(Verified { identity, lifetime, issuer: position, generation })
    }
}

impl Trusted {
    /// Verifies the signature with one of this issuer's keys, and returns the key set's generation.
    pub(super) fn verify_signature(&self, unverified: &Unverified<'_>) -> Result<u64, Error> {
        let issuer = || Arc::clone(&self.issuer.issuer);
        let algorithm = unverified.algorithm;
        if !self.issuer.algorithms.contains(&algorithm) {
            return Err(Error::NotAllowed { algorithm, issuer: issuer() });
        }
        let keys = self.keys.current().filter(|keys| !keys.is_cleared);
        let keys = keys.ok_or_else(|| Error::NoKeys { issuer: issuer() })?;
        let key = self.key(unverified, &keys)?;
        if key.verify(algorithm, unverified.signed, &unverified.signature) {
            Ok(keys.generation)
        } else {
            Err(Error::Signature { issuer: issuer() })
        }
    }

    fn key<'k>(&self, unverified: &Unverified<'_>, keys: &'k Snapshot) -> Result<&'k Key, Error> {
        let issuer = || Arc::clone(&self.issuer.issuer);
        let algorithm = unverified.algorithm;
        let Some(id) = &unverified.key_id else {
            return keys.set.only(algorithm).ok_or_else(|| Error::NoKeyId { issuer: issuer(), algorithm });
        };
        let Some(key) = keys.set.with_id(id) else {
            return Err(Error::UnknownKey { issuer: issuer(), given: Sanitized::new(id) });
        };
        if key.fits(algorithm) {
            Ok(key)
        } else {
            Err(Error::KeyKind { issuer: issuer(), given: Sanitized::new(id), algorithm })
        }
    }
}
