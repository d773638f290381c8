//! Names and IDs, each with a grammar and a length limit.

use std::fmt;

use ecow::EcoString;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{escape, limit};

/// An error from parsing a name. Nothing was changed; correct the value and retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The string is empty.
    #[error("{kind} is empty: give {expected}")]
    Empty {
        /// The kind of name being parsed.
        kind: &'static str,
        /// A description of the grammar.
        expected: &'static str,
    },
    /// The string is longer than its limit.
    #[error("{kind} `{}…` is {length} bytes long: the maximum is {most}", shortened(value))]
    TooLong {
        /// The kind of name being parsed.
        kind: &'static str,
        /// The whole offending value.
        value: String,
        /// Its length in bytes.
        length: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// The string does not match its grammar.
    #[error("`{value}` is not a valid {kind}: give {expected}")]
    Malformed {
        /// The kind of name being parsed.
        kind: &'static str,
        /// The offending value.
        value: String,
        /// A description of the grammar.
        expected: &'static str,
    },
}

/// Truncates an overlong value for use in a message.
fn shortened(value: &str) -> &str {
    let end = value.char_indices().nth(40).map_or(value.len(), |(at, _)| at);
    &value[..end]
}

/// The grammar of one kind of name.
struct Grammar {
    kind: &'static str,
    expected: &'static str,
    bytes_max: usize,
    matches: fn(&str) -> bool,
}

impl Grammar {
    fn check(&self, value: &str) -> Result<(), NameError> {
        if value.is_empty() {
            return Err(NameError::Empty { kind: self.kind, expected: self.expected });
        }
        if value.len() > self.bytes_max {
            return Err(NameError::TooLong {
                kind: self.kind,
                value: value.to_owned(),
                length: value.len(),
                most: self.bytes_max,
            });
        }
        if !(self.matches)(value) {
            return Err(NameError::Malformed { kind: self.kind, value: value.to_owned(), expected: self.expected });
        }
        Ok(())
    }
}

fn is_identifier(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_lowercase())
        && value.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
}

fn is_type(value: &str) -> bool {
    is_identifier(value) || value.split('/').all(is_identifier)
}

fn is_slug(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_alphanumeric())
        && value.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./".contains(&b))
}

fn is_object_key(value: &str) -> bool {
    is_label(value) || escape::unescaped(value).is_some()
}

fn is_label(value: &str) -> bool {
    value.bytes().all(escape::is_plain) || is_stand_in(value)
}

/// Returns whether `value` is a pseudonym: `~` followed by 40 hexadecimal digits.
fn is_stand_in(value: &str) -> bool {
    let digits = value.strip_prefix('~').filter(|digits| digits.len() == 2 * STAND_IN_BYTES);
    digits.is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)))
}

const HEX: &[u8; 16] = b"0123456789abcdef";
/// The length of a pseudonym, in bytes.
pub(crate) const STAND_IN_BYTES: usize = 20;

/// A visitor that parses the borrowed string without an intermediate copy. Names are deserialized often, and each makes
/// its own copy anyway.
struct Text<T>(fn(&str) -> Result<T, NameError>);

impl<T> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $grammar:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(EcoString);

        impl $name {
            const GRAMMAR: Grammar = $grammar;

            /// Parses a value. The error quotes the value and describes the grammar.
            pub fn new(value: &str) -> Result<Self, NameError> {
                Self::GRAMMAR.check(value)?;
                Ok(Self(value.into()))
            }

            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = NameError;

            fn from_str(value: &str) -> Result<Self, NameError> {
                Self::new(value)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(Text(Self::new))
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(value: String) -> Result<Self, NameError> {
                Self::new(&value)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "`{}`", self.as_str())
            }
        }
    };
}

name! {
    /// The type of an object: `document`, `acme/document`.
    TypeName,
    Grammar {
        kind: "type",
        expected: "lower-case letters, digits and `_`, a letter first, parts joined by `/`",
        bytes_max: limit::TYPE_BYTES_MAX,
        matches: is_type,
    }
}

name! {
    /// The name of a caveat: `on_weekdays`, `acme/on_weekdays`.
    CaveatName,
    Grammar {
        kind: "caveat",
        expected: "lower-case letters, digits and `_`, a letter first, parts joined by `/`",
        bytes_max: limit::TYPE_BYTES_MAX,
        matches: is_type,
    }
}

name! {
    /// The name of a relation: `member`, `parent`.
    RelationName,
    Grammar {
        kind: "relation",
        expected: "lower-case letters, digits and `_`, a letter first",
        bytes_max: limit::RELATION_BYTES_MAX,
        matches: is_identifier,
    }
}

name! {
    /// The name of a permission within its type: the `view` of `document#view`.
    PermissionName,
    Grammar {
        kind: "permission",
        expected: "lower-case letters, digits and `_`, a letter first",
        bytes_max: limit::RELATION_BYTES_MAX,
        matches: is_identifier,
    }
}

name! {
    /// The ID of an object within its type: the `plan` of `document:plan`.
    ObjectKey,
    Grammar {
        kind: "object id",
        expected: "letters, digits and `/ _ | - = + . @ :`, with other characters escaped as by `portcullis id escape`",
        bytes_max: limit::ID_BYTES_MAX,
        matches: is_object_key,
    }
}

name! {
    /// The ID of a role within its tenant.
    RoleId,
    Grammar {
        kind: "role id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of a tenant.
    TenantId,
    Grammar {
        kind: "tenant",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

impl ObjectKey {
    /// Creates a pseudonym, which replaces a subject's ID in the audit log and in retained history.
    pub fn pseudonym(bytes: &[u8; STAND_IN_BYTES]) -> Self {
        let digits =
            bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]).map(|digit| char::from(HEX[usize::from(digit)]));
        Self(std::iter::once('~').chain(digits).collect::<String>().into())
    }

    /// Returns whether this ID is a pseudonym.
    pub fn is_stand_in(&self) -> bool {
        is_stand_in(&self.0)
    }
}

impl TenantId {
    /// Returns the tenant used when a caller does not specify one.
    pub fn default_tenant() -> Self {
        Self("default".into())
    }

    /// Returns the tenant that stores the permissions of API callers.
    pub fn system() -> Self {
        Self("system".into())
    }
}

name! {
    /// The ID of a grant, chosen by the caller or generated by the leader.
    GrantKey,
    Grammar {
        kind: "grant id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ID_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of a lock, chosen by the caller or generated by the leader.
    LockKey,
    Grammar {
        kind: "lock id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ID_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The label of a region: `eu-west`.
    RegionName,
    Grammar {
        kind: "region",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of a join token.
    JoinTokenId,
    Grammar {
        kind: "join token id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of an entitlement within its tenant.
    EntitlementId,
    Grammar {
        kind: "entitlement id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of a route rule within its tenant.
    RouteId,
    Grammar {
        kind: "route id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of a separation-of-duty rule within its tenant.
    SeparationId,
    Grammar {
        kind: "separation id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of an access review within its tenant.
    AccessReviewId,
    Grammar {
        kind: "access review id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// A label for grouping grants: a session ID or a tag.
    Label,
    Grammar {
        kind: "label",
        expected: "letters, digits and `/ _ | - = + . @ :`",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_label,
    }
}

name! {
    /// The ID of a webhook within its tenant.
    WebhookId,
    Grammar {
        kind: "webhook id",
        expected: "letters, digits and `_ - . /`, a letter or digit first",
        bytes_max: limit::ROLE_BYTES_MAX,
        matches: is_slug,
    }
}

name! {
    /// The ID of an OpenFGA store or authorization model: `01ARZ3NDEKTSV4RRFFQ69G5FAV`.
    Ulid,
    Grammar {
        kind: "ULID",
        expected: "26 digits and upper-case letters other than I, L, O and U",
        bytes_max: crate::ulid::LENGTH,
        matches: crate::ulid::is_ulid,
    }
}

/// A basic check only. The URL is fully parsed with `http::Uri` before connecting.
fn is_url(value: &str) -> bool {
    let rest = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://")).unwrap_or_default();
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    !host.is_empty() && !host.contains('@') && !rest.contains('#') && is_printable(rest)
}

name! {
    /// The URL that a webhook delivers its events to.
    WebhookUrl,
    Grammar {
        kind: "URL of a webhook",
        expected: "`https://HOST/PATH` in printable ASCII, without a user or a fragment",
        bytes_max: limit::WEBHOOK_URL_BYTES_MAX,
        matches: is_url,
    }
}

fn is_printable(value: &str) -> bool {
    value.bytes().all(|b| (b'!'..=b'~').contains(&b))
}

name! {
    /// A caller-chosen key for a write, so that a retry does not apply it twice.
    IdempotencyKey,
    Grammar {
        kind: "idempotency key",
        expected: "printable ASCII characters without spaces",
        bytes_max: limit::IDEMPOTENCY_KEY_BYTES_MAX,
        matches: is_printable,
    }
}

fn is_prose(value: &str) -> bool {
    !value.contains('\0')
}

name! {
    /// A caller's free-text justification for an action.
    Reason,
    Grammar {
        kind: "reason",
        expected: "text without NUL",
        bytes_max: limit::REASON_BYTES_MAX,
        matches: is_prose,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grammar() {
        for good in ["a", "document", "acme/document", "a_1"] {
            assert_eq!(TypeName::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "Document", "1a", "a/", "/a", "a-b", "a b", "é"] {
            assert!(TypeName::new(bad).is_err(), "{bad}");
        }
        for good in ["plan", "a/b|c=d+e-f_g", "alice@example.com", "spiffe:x"] {
            assert!(ObjectKey::new(good).is_ok(), "{good}");
        }
        for bad in ["", "*", "a b", "a#b", "a\0", "ü"] {
            assert!(ObjectKey::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn urls_are_absolute_and_contain_no_password() {
        for good in ["https://example.org", "https://example.org:8443/a/b?c=d", "http://[::1]:80/", "https://a?b@c"] {
            assert!(WebhookUrl::new(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "example.org",
            "ftp://example.org",
            "https://",
            "https:///a",
            "https://a:b@c/",
            "https://a/#b",
            "https://a b",
        ] {
            assert!(WebhookUrl::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn errors_name_the_value_and_the_remedy() {
        assert_eq!(
            RoleId::new("-x").unwrap_err().to_string(),
            "`-x` is not a valid role id: give letters, digits and `_ - . /`, a letter or digit first"
        );
        assert_eq!(
            RelationName::new(&"x".repeat(65)).unwrap_err().to_string(),
            format!("relation `{}…` is 65 bytes long: the maximum is 64", "x".repeat(40))
        );
    }
}
