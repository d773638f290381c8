//! Static types of subexpressions.

use std::fmt;
use std::sync::Arc;

use crate::limit;
use crate::types::Type;

/// A static type. This is a superset of the parameter types: an expression may also be `null` or a map with non-string
/// keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Dynamic: known only at evaluation time.
    Any,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Duration,
    Timestamp,
    Address,
    List(Arc<Kind>),
    /// The key and value types.
    Map(Arc<(Kind, Kind)>),
    Optional(Arc<Kind>),
    /// The result of `type`.
    Type,
}

impl Kind {
    pub(crate) fn of(parameter: &Type) -> Self {
        match parameter {
            Type::Any => Self::Any,
            Type::Bool => Self::Bool,
            Type::String => Self::Text,
            Type::Int => Self::Int,
            Type::Uint => Self::Uint,
            Type::Double => Self::Double,
            Type::Bytes => Self::Bytes,
            Type::Duration => Self::Duration,
            Type::Timestamp => Self::Timestamp,
            Type::IpAddress => Self::Address,
            Type::List(element) => Self::list(Self::of(element)),
            Type::Map(value) => Self::map(Self::Text, Self::of(value)),
        }
    }

    pub(crate) fn list(element: Self) -> Self {
        Self::List(Arc::new(element.within()))
    }

    pub(crate) fn map(key: Self, value: Self) -> Self {
        Self::Map(Arc::new((key.within(), value.within())))
    }

    pub(crate) fn optional(content: Self) -> Self {
        Self::Optional(Arc::new(content.within()))
    }

    /// Returns the type of the content, if a value of this type can be optional.
    pub(crate) fn content(&self) -> Option<Self> {
        match self {
            Self::Any => Some(Self::Any),
            Self::Optional(content) => Some(content.as_ref().clone()),
            _ => None,
        }
    }

    /// Returns the type to nest inside another, which is `Any` at the nesting limit. No value is deeper than the limit,
    /// and bounding types too makes their recursive drop safe.
    fn within(self) -> Self {
        let mut levels = 1;
        let mut kind = &self;
        loop {
            kind = match kind {
                Self::List(element) | Self::Optional(element) => element,
                Self::Map(entry) => &entry.1,
                _ => break,
            };
            levels += 1;
        }
        if levels < limit::VALUE_NESTING_MAX { self } else { Self::Any }
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(self, Self::Int | Self::Uint | Self::Double)
    }

    /// Returns whether a value of this type can equal a value of `other`. All numeric types are comparable with each
    /// other.
    pub(crate) fn meets(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, _) | (_, Self::Any) => true,
            (Self::List(one), Self::List(two)) | (Self::Optional(one), Self::Optional(two)) => one.meets(two),
            (Self::Map(one), Self::Map(two)) => one.0.meets(&two.0) && one.1.meets(&two.1),
            _ => self == other || (self.is_number() && other.is_number()),
        }
    }

    pub(crate) fn is_ordered(&self) -> bool {
        match self {
            Self::Any
            | Self::Bool
            | Self::Int
            | Self::Uint
            | Self::Double
            | Self::Text
            | Self::Bytes
            | Self::Duration
            | Self::Timestamp => true,
            Self::Null | Self::Address | Self::List(_) | Self::Map(_) | Self::Optional(_) | Self::Type => false,
        }
    }

    /// Returns the common type of `self` and `other`, with [`Kind::Any`] where they differ.
    pub(crate) fn joined(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::List(one), Self::List(two)) => Self::list(one.joined(two)),
            (Self::Map(one), Self::Map(two)) => Self::map(one.0.joined(&two.0), one.1.joined(&two.1)),
            (Self::Optional(one), Self::Optional(two)) => Self::optional(one.joined(two)),
            _ if self == other => self.clone(),
            _ => Self::Any,
        }
    }

    /// Returns whether the two types are compatible as the branches of a conditional.
    pub(crate) fn agrees(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, _) | (_, Self::Any) => true,
            (Self::List(one), Self::List(two)) | (Self::Optional(one), Self::Optional(two)) => one.agrees(two),
            (Self::Map(one), Self::Map(two)) => one.0.agrees(&two.0) && one.1.agrees(&two.1),
            _ => self == other,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "any",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Address => "ipaddress",
            Self::Type => "type",
            Self::Optional(content) => return write!(f, "optional<{content}>"),
            Self::List(element) => return write!(f, "list<{element}>"),
            Self::Map(entry) if entry.0 == Self::Text => return write!(f, "map<{}>", entry.1),
            Self::Map(entry) => return write!(f, "map<{}, {}>", entry.0, entry.1),
        })
    }
}
