//! Filters on relationships.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{NameError, ObjectKey, RelationName, Relationship, Subject, TypeName};

/// The placeholder that matches anything.
const ANY: &str = "…";

/// A filter on relationships. Every field that is set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TupleFilter {
    /// The type of the resource.
    pub resource_type: Option<TypeName>,
    /// The ID of the resource within its type.
    pub resource_key: Option<ObjectKey>,
    /// A prefix of the resource ID.
    pub resource_prefix: Option<Prefix>,
    /// The relation.
    pub relation: Option<RelationName>,
    /// A filter on the subject.
    pub subject: Option<SubjectFilter>,
}

/// A filter on subjects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubjectFilter {
    /// The type.
    pub object_type: TypeName,
    /// The subject ID. `None` matches any ID, including the wildcard.
    pub which: Option<SubjectIdSelector>,
    /// The userset relation. `Some(None)` matches only subjects that are not usersets, and `None` matches any subject.
    pub relation: Option<Option<RelationName>>,
}

/// A subject ID selector: one ID, or the wildcard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SubjectIdSelector {
    /// The subject with this ID.
    One(ObjectKey),
    /// The wildcard.
    Wildcard,
}

/// A non-empty prefix of an object ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Prefix(ObjectKey);

/// A filter on relationships. Every field that is set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RelationshipFilter {
    /// The type of the resource.
    pub resource_type: Option<TypeName>,
    /// The ID of the resource within its type.
    pub resource_key: Option<ObjectKey>,
    /// The relation.
    pub relation: Option<RelationName>,
    /// The exact subject.
    pub subject: Option<Subject>,
}

impl RelationshipFilter {
    /// Returns whether `relationship` is selected.
    pub fn matches(&self, relationship: &Relationship) -> bool {
        let resource = &relationship.resource;
        self.resource_type.as_ref().is_none_or(|expected| *expected == resource.object_type)
            && self.resource_key.as_ref().is_none_or(|expected| *expected == resource.key)
            && self.relation.as_ref().is_none_or(|expected| *expected == relationship.relation)
            && self.subject.as_ref().is_none_or(|expected| *expected == relationship.subject)
    }
}

/// Filters are written `type[:id][#relation][@subject]`, where `*` matches any type.
impl FromStr for RelationshipFilter {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let filter: TupleFilter = text.parse()?;
        filter.simple().ok_or_else(|| NameError::Malformed {
            kind: "filter",
            value: text.to_owned(),
            expected: "`type[:id][#relation][@subject]` with whole ids, for example `group:eng#member`",
        })
    }
}

impl fmt::Display for RelationshipFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        TupleFilter::from(self).fmt(f)
    }
}

impl Prefix {
    /// Parses a prefix, which has the same grammar as an ID.
    pub fn new(text: &str) -> Result<Self, NameError> {
        ObjectKey::new(text).map(Self)
    }

    /// Returns the prefix as a string.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl TupleFilter {
    /// Returns whether `relationship` is selected.
    pub fn matches(&self, relationship: &Relationship) -> bool {
        let resource = &relationship.resource;
        self.resource_type.as_ref().is_none_or(|expected| *expected == resource.object_type)
            && self.resource_key.as_ref().is_none_or(|expected| *expected == resource.key)
            && self.resource_prefix.as_ref().is_none_or(|expected| resource.key.as_str().starts_with(expected.as_str()))
            && self.relation.as_ref().is_none_or(|expected| *expected == relationship.relation)
            && self.subject.as_ref().is_none_or(|expected| expected.matches(&relationship.subject))
    }

    /// Converts the filter to the simpler [`RelationshipFilter`], if that type can express it.
    pub fn simple(&self) -> Option<RelationshipFilter> {
        if self.resource_prefix.is_some() {
            return None;
        }
        let subject = match &self.subject {
            None => None,
            Some(subject) => Some(subject.whole()?),
        };
        Some(RelationshipFilter {
            resource_type: self.resource_type.clone(),
            resource_key: self.resource_key.clone(),
            relation: self.relation.clone(),
            subject,
        })
    }
}

impl SubjectFilter {
    /// Returns whether `subject` is selected.
    pub fn matches(&self, subject: &Subject) -> bool {
        let (object_type, key, relation) = match subject {
            Subject::Object(object) => (&object.object_type, Some(&object.key), None),
            Subject::Userset { object, relation } => (&object.object_type, Some(&object.key), Some(relation)),
            Subject::Wildcard(object_type) => (object_type, None, None),
        };
        let is_which = |which: &SubjectIdSelector| match which {
            SubjectIdSelector::One(expected) => key == Some(expected),
            SubjectIdSelector::Wildcard => key.is_none(),
        };
        *object_type == self.object_type
            && self.which.as_ref().is_none_or(is_which)
            && self.relation.as_ref().is_none_or(|expected| expected.as_ref() == relation)
    }

    /// Returns the subject that the filter selects, if it selects exactly one.
    pub fn whole(&self) -> Option<Subject> {
        let object_type = self.object_type.clone();
        match (self.which.as_ref()?, self.relation.as_ref()?) {
            (SubjectIdSelector::Wildcard, None) => Some(Subject::Wildcard(object_type)),
            (SubjectIdSelector::Wildcard, Some(_)) => None,
            (SubjectIdSelector::One(key), relation) => {
                let object = crate::Object { object_type, key: key.clone() };
                Some(match relation {
                    None => Subject::Object(object),
                    Some(relation) => Subject::Userset { object, relation: relation.clone() },
                })
            }
        }
    }
}

impl From<&Subject> for SubjectFilter {
    fn from(subject: &Subject) -> Self {
        let (object_type, which, relation) = match subject {
            Subject::Object(object) => (&object.object_type, SubjectIdSelector::One(object.key.clone()), None),
            Subject::Userset { object, relation } => {
                (&object.object_type, SubjectIdSelector::One(object.key.clone()), Some(relation.clone()))
            }
            Subject::Wildcard(object_type) => (object_type, SubjectIdSelector::Wildcard, None),
        };
        Self { object_type: object_type.clone(), which: Some(which), relation: Some(relation) }
    }
}

impl From<&RelationshipFilter> for TupleFilter {
    fn from(filter: &RelationshipFilter) -> Self {
        let RelationshipFilter { resource_type, resource_key, relation, subject } = filter.clone();
        let subject = subject.as_ref().map(SubjectFilter::from);
        Self { resource_type, resource_key, resource_prefix: None, relation, subject }
    }
}

impl From<RelationshipFilter> for TupleFilter {
    fn from(filter: RelationshipFilter) -> Self {
        Self::from(&filter)
    }
}

/// Formats the filter as `type[:id][#relation][@subject]`. A `…` follows an ID prefix, and replaces any part of the
/// subject that is unconstrained.
impl fmt::Display for TupleFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.resource_type {
            Some(resource_type) => write!(f, "{resource_type}")?,
            None => f.write_str("*")?,
        }
        if let Some(key) = &self.resource_key {
            write!(f, ":{key}")?;
        }
        if let Some(prefix) = &self.resource_prefix {
            write!(f, ":{}{ANY}", prefix.as_str())?;
        }
        if let Some(relation) = &self.relation {
            write!(f, "#{relation}")?;
        }
        if let Some(SubjectFilter { object_type, which, relation }) = &self.subject {
            let which = match which {
                None => ANY,
                Some(SubjectIdSelector::One(key)) => key.as_str(),
                Some(SubjectIdSelector::Wildcard) => "*",
            };
            write!(f, "@{object_type}:{which}")?;
            match relation {
                None => write!(f, "#{ANY}")?,
                Some(None) => {}
                Some(Some(relation)) => write!(f, "#{relation}")?,
            }
        }
        Ok(())
    }
}

/// Reads what `Display` writes, and its ASCII spelling: `doc:plan*` for a prefix, `#*` for any relation, `@user:**` for any subject of
/// a type, and `@*` for any subject. `doc:a@b:c#*@*` selects the resource `doc:a@b:c`.
impl FromStr for TupleFilter {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (resource, subject) = match halves(text) {
            (resource, Some("*")) => (resource, None),
            // Every subject has a colon, so this `@` is part of the resource's id.
            (resource, Some(rest)) if resource.contains(':') && !resource.contains('#') && !rest.contains(':') => {
                (text, None)
            }
            halves => halves,
        };
        let subject = subject.map(str::parse).transpose()?;
        let (resource, relation) = match resource.split_once('#') {
            Some((resource, ANY | "*")) => (resource, None),
            Some((resource, relation)) => (resource, Some(RelationName::new(relation)?)),
            None => (resource, None),
        };
        let (resource_type, id) = match resource.split_once(':') {
            Some((resource_type, id)) => (resource_type, Some(id)),
            None => (resource, None),
        };
        let prefix = id.and_then(|id| id.strip_suffix(ANY).or_else(|| id.strip_suffix('*')));
        Ok(Self {
            resource_type: if resource_type == "*" { None } else { Some(TypeName::new(resource_type)?) },
            resource_key: if prefix.is_some() { None } else { id.map(ObjectKey::new).transpose()? },
            resource_prefix: prefix.map(Prefix::new).transpose()?,
            relation,
            subject,
        })
    }
}

/// Splits a filter into the resource with its relation, and the subject. IDs may contain `@`, so if a relation is
/// followed by an `@`, the split is at the first `@` after the relation. Otherwise it is at the first `@`.
pub(crate) fn halves(text: &str) -> (&str, Option<&str>) {
    let relation = text.find('#').filter(|&at| text[at..].contains('@')).unwrap_or(0);
    match text[relation..].find('@') {
        Some(at) => (&text[..relation + at], Some(&text[relation + at + 1..])),
        None => (text, None),
    }
}

impl FromStr for SubjectFilter {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (object, relation) = match text.split_once('#') {
            None => (text, Some(None)),
            Some((object, ANY | "*")) => (object, None),
            Some((object, relation)) => (object, Some(Some(RelationName::new(relation)?))),
        };
        let malformed = || NameError::Malformed {
            kind: "subject",
            value: text.to_owned(),
            expected: "`type:id`, `type:id#relation` or `type:*`, for example `user:alice`",
        };
        let (object_type, id) = object.split_once(':').ok_or_else(malformed)?;
        let which = match id {
            ANY | "**" => None,
            "*" => Some(SubjectIdSelector::Wildcard),
            id => Some(SubjectIdSelector::One(ObjectKey::new(id)?)),
        };
        Ok(Self { object_type: TypeName::new(object_type)?, which, relation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::option_option, reason = "no relation is not any relation, as in `SubjectFilter`")]
    fn subject(object_type: &str, which: Option<&str>, relation: Option<Option<&str>>) -> TupleFilter {
        let which = which.map(|which| match which {
            "*" => SubjectIdSelector::Wildcard,
            key => SubjectIdSelector::One(key.parse().unwrap()),
        });
        let relation = relation.map(|relation| relation.map(|relation| relation.parse().unwrap()));
        let subject = Some(SubjectFilter { object_type: object_type.parse().unwrap(), which, relation });
        TupleFilter { subject, ..TupleFilter::default() }
    }

    #[test]
    fn subjects_are_selected_by_their_parts() {
        let [alice, all, members] = ["user:alice", "user:*", "group:eng#member"]
            .map(|subject| format!("document:plan#viewer@{subject}").parse::<Relationship>().unwrap());
        for (filter, text, expected) in [
            (subject("user", None, None), "*@user:…#…", [true, true, false]),
            (subject("user", Some("*"), None), "*@user:*#…", [false, true, false]),
            (subject("user", Some("alice"), Some(None)), "*@user:alice", [true, false, false]),
            (subject("group", None, Some(None)), "*@group:…", [false, false, false]),
            (subject("group", None, Some(Some("member"))), "*@group:…#member", [false, false, true]),
            (subject("group", Some("eng"), None), "*@group:eng#…", [false, false, true]),
        ] {
            assert_eq!([&alice, &all, &members].map(|one| filter.matches(one)), expected, "{filter}");
            assert_eq!((filter.to_string(), text.parse()), (text.to_owned(), Ok(filter)));
        }
    }

    #[test]
    fn ids_are_selected_by_prefix() {
        let prefix = Prefix::new("pl").unwrap();
        let filter = TupleFilter { resource_prefix: Some(prefix), ..TupleFilter::default() };
        assert!(filter.matches(&"document:plan#viewer@user:a".parse().unwrap()));
        assert!(!filter.matches(&"document:spec#viewer@user:a".parse().unwrap()));
        assert_eq!((filter.to_string(), filter.simple()), ("*:pl…".to_owned(), None));
        assert_eq!("*:pl…".parse(), Ok(filter));
        let mailbox = "document:a@b:c#viewer@user:x@example.org#…";
        let filter: TupleFilter = mailbox.parse().unwrap();
        assert_eq!((filter.to_string(), filter.resource_key), (mailbox.to_owned(), Some("a@b:c".parse().unwrap())));
        for bad in ["document:…", "document:pl…#", "document@user", "document@user:", "docu ment", "*@*:a"] {
            assert!(bad.parse::<TupleFilter>().is_err(), "{bad}");
        }
    }

    #[test]
    fn every_filter_has_an_ascii_spelling() {
        for (ascii, text) in [
            ("document:pl*", "document:pl…"),
            ("*@user:**", "*@user:…"),
            ("document#*@group:**#*", "document@group:…#…"),
            ("*@user:*", "*@user:*"),
            ("document:plan#viewer@*", "document:plan#viewer"),
        ] {
            assert_eq!(ascii.parse::<TupleFilter>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn ids_that_contain_an_at_sign_can_be_selected() {
        for (text, id) in
            [("inbox:a@b.org", "a@b.org"), ("inbox:a@b.org#reader", "a@b.org"), ("inbox:a@b:c#*@*", "a@b:c")]
        {
            let filter: TupleFilter = text.parse().unwrap();
            assert_eq!((filter.resource_key, filter.subject), (Some(id.parse().unwrap()), None), "{text}");
        }
    }

    #[test]
    fn relationship_filters_round_trip_through_tuple_filters() {
        for text in
            ["*", "group", "group:eng#member", "*@user:alice", "group@user:*", "document#viewer@group:eng#member"]
        {
            let filter: RelationshipFilter = text.parse().unwrap();
            let newer = TupleFilter::from(&filter);
            assert_eq!((newer.to_string(), newer.simple()), (text.to_owned(), Some(filter)));
            assert_eq!(text.parse(), Ok(newer));
        }
    }
}
