//! Filters (RFC 7644, section 3.4.2.2): their evaluation, and the index lookups that answer them.

mod parse;

use std::cmp::Ordering;

use portcullis_model::Timestamp;
use serde_json::Value;

use crate::path::{Path, Segment};
use crate::schema::{Kind, Type};
use crate::{Error, ErrorType, Object, value};

/// A filter on one kind of resource.
#[derive(Clone, Debug)]
pub struct Filter {
    root: Node,
    kind: Kind,
    members: Vec<String>,
}

/// An indexed value. Names and addresses are in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    Id(String),
    /// The `userName` of a user, or the `displayName` of a group.
    Name(String),
    ExternalId(String),
    /// The value of one of the `emails`.
    Email(String),
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Present(Path),
    Compare(Path, Operator, Value),
    /// One value of a complex attribute matches. The inner paths are relative to it.
    Within(Path, Box<Node>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    Contains,
    StartsWith,
    EndsWith,
    /// The value has this order relative to the operand, or also equals it.
    Ordered(Ordering, bool),
}

impl Filter {
    pub fn parse(kind: Kind, text: &str) -> Result<Self, Error> {
        let root = parse::filter(kind, None, text)?;
        let mut members = Vec::new();
        root.collect_members(false, &mut members)?;
        Ok(Self { root, kind, members })
    }

    /// Returns whether a resource matches. Its `members` must include those of [`Filter::members`] that it has.
    pub fn matches(&self, resource: &Object) -> bool {
        self.root.matches(resource)
    }

    /// Returns the IDs that the filter compares `members` with.
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// Returns whether the filter reads a top-level attribute.
    pub fn reads(&self, name: &str) -> bool {
        self.root.reads(name)
    }

    /// Returns keys of which every matching resource has one, or `None` if all resources must be examined.
    pub fn keys(&self) -> Option<Vec<Key>> {
        self.root.keys(self.kind, false)
    }
}

impl Node {
    /// Parses the filter between the brackets of a path.
    pub(crate) fn within(kind: Kind, attribute: &Segment, text: &str) -> Result<Self, Error> {
        parse::filter(kind, Some(attribute), text)
    }

    pub(crate) fn matches(&self, object: &Object) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.matches(object)),
            Self::Any(nodes) => nodes.iter().any(|node| node.matches(object)),
            Self::Not(node) => !node.matches(object),
            Self::Present(path) => path.values(object).into_iter().any(|value| value.as_str() != Some("")),
            Self::Compare(path, operator, operand) => {
                path.values(object).into_iter().any(|value| operator.holds(path.last(), value, operand))
            }
            Self::Within(path, node) => {
                path.values(object).into_iter().filter_map(Value::as_object).any(|value| node.matches(value))
            }
        }
    }

    /// Returns the smallest object that matches, if the filter only requires equalities.
    pub(crate) fn example(&self) -> Option<Object> {
        match self {
            Self::All(nodes) => nodes
                .iter()
                .map(Self::example)
                .collect::<Option<Vec<_>>>()
                .map(|all| all.into_iter().flatten().collect()),
            Self::Compare(Path(segments), Operator::Equal, operand) if segments.len() == 1 => {
                Some(Object::from_iter([(segments[0].name.clone(), operand.clone())]))
            }
            Self::Any(_) | Self::Not(_) | Self::Present(_) | Self::Compare(..) | Self::Within(..) => None,
        }
    }

    /// Returns the operands, if the filter only says that `value` equals one of them.
    pub(crate) fn values(&self) -> Option<Vec<String>> {
        match self {
            Self::Any(nodes) => nodes.iter().map(Self::values).collect::<Option<Vec<_>>>().map(|all| all.concat()),
            Self::Compare(path, Operator::Equal, Value::String(id)) if path.is(&["value"]) => Some(vec![id.clone()]),
            Self::All(_) | Self::Not(_) | Self::Present(_) | Self::Compare(..) | Self::Within(..) => None,
        }
    }

    fn reads(&self, name: &str) -> bool {
        match self {
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().any(|node| node.reads(name)),
            Self::Not(node) => node.reads(name),
            Self::Present(path) | Self::Compare(path, ..) | Self::Within(path, _) => path.0[0].name == name,
        }
    }

    /// Refuses a condition on `members` that could be decided only by reading all of them.
    fn collect_members(&self, in_members: bool, found: &mut Vec<String>) -> Result<(), Error> {
        match self {
            Self::Compare(path, Operator::Equal, Value::String(id))
                if path.is(if in_members { &["value"] } else { &["members", "value"] }) =>
            {
                found.push(id.clone());
            }
            Self::Any(nodes) => nodes.iter().try_for_each(|node| node.collect_members(in_members, found))?,
            Self::All(nodes) if !in_members => nodes.iter().try_for_each(|node| node.collect_members(false, found))?,
            Self::Not(node) if !in_members => node.collect_members(false, found)?,
            Self::Within(path, node) if path.is(&["members"]) => node.collect_members(true, found)?,
            _ if in_members || self.reads("members") => return Err(members_unsupported()),
            _ => {}
        }
        Ok(())
    }

    fn keys(&self, kind: Kind, in_emails: bool) -> Option<Vec<Key>> {
        match self {
            Self::All(nodes) => nodes.iter().find_map(|node| node.keys(kind, in_emails)),
            Self::Any(nodes) => {
                nodes.iter().map(|node| node.keys(kind, in_emails)).collect::<Option<Vec<_>>>().map(|all| all.concat())
            }
            Self::Within(path, node) if path.is(&["emails"]) => node.keys(kind, true),
            Self::Compare(path, Operator::Equal, Value::String(text)) => {
                let key = if path.is(if in_emails { &["value"] } else { &["emails", "value"] }) {
                    Key::Email(value::lower_case(text))
                } else if path.is(&[kind.name_attribute()]) {
                    Key::Name(value::lower_case(text))
                } else if path.is(&["externalId"]) {
                    Key::ExternalId(text.clone())
                } else {
                    path.is(&["id"]).then(|| Key::Id(text.clone()))?
                };
                Some(vec![key])
            }
            Self::Not(_) | Self::Present(_) | Self::Compare(..) | Self::Within(..) => None,
        }
    }
}

impl Operator {
    fn holds(self, segment: &Segment, value: &Value, operand: &Value) -> bool {
        let of = segment.attribute.map(|attribute| attribute.of);
        let order = match (value, operand) {
            (Value::String(value), Value::String(operand)) if matches!(of, Some(Type::Time)) => value
                .parse::<Timestamp>()
                .ok()
                .zip(operand.parse::<Timestamp>().ok())
                .map(|(one, other)| one.cmp(&other)),
            (Value::String(value), Value::String(operand)) => {
                let is_exact = segment.attribute.is_some_and(|attribute| attribute.is_case_exact);
                let [value, operand] =
                    [value, operand].map(|text| if is_exact { text.clone() } else { value::lower_case(text) });
                match self {
                    Self::Contains => return value.contains(&operand),
                    Self::StartsWith => return value.starts_with(&operand),
                    Self::EndsWith => return value.ends_with(&operand),
                    Self::Equal | Self::Ordered(..) => Some(value.cmp(&operand)),
                }
            }
            (Value::Number(value), Value::Number(operand)) => value.as_f64().partial_cmp(&operand.as_f64()),
            (Value::Bool(value), operand) => value::boolean(operand).map(|operand| value.cmp(&operand)),
            _ => None,
        };
        match self {
            Self::Equal => order == Some(Ordering::Equal),
            Self::Ordered(expected, or_equal) => {
                order == Some(expected) || (or_equal && order == Some(Ordering::Equal))
            }
            Self::Contains | Self::StartsWith | Self::EndsWith => false,
        }
    }
}

pub(crate) fn members_unsupported() -> Error {
    let detail = r#"members can be selected only by their ids: write `members[value eq "ID"]`"#;
    ErrorType::InvalidFilter.with(detail.to_owned())
}
