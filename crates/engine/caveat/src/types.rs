//! The types of parameters.

use std::fmt;

/// The type of a caveat parameter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    /// Any value. Its type is checked when the caveat is evaluated.
    Any,
    Bool,
    String,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// A 64-bit floating-point number.
    Double,
    Bytes,
    Duration,
    Timestamp,
    /// An IPv4 or IPv6 address.
    IpAddress,
    List(Box<Type>),
    /// A map from strings to values of one type.
    Map(Box<Type>),
}

impl Type {
    /// Describes, for messages, the format of this type in a context.
    pub(crate) fn form(&self) -> &'static str {
        match self {
            Self::Any => "anything",
            Self::Bool => "true or false",
            Self::String => "a string",
            Self::Int => "an integer",
            Self::Uint => "a non-negative integer",
            Self::Double => "a number",
            Self::Bytes => "a base64 string",
            Self::Duration => "a string such as \"1h30m\"",
            Self::Timestamp => "a string such as \"2026-12-01T09:00:00Z\"",
            Self::IpAddress => "a string such as \"10.0.0.1\" or \"2001:db8::1\"",
            Self::List(_) => "a list of such values",
            Self::Map(_) => "an object with such values",
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any"),
            Self::Bool => f.write_str("bool"),
            Self::String => f.write_str("string"),
            Self::Int => f.write_str("int"),
            Self::Uint => f.write_str("uint"),
            Self::Double => f.write_str("double"),
            Self::Bytes => f.write_str("bytes"),
            Self::Duration => f.write_str("duration"),
            Self::Timestamp => f.write_str("timestamp"),
            Self::IpAddress => f.write_str("ipaddress"),
            Self::List(element) => write!(f, "list<{element}>"),
            Self::Map(value) => write!(f, "map<{value}>"),
        }
    }
}
