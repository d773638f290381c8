//! Provisioned users and groups.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_model::{Label, Object, RelationName, Relationship, Revision, Subject, Timestamp};
use serde::{Deserialize, Serialize};

/// A user or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its SCIM ID, which is random.
    pub id: Label,
    /// The object that it stands for, which never changes.
    pub object: Object,
    /// For a group, the relation that holds its members.
    pub relation: Option<RelationName>,
    /// Its attributes. An erasure removes them from change records, and finds them by the name of this field.
    pub profile: Option<Profile>,
    /// Whether the identity provider allows the user access. A group is always active.
    pub is_active: bool,
    pub created_at: Timestamp,
    /// When it or its members were last changed through SCIM.
    pub modified_at: Timestamp,
    /// The revision of that change.
    pub modified: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    User,
    Group,
}

/// The attributes of an [`Entry`]. The proposer folds the case, because Unicode's rules differ between builds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The name in lower case. It is unique among the entries of a kind.
    pub name: String,
    /// The identity provider's own ID.
    pub external_id: Option<String>,
    /// The email addresses in lower case.
    pub emails: BTreeSet<String>,
    /// All attributes, as a JSON object.
    pub attributes: String,
}

/// A value by which entries are indexed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// [`Entry::object`].
    Object(Object),
    /// [`Profile::name`].
    Name(String),
    /// [`Profile::external_id`].
    ExternalId(String),
    /// One of [`Profile::emails`].
    Email(String),
}

impl Entry {
    pub fn kind(&self) -> Kind {
        Kind::of(self.relation.as_ref())
    }

    /// Returns the subject that it is as a member of a group.
    pub fn subject(&self) -> Subject {
        subject(&self.object, self.relation.as_ref())
    }

    /// Returns the relationship that makes `member` a member, if this is a group.
    pub fn membership(&self, member: Subject) -> Option<Relationship> {
        Some(Relationship { resource: self.object.clone(), relation: self.relation.clone()?, subject: member })
    }

    /// Returns the lookups that find it.
    pub fn lookups(&self) -> Vec<Lookup> {
        let mut lookups = vec![Lookup::Object(self.object.clone())];
        if let Some(Profile { name, external_id, emails, .. }) = &self.profile {
            lookups.push(Lookup::Name(name.clone()));
            lookups.extend(external_id.clone().map(Lookup::ExternalId));
            lookups.extend(emails.iter().cloned().map(Lookup::Email));
        }
        lookups
    }
}

impl Lookup {
    /// Returns whether at most one entry of a kind may have this value.
    pub fn is_unique(&self) -> bool {
        matches!(self, Self::Object(_) | Self::Name(_))
    }
}

impl Kind {
    pub(super) fn of(relation: Option<&RelationName>) -> Self {
        if relation.is_some() { Self::Group } else { Self::User }
    }

    /// Returns the name, which is part of row keys and audit leaves.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

pub(super) fn subject(object: &Object, relation: Option<&RelationName>) -> Subject {
    match relation {
        Some(relation) => Subject::Userset { object: object.clone(), relation: relation.clone() },
        None => Subject::Object(object.clone()),
    }
}
