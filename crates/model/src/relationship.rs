//! Relationships, which define groups and the resource hierarchy.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{NameError, Object, RelationName, Subject};

/// The relation from an object to its parent, through which grants and locks reach the objects below their scope.
pub const PARENT: &str = "parent";

/// A stored relationship: `group:eng#member@user:alice`, `document:plan#parent@folder:q3`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Relationship {
    /// The object that has the relation.
    pub resource: Object,
    /// The relation.
    pub relation: RelationName,
    /// The subject of the relation.
    pub subject: Subject,
}

impl FromStr for Relationship {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let malformed = || NameError::Malformed {
            kind: "relationship",
            value: text.to_owned(),
            expected: "`type:id#relation@subject`, for example `group:eng#member@user:alice`",
        };
        let (resource, rest) = text.split_once('#').ok_or_else(malformed)?;
        let (relation, subject) = rest.split_once('@').ok_or_else(malformed)?;
        Ok(Self { resource: resource.parse()?, relation: RelationName::new(relation)?, subject: subject.parse()? })
    }
}

impl fmt::Display for Relationship {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}@{}", self.resource, self.relation, self.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RelationshipFilter;

    #[test]
    fn relationships_round_trip() {
        for text in ["group:eng#member@user:alice", "document:plan#parent@folder:q3", "group:a#member@group:b#member"] {
            assert_eq!(text.parse::<Relationship>().unwrap().to_string(), text);
        }
        for bad in ["group:eng#member", "group:eng@user:alice", "group#member@user:alice", "a:b#c@d"] {
            assert!(bad.parse::<Relationship>().is_err(), "{bad}");
        }
    }

    #[test]
    fn filters_select() {
        let alice: Relationship = "group:eng#member@user:alice".parse().unwrap();
        for yes in ["group", "*", "group:eng", "*#member", "group#member@user:alice", "*@user:alice"] {
            let filter: RelationshipFilter = yes.parse().unwrap();
            assert!(filter.matches(&alice), "{yes}");
            assert_eq!(filter.to_string(), yes);
        }
        assert!("group:e…".parse::<RelationshipFilter>().is_err());
        for no in ["folder", "group:ops", "group#parent", "group@user:bob"] {
            assert!(!no.parse::<RelationshipFilter>().unwrap().matches(&alice), "{no}");
        }
    }
}
