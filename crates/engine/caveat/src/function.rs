//! Operators, functions and their signatures.

use crate::edition::Edition;
use crate::kind::Kind;

/// An operator or function over values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Negate,
    /// Indexes a list by position or a map by key.
    Index,
    Size,
    Contains,
    StartsWith,
    EndsWith,
    Matches,
    InCidr,
    IsSubtreeOf,
    Part(Part),
    Convert(Target),
    TypeOf,
    Optional(Optional),
}

/// An operation that makes or uses an optional value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Optional {
    Of,
    OfNonZero,
    HasValue,
    Value,
    Or,
    OrValue,
    /// `m.?f` and `m[?k]`.
    Index,
    /// Completes a list or map literal that has `?` entries.
    Compact,
}

/// A component of a timestamp, or a unit of a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    FullYear,
    Month,
    Date,
    DayOfMonth,
    DayOfWeek,
    DayOfYear,
    Hours,
    Minutes,
    Seconds,
    Milliseconds,
}

/// The target type of a conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Duration,
    Timestamp,
    Address,
    /// Leaves the value unchanged but makes its type dynamic.
    Any,
}

pub(crate) struct Signature {
    pub(crate) name: &'static str,
    pub(crate) function: Function,
    /// Whether the first argument is the receiver.
    pub(crate) method: bool,
    pub(crate) takes: &'static [ArgumentType],
    pub(crate) gives: Kind,
    /// The first edition that has this overload.
    since: Edition,
}

/// The type that an argument must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentType {
    Any,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Duration,
    Timestamp,
    Address,
    List,
    Map,
    Optional,
}

use Function::{Contains, Convert, EndsWith, InCidr, IsSubtreeOf, Matches, Size, StartsWith};

const fn method(name: &'static str, function: Function, takes: &'static [ArgumentType], gives: Kind) -> Signature {
    Signature { name, function, method: true, takes, gives, since: Edition::V8 }
}

const fn global(name: &'static str, function: Function, takes: &'static [ArgumentType], gives: Kind) -> Signature {
    Signature { name, function, method: false, takes, gives, since: Edition::V8 }
}

const fn part(name: &'static str, part: Part, takes: &'static [ArgumentType]) -> Signature {
    method(name, Function::Part(part), takes, Kind::Int)
}

/// Declares a function on optional values. The type checker infers its result.
const fn optional(name: &'static str, operation: Optional, takes: &'static [ArgumentType]) -> Signature {
    let method = matches!(takes, [ArgumentType::Optional, ..]);
    Signature { name, function: Function::Optional(operation), method, takes, gives: Kind::Any, since: Edition::V9 }
}

const TIME: &[ArgumentType] = &[ArgumentType::Timestamp];
const TIME_IN_ZONE: &[ArgumentType] = &[ArgumentType::Timestamp, ArgumentType::Text];
const SPAN: &[ArgumentType] = &[ArgumentType::Duration];
const TWO_TEXTS: &[ArgumentType] = &[ArgumentType::Text, ArgumentType::Text];

/// All overloads of all functions. A new overload sets `since` to the cluster version that adds it.
static SIGNATURES: &[Signature] = &[
    method("contains", Contains, TWO_TEXTS, Kind::Bool),
    method("startsWith", StartsWith, TWO_TEXTS, Kind::Bool),
    method("endsWith", EndsWith, TWO_TEXTS, Kind::Bool),
    method("matches", Matches, TWO_TEXTS, Kind::Bool),
    global("matches", Matches, TWO_TEXTS, Kind::Bool),
    method("in_cidr", InCidr, &[ArgumentType::Address, ArgumentType::Text], Kind::Bool),
    method("isSubtreeOf", IsSubtreeOf, &[ArgumentType::Map, ArgumentType::Map], Kind::Bool),
    method("size", Size, &[ArgumentType::Text], Kind::Int),
    method("size", Size, &[ArgumentType::Bytes], Kind::Int),
    method("size", Size, &[ArgumentType::List], Kind::Int),
    method("size", Size, &[ArgumentType::Map], Kind::Int),
    global("size", Size, &[ArgumentType::Text], Kind::Int),
    global("size", Size, &[ArgumentType::Bytes], Kind::Int),
    global("size", Size, &[ArgumentType::List], Kind::Int),
    global("size", Size, &[ArgumentType::Map], Kind::Int),
    part("getFullYear", Part::FullYear, TIME),
    part("getFullYear", Part::FullYear, TIME_IN_ZONE),
    part("getMonth", Part::Month, TIME),
    part("getMonth", Part::Month, TIME_IN_ZONE),
    part("getDate", Part::Date, TIME),
    part("getDate", Part::Date, TIME_IN_ZONE),
    part("getDayOfMonth", Part::DayOfMonth, TIME),
    part("getDayOfMonth", Part::DayOfMonth, TIME_IN_ZONE),
    part("getDayOfWeek", Part::DayOfWeek, TIME),
    part("getDayOfWeek", Part::DayOfWeek, TIME_IN_ZONE),
    part("getDayOfYear", Part::DayOfYear, TIME),
    part("getDayOfYear", Part::DayOfYear, TIME_IN_ZONE),
    part("getHours", Part::Hours, TIME),
    part("getHours", Part::Hours, TIME_IN_ZONE),
    part("getHours", Part::Hours, SPAN),
    part("getMinutes", Part::Minutes, TIME),
    part("getMinutes", Part::Minutes, TIME_IN_ZONE),
    part("getMinutes", Part::Minutes, SPAN),
    part("getSeconds", Part::Seconds, TIME),
    part("getSeconds", Part::Seconds, TIME_IN_ZONE),
    part("getSeconds", Part::Seconds, SPAN),
    part("getMilliseconds", Part::Milliseconds, TIME),
    part("getMilliseconds", Part::Milliseconds, TIME_IN_ZONE),
    part("getMilliseconds", Part::Milliseconds, SPAN),
    global("bool", Convert(Target::Bool), &[ArgumentType::Bool], Kind::Bool),
    global("bool", Convert(Target::Bool), &[ArgumentType::Text], Kind::Bool),
    global("int", Convert(Target::Int), &[ArgumentType::Int], Kind::Int),
    global("int", Convert(Target::Int), &[ArgumentType::Uint], Kind::Int),
    global("int", Convert(Target::Int), &[ArgumentType::Double], Kind::Int),
    global("int", Convert(Target::Int), &[ArgumentType::Text], Kind::Int),
    global("int", Convert(Target::Int), &[ArgumentType::Timestamp], Kind::Int),
    global("int", Convert(Target::Int), &[ArgumentType::Duration], Kind::Int),
    global("uint", Convert(Target::Uint), &[ArgumentType::Int], Kind::Uint),
    global("uint", Convert(Target::Uint), &[ArgumentType::Uint], Kind::Uint),
    global("uint", Convert(Target::Uint), &[ArgumentType::Double], Kind::Uint),
    global("uint", Convert(Target::Uint), &[ArgumentType::Text], Kind::Uint),
    global("double", Convert(Target::Double), &[ArgumentType::Int], Kind::Double),
    global("double", Convert(Target::Double), &[ArgumentType::Uint], Kind::Double),
    global("double", Convert(Target::Double), &[ArgumentType::Double], Kind::Double),
    global("double", Convert(Target::Double), &[ArgumentType::Text], Kind::Double),
    global("string", Convert(Target::Text), &[ArgumentType::Bool], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Int], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Uint], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Double], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Text], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Bytes], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Timestamp], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Duration], Kind::Text),
    global("string", Convert(Target::Text), &[ArgumentType::Address], Kind::Text),
    global("bytes", Convert(Target::Bytes), &[ArgumentType::Bytes], Kind::Bytes),
    global("bytes", Convert(Target::Bytes), &[ArgumentType::Text], Kind::Bytes),
    global("duration", Convert(Target::Duration), &[ArgumentType::Duration], Kind::Duration),
    global("duration", Convert(Target::Duration), &[ArgumentType::Text], Kind::Duration),
    global("duration", Convert(Target::Duration), &[ArgumentType::Int], Kind::Duration),
    global("timestamp", Convert(Target::Timestamp), &[ArgumentType::Timestamp], Kind::Timestamp),
    global("timestamp", Convert(Target::Timestamp), &[ArgumentType::Text], Kind::Timestamp),
    global("timestamp", Convert(Target::Timestamp), &[ArgumentType::Int], Kind::Timestamp),
    global("dyn", Convert(Target::Any), &[ArgumentType::Any], Kind::Any),
    Signature {
        name: "type",
        function: Function::TypeOf,
        method: false,
        takes: &[ArgumentType::Any],
        gives: Kind::Type,
        since: Edition::V9,
    },
    Signature {
        name: "ipaddress",
        function: Convert(Target::Address),
        method: false,
        takes: &[ArgumentType::Text],
        gives: Kind::Address,
        since: Edition::V10,
    },
    optional("optional.of", Optional::Of, &[ArgumentType::Any]),
    optional("optional.ofNonZeroValue", Optional::OfNonZero, &[ArgumentType::Any]),
    optional("hasValue", Optional::HasValue, &[ArgumentType::Optional]),
    optional("value", Optional::Value, &[ArgumentType::Optional]),
    optional("or", Optional::Or, &[ArgumentType::Optional, ArgumentType::Optional]),
    optional("orValue", Optional::OrValue, &[ArgumentType::Optional, ArgumentType::Any]),
    #[cfg(test)]
    Signature {
        name: "sizeSince10",
        function: Size,
        method: false,
        takes: &[ArgumentType::Text],
        gives: Kind::Int,
        since: Edition::of(10),
    },
];

pub(crate) fn signatures(edition: Edition) -> impl Iterator<Item = &'static Signature> {
    SIGNATURES.iter().filter(move |signature| signature.since <= edition)
}

impl ArgumentType {
    /// Returns whether an argument of type `kind` is accepted. A dynamically typed argument always is.
    pub(crate) fn accepts(self, kind: &Kind) -> bool {
        matches!(
            (self, kind),
            (Self::Any, _)
                | (_, Kind::Any)
                | (Self::Bool, Kind::Bool)
                | (Self::Int, Kind::Int)
                | (Self::Uint, Kind::Uint)
                | (Self::Double, Kind::Double)
                | (Self::Text, Kind::Text)
                | (Self::Bytes, Kind::Bytes)
                | (Self::Duration, Kind::Duration)
                | (Self::Timestamp, Kind::Timestamp)
                | (Self::Address, Kind::Address)
                | (Self::List, Kind::List(_))
                | (Self::Map, Kind::Map(_))
                | (Self::Optional, Kind::Optional(_))
        )
    }

    fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Address => "ipaddress",
            Self::List => "list",
            Self::Map => "map",
            Self::Optional => "optional",
        }
    }
}

impl Signature {
    /// Formats the signature for messages.
    pub(crate) fn form(&self) -> String {
        let mut names = self.takes.iter().map(|takes| takes.name());
        let receiver = if self.method { names.next().map(|name| format!("{name}.")) } else { None };
        format!("{}{}({})", receiver.unwrap_or_default(), self.name, names.collect::<Vec<_>>().join(", "))
    }
}

impl Function {
    /// Returns the name used in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessEqual => "<=",
            Self::Greater => ">",
            Self::GreaterEqual => ">=",
            Self::In => "in",
            Self::Add => "+",
            Self::Subtract | Self::Negate => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
            Self::Index => "[]",
            Self::Size => "size",
            Self::Contains => "contains",
            Self::StartsWith => "startsWith",
            Self::EndsWith => "endsWith",
            Self::Matches => "matches",
            Self::InCidr => "in_cidr",
            Self::IsSubtreeOf => "isSubtreeOf",
            Self::Part(part) => part.name(),
            Self::Convert(target) => target.name(),
            Self::TypeOf => "type",
            Self::Optional(operation) => operation.name(),
        }
    }
}

impl Optional {
    fn name(self) -> &'static str {
        match self {
            Self::Of => "optional.of",
            Self::OfNonZero => "optional.ofNonZeroValue",
            Self::HasValue => "hasValue",
            Self::Value => "value",
            Self::Or => "or",
            Self::OrValue => "orValue",
            Self::Index => "[?]",
            Self::Compact => "?",
        }
    }
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::FullYear => "getFullYear",
            Self::Month => "getMonth",
            Self::Date => "getDate",
            Self::DayOfMonth => "getDayOfMonth",
            Self::DayOfWeek => "getDayOfWeek",
            Self::DayOfYear => "getDayOfYear",
            Self::Hours => "getHours",
            Self::Minutes => "getMinutes",
            Self::Seconds => "getSeconds",
            Self::Milliseconds => "getMilliseconds",
        }
    }
}

impl Target {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Address => "ipaddress",
            Self::Any => "dyn",
        }
    }
}
