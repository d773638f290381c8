//! Locks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use crate::name::LockKey as LockId;
use crate::{Actor, NameError, PARENT, Reason, RelationName, Revision, Subject, Timestamp};

/// A lock, which denies all access for the subjects and resources that it covers, regardless of the schema, grants and
/// wildcards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The ID of the lock within its tenant.
    pub id: LockId,
    /// The locked object or userset.
    pub target: LockTarget,
    /// The expiry time, or `None` if the lock does not expire.
    pub end: Option<Timestamp>,
    /// The reason for the lock.
    pub reason: Option<Reason>,
    /// The actor that created the lock.
    pub locked_by: Actor,
    /// The creation time, by the leader's clock.
    pub locked_at: Timestamp,
    /// The revision at which the lock was created.
    pub created: Revision,
}

/// The target of a lock: an object such as `user:eve`, or the members of a userset such as `group:eng#member`.
/// Wildcards are not allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Subject", into = "Subject")]
pub struct LockTarget(Subject);

impl Lock {
    /// Returns whether a relationship with `relation` could extend the lock, by adding a member or a descendant of the
    /// target. It knows only `parent`, and not the containers that a schema declares.
    pub fn widens_by(&self, relation: &RelationName) -> bool {
        match &self.target.0 {
            Subject::Userset { .. } => true,
            Subject::Object(_) | Subject::Wildcard(_) => relation.as_str() == PARENT,
        }
    }
}

impl LockTarget {
    /// Returns the target as a subject, which is never a wildcard.
    pub fn as_subject(&self) -> &Subject {
        &self.0
    }

    fn malformed(text: String) -> NameError {
        NameError::Malformed {
            kind: "target of a lock",
            value: text,
            expected: "one object or userset, for example `user:eve` or `group:eng#member`",
        }
    }
}

impl TryFrom<Subject> for LockTarget {
    type Error = NameError;

    fn try_from(subject: Subject) -> Result<Self, NameError> {
        match subject {
            Subject::Object(_) | Subject::Userset { .. } => Ok(Self(subject)),
            Subject::Wildcard(_) => Err(Self::malformed(subject.to_string())),
        }
    }
}

impl From<LockTarget> for Subject {
    fn from(target: LockTarget) -> Self {
        target.0
    }
}

impl FromStr for LockTarget {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.parse::<Subject>() {
            Ok(subject) => subject.try_into(),
            // The error for subjects suggests wildcards, which a lock cannot target.
            Err(NameError::Malformed { kind: "subject", .. }) => Err(Self::malformed(text.to_owned())),
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for LockTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_round_trip_and_reject_wildcards() {
        for text in ["user:eve", "group:eng#member", "document:plan"] {
            assert_eq!(text.parse::<LockTarget>().unwrap().to_string(), text);
        }
        for bad in ["user:*", "eve", "group:eng#", ""] {
            assert!(bad.parse::<LockTarget>().is_err(), "{bad}");
        }
        assert_eq!(
            "user:*".parse::<LockTarget>().unwrap_err().to_string(),
            "`user:*` is not a valid target of a lock: give one object or userset, for example `user:eve` or `group:eng#member`"
        );
        assert!(LockTarget::try_from(Subject::Wildcard("user".parse().unwrap())).is_err());
    }
}
