//! JSON Web Key Sets (RFC 7517).
//!
//! Unsupported keys are ignored: encryption keys, and keys of other types or curves. Defective keys are skipped and
//! reported: secret keys, short keys, keys that share an ID or repeat a member, and keys beyond the limit. Rejecting the
//! whole set would keep withdrawn keys trusted.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use portcullis_model::Value;
use ring::signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519};
use ring::signature::{RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

use super::algorithm::Algorithm;
use super::json::{self, JsonError, Members};
use crate::Sanitized;

/// The maximum size of a set that is stored in the cluster, and of a discovery document.
pub const SET_BYTES_MAX: usize = 256 * 1_024;
/// The maximum size of a set that is fetched. Its keys may carry certificate chains.
pub const FETCHED_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// The maximum number of keys in a set, including unsupported ones.
pub const KEYS_MAX: usize = 64;
pub const RSA_BITS_MIN: usize = 2_048;
/// The maximum RSA key size in bits, which bounds verification time.
pub const RSA_BITS_MAX: usize = 8_192;
/// The maximum length of a key ID in bytes.
const KEY_ID_BYTES_MAX: usize = 1_024;

/// An issuer's signature verification keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

/// A public key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key {
    id: Option<Box<str>>,
    /// The algorithm that the key is restricted to, if any.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(Clone, PartialEq, Eq)]
enum Material {
    Rsa {
        n: Box<[u8]>,
        e: Box<[u8]>,
    },
    /// An uncompressed point, `04 x y`.
    P256([u8; 65]),
    P384([u8; 97]),
    Ed25519([u8; 32]),
}

/// A defect in a key set or in one of its keys, which the issuer must correct.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error("the key set is longer than {0} bytes: give the location of a JWK set")]
    TooLong(usize),
    /// The set is not a JSON object.
    #[error("the key set cannot be read: {0}; give the location of a JWK set")]
    Json(JsonError),
    #[error("the key set has no list of objects `keys`: give the location of a JWK set")]
    NoKeys,
    #[error("the key set has {count} keys: the maximum is {KEYS_MAX}")]
    TooMany { count: usize },
    #[error("the key {key} has no valid `{member}`: correct it at the issuer")]
    Member { key: KeyName, member: &'static str },
    #[error("the key {key} is secret and must not be in a public set: it is compromised, so replace it at the issuer")]
    Secret { key: KeyName },
    /// An RSA key is too short or too long.
    #[error(
        "the RSA key {key} has {bits} bits, and must have {RSA_BITS_MIN} to {RSA_BITS_MAX}: replace it at the issuer"
    )]
    Bits { key: KeyName, bits: usize },
    #[error("two keys have the id {key}: give each a unique id at the issuer")]
    Twice { key: KeyName },
    #[error("no key in the set can verify signatures: add an RSA, P-256, P-384 or Ed25519 key")]
    Useless,
}

/// Identifies a key in error messages, by ID or by position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyName {
    /// The key's `kid`.
    Id(Sanitized),
    /// The key's position in the list, starting at 1.
    Position(usize),
}

impl KeySet {
    /// Parses a set, failing on the first defect.
    pub fn parse(bytes: &[u8]) -> Result<Self, SetError> {
        if bytes.len() > SET_BYTES_MAX {
            return Err(SetError::TooLong(SET_BYTES_MAX));
        }
        let (set, defects) = Self::parse_usable(bytes)?;
        defects.into_iter().next().map_or(Ok(set), Err)
    }

    /// Parses a set and returns its usable keys, which may be none, with the defects of the others.
    pub fn parse_usable(bytes: &[u8]) -> Result<(Self, Vec<SetError>), SetError> {
        let (set, duplicate) = json::object_with_gaps(bytes).map_err(SetError::Json)?;
        let items: &[Value] = match set.get("keys") {
            Some(Value::List(items)) => items,
            // Go encodes an empty list like this.
            Some(Value::Null) => &[],
            _ => return Err(SetError::NoKeys),
        };
        let mut keys = Vec::<Key>::new();
        let has_gaps = duplicate.is_some();
        let mut defects: Vec<SetError> = duplicate.map(SetError::Json).into_iter().collect();
        if items.len() > KEYS_MAX {
            defects.push(SetError::TooMany { count: items.len() });
        }
        for (position, item) in (1..=KEYS_MAX).zip(items) {
            let read = match item {
                Value::Map(members) => Reader::new(members, position).key(),
                Value::Null if has_gaps => Ok(None),
                _ => Err(SetError::NoKeys),
            };
            match read {
                Ok(Some(key)) if key.id.is_some() && keys.contains(&key) => {}
                Ok(key) => keys.extend(key),
                Err(defect) => defects.push(defect),
            }
        }
        let mut ids: Vec<Box<str>> = keys.iter().filter_map(|key| key.id.clone()).collect();
        ids.sort_unstable();
        for same in ids.chunk_by(PartialEq::eq).filter(|same| same.len() > 1) {
            keys.retain(|key| key.id.as_ref() != same.first());
            defects.push(SetError::Twice { key: KeyName::Id(Sanitized::new(&same[0])) });
        }
        if keys.is_empty() {
            defects.push(SetError::Useless);
        }
        Ok((Self(keys), defects))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn with_id(&self, id: &str) -> Option<&Key> {
        self.0.iter().find(|key| key.id.as_deref() == Some(id))
    }

    /// Returns the key for an algorithm if there is exactly one. Used for tokens without a key ID.
    pub(super) fn only(&self, algorithm: Algorithm) -> Option<&Key> {
        let mut fit = self.0.iter().filter(|key| key.fits(algorithm));
        let first = fit.next()?;
        if fit.next().is_some() {
            return None;
        }
        Some(first)
    }
}

impl Key {
    /// Returns whether the key can be used with the algorithm.
    pub(super) fn fits(&self, algorithm: Algorithm) -> bool {
        let kind = match self.material {
            Material::Rsa { .. } => algorithm.rsa().is_some(),
            Material::P256(_) => algorithm == Algorithm::Es256,
            Material::P384(_) => algorithm == Algorithm::Es384,
            Material::Ed25519(_) => algorithm == Algorithm::EdDsa,
        };
        kind && self.algorithm.is_none_or(|only| only == algorithm)
    }

    /// Verifies a signature. Always fails if the key does not fit the algorithm.
    pub(super) fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let point = |with: &'static dyn VerificationAlgorithm, point: &[u8]| {
            UnparsedPublicKey::new(with, point).verify(message, signature).is_ok()
        };
        self.fits(algorithm)
            && match &self.material {
                Material::Rsa { n, e } => algorithm
                    .rsa()
                    .is_some_and(|with| RsaPublicKeyComponents { n, e }.verify(with, message, signature).is_ok()),
                Material::P256(key) => point(&ECDSA_P256_SHA256_FIXED, key),
                Material::P384(key) => point(&ECDSA_P384_SHA384_FIXED, key),
                Material::Ed25519(key) => point(&ED25519, key),
            }
    }
}

/// Parses the parameters of one key.
struct Reader<'j> {
    members: &'j Members,
    name: KeyName,
}

impl<'j> Reader<'j> {
    fn new(members: &'j Members, position: usize) -> Self {
        let name = match members.get("kid") {
            Some(Value::Text(id)) => KeyName::Id(Sanitized::new(id)),
            _ => KeyName::Position(position),
        };
        Self { members, name }
    }

    /// Returns the key, or `None` if it is unsupported.
    fn key(&self) -> Result<Option<Key>, SetError> {
        let kind = self.text("kty")?.ok_or_else(|| self.wrong("kty"))?;
        // `k` marks a shared secret, and `d` a private key of any type.
        if kind == "oct" || self.members.contains_key("k") || self.members.contains_key("d") {
            return Err(SetError::Secret { key: self.name.clone() });
        }
        let curve = self.text("crv")?;
        let is_for_signatures = self.text("use")?.is_none_or(|purpose| purpose == "sig") && self.may_verify()?;
        // A key restricted to an unknown algorithm must not be used with another.
        let algorithm = self.text("alg")?.map(Algorithm::named);
        if !is_for_signatures || algorithm == Some(None) {
            return Ok(None);
        }
        let material = match (kind, curve) {
            ("RSA", _) => self.rsa()?,
            ("EC", Some("P-256")) => Material::P256(self.point()?),
            ("EC", Some("P-384")) => Material::P384(self.point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(self.exactly("x")?),
            _ => return Ok(None),
        };
        let id = self.text("kid")?;
        if id.is_some_and(|id| id.is_empty() || id.len() > KEY_ID_BYTES_MAX) {
            return Err(self.wrong("kid"));
        }
        let key = Key { id: id.map(Box::from), algorithm: algorithm.flatten(), material };
        // A key whose `alg` does not fit its type could never be used.
        if key.algorithm.is_some_and(|only| !key.fits(only)) { Err(self.wrong("alg")) } else { Ok(Some(key)) }
    }

    fn may_verify(&self) -> Result<bool, SetError> {
        match self.members.get("key_ops") {
            None => Ok(true),
            Some(Value::List(operations)) => Ok(operations.contains(&Value::Text(Arc::from("verify")))),
            Some(_) => Err(self.wrong("key_ops")),
        }
    }

    fn rsa(&self) -> Result<Material, SetError> {
        let n = self.number("n")?;
        let e = self.number("e")?;
        let bits = n.len() * 8 - n.first().map_or(0, |first| first.leading_zeros() as usize);
        if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
            return Err(SetError::Bits { key: self.name.clone(), bits });
        }
        // ring accepts odd exponents from 3 up to but excluding 2^33; 3 and 65537 are the common ones.
        let exponent = e.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        if e.len() > 4 || exponent < 3 || exponent % 2 == 0 {
            return Err(self.wrong("e"));
        }
        Ok(Material::Rsa { n, e })
    }

    fn point<const LENGTH: usize>(&self) -> Result<[u8; LENGTH], SetError> {
        let mut point = [4; LENGTH];
        let (x, y) = point[1..].split_at_mut(LENGTH / 2);
        for (member, position) in [("x", x), ("y", y)] {
            let bytes = self.bytes(member)?;
            if bytes.len() != position.len() {
                return Err(self.wrong(member));
            }
            position.copy_from_slice(&bytes);
        }
        Ok(point)
    }

    fn exactly<const LENGTH: usize>(&self, member: &'static str) -> Result<[u8; LENGTH], SetError> {
        self.bytes(member)?.try_into().map_err(|_| self.wrong(member))
    }

    /// Parses an integer and strips leading zeroes, which some issuers send although the standard forbids them.
    fn number(&self, member: &'static str) -> Result<Box<[u8]>, SetError> {
        let bytes = self.bytes(member)?;
        let start = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len());
        Ok(bytes[start..].into())
    }

    fn bytes(&self, member: &'static str) -> Result<Vec<u8>, SetError> {
        let text = self.text(member)?.ok_or_else(|| self.wrong(member))?;
        URL_SAFE_NO_PAD.decode(text).map_err(|_| self.wrong(member))
    }

    fn text(&self, member: &'static str) -> Result<Option<&'j str>, SetError> {
        match self.members.get(member) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err(self.wrong(member)),
        }
    }

    fn wrong(&self, member: &'static str) -> SetError {
        SetError::Member { key: self.name.clone(), member }
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "`{id}`"),
            Self::Position(position) => write!(f, "number {position}"),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED: &str = r#""kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo""#;

    fn rsa(bytes: usize, e: &str) -> String {
        let mut n = vec![255; bytes];
        n.insert(0, 0);
        format!(r#""kty":"RSA","n":"{}","e":"{e}""#, URL_SAFE_NO_PAD.encode(n))
    }

    fn parsed(keys: &[String]) -> Result<usize, String> {
        let text =
            format!(r#"{{"keys":[{}]}}"#, keys.iter().map(|key| format!("{{{key}}}")).collect::<Vec<_>>().join(","));
        KeySet::parse(text.as_bytes()).map(|set| set.count()).map_err(|error| error.to_string())
    }

    #[test]
    fn unsupported_keys_are_ignored() {
        let point = URL_SAFE_NO_PAD.encode([1; 32]);
        for (key, count) in [
            (format!(r#"{ED},"kid":"a","alg":"EdDSA","use":"sig","key_ops":["verify"],"x5c":["?"]"#), 2),
            (rsa(256, "AQAB"), 2),
            (format!(r#""kty":"EC","crv":"P-256","x":"{point}","y":"{point}""#), 2),
            (format!(r#"{ED},"use":"enc""#), 1),
            (format!(r#"{ED},"key_ops":["encrypt"]"#), 1),
            (format!(r#"{ED},"alg":"ES512""#), 1),
            (r#""kty":"EC","crv":"P-521","x":"","y":"""#.to_owned(), 1),
            (r#""kty":"OKP","crv":"X25519","x":"""#.to_owned(), 1),
            (r#""kty":"AKP","pub":"""#.to_owned(), 1),
        ] {
            assert_eq!(parsed(&[format!(r#"{ED},"kid":"z""#), key.clone()]), Ok(count), "{key}");
        }
    }

    #[test]
    fn no_defect_of_a_key_discards_the_set() {
        let good = format!("{{{ED}}}");
        for (keys, count) in [
            (format!("[{}]", [good.as_str(); KEYS_MAX + 1].join(",")), KEYS_MAX),
            (format!(r#"[{{{ED},"kid":"a","kid":"b"}},{good}]"#), 1),
            ("null".to_owned(), 0),
        ] {
            let (set, defects) = KeySet::parse_usable(format!(r#"{{"keys":{keys}}}"#).as_bytes()).unwrap();
            assert_eq!((set.count(), defects.len()), (count, 1), "{keys}");
        }
    }

    #[test]
    fn invalid_sets_are_rejected_with_a_reason() {
        let point = URL_SAFE_NO_PAD.encode([1; 32]);
        for (key, expected) in [
            (r#""kty":"oct","k":"c2VjcmV0""#.to_owned(), "the key number 1 is secret"),
            (format!(r#"{ED},"kid":"a","d":"c2VjcmV0""#), "the key `a` is secret"),
            (rsa(255, "AQAB"), "the RSA key number 1 has 2040 bits"),
            (rsa(1_025, "AQAB"), "the RSA key number 1 has 8200 bits"),
            (rsa(256, "AQ"), "the key number 1 has no valid `e`"),
            (rsa(256, "Ag"), "the key number 1 has no valid `e`"),
            (rsa(256, "AQAAAAAB"), "the key number 1 has no valid `e`"),
            (rsa(256, "AQAB=="), "the key number 1 has no valid `e`"),
            (format!(r#""kty":"EC","crv":"P-384","x":"{point}","y":"{point}""#), "the key number 1 has no valid `x`"),
            (format!(r#""kty":"EC","crv":"P-256","x":"{point}""#), "the key number 1 has no valid `y`"),
            (r#""crv":"P-256""#.to_owned(), "the key number 1 has no valid `kty`"),
            (format!(r#"{ED},"kid":7"#), "the key number 1 has no valid `kid`"),
            (format!(r#"{ED},"kid":"""#), "the key `` has no valid `kid`"),
            (format!(r#"{ED},"kid":"a","alg":"RS256""#), "the key `a` has no valid `alg`"),
            (format!(r#"{ED},"key_ops":"verify""#), "the key number 1 has no valid `key_ops`"),
            (format!(r#"{ED},"use":"enc""#), "no key in the set can verify"),
            (format!(r#"{ED},"kid":"a","kid":"b""#), "the key set cannot be read: `kid` is given twice"),
        ] {
            let refused = parsed(std::slice::from_ref(&key)).unwrap_err();
            assert!(refused.starts_with(expected), "{key}: {refused}");
            assert!(!refused.contains("c2VjcmV0"));
        }
        let twice = [r#"{ED},"kid":"a""#.replace("{ED}", ED), rsa(256, "AQAB") + r#","kid":"a""#];
        assert!(parsed(&twice).unwrap_err().starts_with("two keys have the id `a`"));
        assert_eq!(parsed(&vec![ED.to_owned(); 64]), Ok(64));
        assert!(parsed(&vec![ED.to_owned(); 65]).unwrap_err().starts_with("the key set has 65 keys"));
        for (set, expected) in [
            ("{}", "the key set has no list"),
            (r#"{"keys":{}}"#, "the key set has no list"),
            (r#"{"keys":[1]}"#, "the key set has no list"),
            ("<html>", "the key set cannot be read: it is not valid JSON"),
            (&" ".repeat(SET_BYTES_MAX + 1), "the key set is longer than 262144 bytes"),
        ] {
            assert!(KeySet::parse(set.as_bytes()).unwrap_err().to_string().starts_with(expected), "{expected}");
        }
    }
}
