//! Objects and subjects.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::escape::{escape_id, unescaped};
use crate::{NameError, ObjectKey, RelationName, TypeName};

/// A resource or a principal: `document:plan`, `user:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Object {
    /// The `document` of `document:plan`.
    pub object_type: TypeName,
    /// The `plan` of `document:plan`.
    pub key: ObjectKey,
}

/// The holder of a permission: an object, every member of a userset, or every object of a type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Subject {
    /// `user:alice`.
    Object(Object),
    /// `group:eng#member`.
    Userset {
        /// The `group:eng` of `group:eng#member`.
        object: Object,
        /// The `member` of `group:eng#member`.
        relation: RelationName,
    },
    /// `user:*`.
    Wildcard(TypeName),
}

impl FromStr for Object {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let malformed = || NameError::Malformed {
            kind: "object",
            value: text.to_owned(),
            expected: "`type:id`, for example `document:plan`",
        };
        let (object_type, key) = split(text, b':').ok_or_else(malformed)?;
        Ok(Self { object_type: TypeName::new(object_type)?, key: ObjectKey::new(key)? })
    }
}

impl FromStr for Subject {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if let Some((object, relation)) = split(text, b'#') {
            return Ok(Self::Userset { object: object.parse()?, relation: RelationName::new(relation)? });
        }
        let malformed = || NameError::Malformed {
            kind: "subject",
            value: text.to_owned(),
            expected: "`type:id`, `type:id#relation` or `type:*`, for example `user:alice`",
        };
        let (subject_type, key) = split(text, b':').ok_or_else(malformed)?;
        let subject_type = TypeName::new(subject_type)?;
        if key == "*" {
            return Ok(Self::Wildcard(subject_type));
        }
        Ok(Self::Object(Object { object_type: subject_type, key: ObjectKey::new(key)? }))
    }
}

/// Like [`str::split_once`] for an ASCII separator, but faster on short text.
fn split(text: &str, separator: u8) -> Option<(&str, &str)> {
    let at = text.bytes().position(|byte| byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.object_type, self.key)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(object) => write!(f, "{object}"),
            Self::Userset { object, relation } => write!(f, "{object}#{relation}"),
            Self::Wildcard(subject_type) => write!(f, "{subject_type}:*"),
        }
    }
}

impl ObjectKey {
    /// Returns the ID of an arbitrary name, such as `Domain%20Users` for `Domain Users`.
    ///
    /// Different names have different IDs, and a name that consists of letters,
    /// digits and `/ _ | - = + . @ :` is its own ID.
    ///
    /// Fails if the name is empty, or if its ID is longer than [`crate::limit::ID_BYTES_MAX`].
    pub fn escape(name: &str) -> Result<Self, NameError> {
        Self::new(&escape_id(name))
    }

    /// Returns the name that [`ObjectKey::escape`] maps to this ID. A pseudonym is returned unchanged.
    pub fn unescape(&self) -> Cow<'_, str> {
        let id = self.as_str();
        id.bytes().any(|byte| byte == b'%').then(|| unescaped(id)).flatten().map_or(Cow::Borrowed(id), Cow::Owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_round_trip() {
        for text in ["user:alice", "group:eng#member", "user:*", "acme/user:a:b"] {
            assert_eq!(text.parse::<Subject>().unwrap().to_string(), text);
        }
        for bad in ["alice", "user:", ":alice", "group:eng#", "group:*#member", "user:a b", ""] {
            assert!(bad.parse::<Subject>().is_err(), "{bad}");
        }
        assert!("document:*".parse::<Object>().is_err());
    }
}
