//! An access that is granted and revoked by one of five mechanisms.

use crate::history::Key;

/// The innermost of three nested groups. The outermost may view the contents of a folder.
pub const INNERMOST: &str = "group:innermost";
/// A user who may view everything in [`SHELF`].
pub const READER: &str = "user:reader";
/// The folder whose contents [`READER`] may view.
pub const SHELF: &str = "folder:shelf";
/// The document that members of the nested groups may view.
pub const MINUTES: &str = "document:minutes";

/// The mechanism that grants and revokes an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// A grant of a role on the document to the user, revoked by its ID.
    Direct,
    /// The user joins and leaves a group that has the role through two others.
    Group,
    /// The document is added to and removed from a folder on which the user has the role.
    Scope,
    /// A grant of a role that then loses the permission.
    Role,
    /// A grant as for `Direct`, revoked by a filter over its subject.
    Filter,
}

impl Way {
    const ALL: [Self; 5] = [Self::Direct, Self::Group, Self::Scope, Self::Role, Self::Filter];

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Group => "group",
            Self::Scope => "scope",
            Self::Role => "role",
            Self::Filter => "filter",
        }
    }
}

/// One independent access that is granted, checked and revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Its key.
    pub key: Key,
}

impl Access {
    /// Returns its mechanism. Keys cycle through all five.
    pub fn way(self) -> Way {
        let place = self.key.0 % Way::ALL.len() as u64;
        Way::ALL[usize::try_from(place).expect("INVARIANT: there are few ways")]
    }

    /// Returns the subject and resource of its check.
    pub fn question(self) -> (String, String) {
        match self.way() {
            Way::Direct | Way::Role | Way::Filter => (self.user(), self.document()),
            Way::Group => (self.user(), MINUTES.to_owned()),
            Way::Scope => (READER.to_owned(), self.document()),
        }
    }

    /// Returns the ID of its grant.
    pub fn id(self) -> String {
        format!("grant-{}", self.key)
    }

    /// Returns its dedicated user.
    pub fn user(self) -> String {
        format!("user:u{}", self.key)
    }

    /// Returns its dedicated document.
    pub fn document(self) -> String {
        format!("document:d{}", self.key)
    }

    /// Returns its dedicated role.
    pub fn role(self) -> String {
        format!("role-{}", self.key)
    }

    /// Returns the relationship that grants it, for the mechanisms that use one.
    pub fn link(self) -> String {
        match self.way() {
            Way::Group => format!("{INNERMOST}#member@{}", self.user()),
            Way::Direct | Way::Scope | Way::Role | Way::Filter => format!("{}#parent@{SHELF}", self.document()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_key_has_a_distinct_check() {
        let questions: BTreeSet<_> = (0..100).map(|key| Access { key: Key(key) }.question()).collect();
        assert_eq!(questions.len(), 100);
    }

    #[test]
    fn every_mechanism_is_used() {
        let ways: BTreeSet<&str> = (0..5).map(|key| Access { key: Key(key) }.way().name()).collect();
        assert_eq!(ways.len(), Way::ALL.len());
    }
}
