//! Caveat contexts and their values.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limit;

/// A JSON value. Integral numbers are stored as integers however they were written, so that a value is the same whether
/// it arrived as text or in a message format that has only floating-point numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An integer that is too large for [`Value::Int`].
    Uint(u64),
    /// Any other number.
    Double(Double),
    /// A string.
    Text(Arc<str>),
    /// An array.
    List(Vec<Value>),
    /// An object, sorted by key.
    Map(BTreeMap<Arc<str>, Value>),
}

/// A finite floating-point number. Ordered and compared by its bits, so that equal values are identical.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Double(u64);

/// Named values for caveat parameters, supplied with a check or stored on a relationship.
///
/// Prints as a compact JSON object with sorted keys, which is at most [`limit::CONTEXT_BYTES_MAX`] bytes long, unless
/// it was made by [`Context::within`].
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Context(
    /// INVARIANT: `None` if there are no values. Most checks have none, and then allocate nothing.
    Option<Arc<Fields>>,
);

type Fields = BTreeMap<Arc<str>, Value>;

/// The serialized form of a [`Context`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Context")]
struct StoredContext<F>(F);

/// An invalid context. Nothing was changed; correct the context and retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    /// The text is not JSON.
    #[error("the context is not JSON: {problem}; give an object, for example {{\"ip\": \"10.0.0.1\"}}")]
    NotJson {
        /// The parser's message, with line and column.
        problem: String,
    },
    /// The text is JSON, but not an object.
    #[error("the context is not a JSON object: give one, for example {{\"ip\": \"10.0.0.1\"}}")]
    NotObject,
    /// A number is not finite.
    #[error("the context has an infinite or NaN number: give finite numbers only")]
    NotFinite,
    /// The context is too large.
    #[error("the context is {length} bytes long: the maximum is {most}")]
    TooLong {
        /// Its length in bytes.
        length: usize,
        /// The limit in bytes.
        most: usize,
    },
}

/// The first integer that a double cannot distinguish from the next one (2^53).
const WHOLE_END: f64 = 9_007_199_254_740_992.0;

impl Value {
    /// Creates a number, as an integer if it is integral and exact. Fails if it is not finite.
    pub fn number(number: f64) -> Result<Self, ContextError> {
        if !number.is_finite() {
            return Err(ContextError::NotFinite);
        }
        if number.fract() == 0.0 && number.abs() < WHOLE_END {
            #[expect(clippy::cast_possible_truncation, reason = "it is whole and fits")]
            return Ok(Self::Int(number as i64));
        }
        Ok(Self::Double(Double(number.to_bits())))
    }

    fn of(json: serde_json::Value) -> Result<Self, ContextError> {
        Ok(match json {
            serde_json::Value::Null => Self::Null,
            serde_json::Value::Bool(value) => Self::Bool(value),
            serde_json::Value::Number(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
                (Some(whole), _, _) => Self::Int(whole),
                (None, Some(whole), _) => Self::Uint(whole),
                (None, None, number) => Self::number(number.ok_or(ContextError::NotFinite)?)?,
            },
            serde_json::Value::String(text) => Self::Text(text.into()),
            serde_json::Value::Array(items) => Self::List(items.into_iter().map(Self::of).collect::<Result<_, _>>()?),
            serde_json::Value::Object(fields) => Self::Map(fields_of(fields)?),
        })
    }
}

fn fields_of(fields: serde_json::Map<String, serde_json::Value>) -> Result<BTreeMap<Arc<str>, Value>, ContextError> {
    fields.into_iter().map(|(name, value)| Ok((name.into(), Value::of(value)?))).collect()
}

impl Double {
    /// Returns the number.
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl fmt::Debug for Double {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

impl Context {
    /// Creates a context from named values. Fails if it exceeds the size limit.
    pub fn new(fields: BTreeMap<Arc<str>, Value>) -> Result<Self, ContextError> {
        Self::within(fields, limit::CONTEXT_BYTES_MAX)
    }

    /// Like [`Context::new`], with a limit of `most` bytes of JSON. A context above the usual limit cannot be stored.
    pub fn within(fields: BTreeMap<Arc<str>, Value>, most: usize) -> Result<Self, ContextError> {
        let context = Self::of(fields);
        let length = context.to_string().len();
        if length > most { Err(ContextError::TooLong { length, most }) } else { Ok(context) }
    }

    /// Returns a copy with `name` set to `value`. The size limit is not enforced.
    #[must_use]
    pub fn with(&self, name: &str, value: Value) -> Self {
        let mut fields = self.fields().clone();
        fields.insert(Arc::from(name), value);
        Self::of(fields)
    }

    /// Returns a copy without `name`.
    #[must_use]
    pub fn without(&self, name: &str) -> Self {
        let mut fields = self.fields().clone();
        fields.remove(name);
        Self::of(fields)
    }

    /// Returns the values by name.
    pub fn fields(&self) -> &BTreeMap<Arc<str>, Value> {
        static NONE: Fields = BTreeMap::new();
        self.0.as_deref().unwrap_or(&NONE)
    }

    /// Returns whether the context has no values.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn of(fields: Fields) -> Self {
        Self((!fields.is_empty()).then(|| Arc::new(fields)))
    }
}

impl Serialize for Context {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StoredContext(self.fields()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Context {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        StoredContext::deserialize(deserializer).map(|stored| Self::of(stored.0))
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Context").field(self.fields()).finish()
    }
}

impl FromStr for Context {
    type Err = ContextError;

    fn from_str(text: &str) -> Result<Self, ContextError> {
        let json = serde_json::from_str(text).map_err(|error| ContextError::NotJson { problem: error.to_string() })?;
        match json {
            serde_json::Value::Object(fields) => Self::new(fields_of(fields)?),
            _ => Err(ContextError::NotObject),
        }
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print_map(self.fields(), f)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            Self::Uint(value) => value.fmt(f),
            Self::Double(value) => print_as_json(&value.get(), f),
            Self::Text(text) => print_as_json(text, f),
            Self::List(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(if index > 0 { "," } else { "" })?;
                    item.fmt(f)?;
                }
                f.write_str("]")
            }
            Self::Map(fields) => print_map(fields, f),
        }
    }
}

fn print_map(fields: &BTreeMap<Arc<str>, Value>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("{")?;
    for (index, (name, value)) in fields.iter().enumerate() {
        f.write_str(if index > 0 { "," } else { "" })?;
        print_as_json(name, f)?;
        write!(f, ":{value}")?;
    }
    f.write_str("}")
}

fn print_as_json<T: Serialize + ?Sized>(value: &T, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(&serde_json::to_string(value).map_err(|_| fmt::Error)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_round_trip() {
        for (text, printed) in [
            (
                r#"{ "b": [1, 2.5, null], "a": {"y": "\n", "x": true} }"#,
                r#"{"a":{"x":true,"y":"\n"},"b":[1,2.5,null]}"#,
            ),
            ("{}", "{}"),
            (r#"{"n": 42.0, "m": -0.0, "u": 18446744073709551615}"#, r#"{"m":0,"n":42,"u":18446744073709551615}"#),
            (r#"{"d": 1e300}"#, r#"{"d":1e+300}"#),
        ] {
            let context: Context = text.parse().unwrap();
            assert_eq!(context.to_string(), printed);
            assert_eq!(printed.parse::<Context>().unwrap(), context);
        }
    }

    #[test]
    fn all_empty_contexts_are_equal() {
        let one = Context::default().with("a", Value::Int(1));
        let stored = serde_json::to_string(&Context::default()).unwrap();
        assert_eq!(stored, "{}");
        for empty in [one.without("a"), "{}".parse().unwrap(), serde_json::from_str(&stored).unwrap()] {
            assert!(empty == Context::default() && empty.is_empty() && empty < one);
        }
    }

    #[test]
    fn invalid_contexts_are_rejected() {
        let refused = |text: &str| text.parse::<Context>().unwrap_err().to_string();
        assert!(refused("{").starts_with("the context is not JSON: EOF while parsing"), "{}", refused("{"));
        assert!(refused("[1]").starts_with("the context is not a JSON object"));
        assert!(refused(r#"{"n": 1e999}"#).starts_with("the context is not JSON"));
        let long = format!(r#"{{"a":"{}"}}"#, "x".repeat(limit::CONTEXT_BYTES_MAX));
        assert_eq!(refused(&long), format!("the context is {} bytes long: the maximum is 65536", long.len()));
        let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(10_000), "]".repeat(10_000));
        assert!(refused(&deep).contains("recursion"));
        assert_eq!(Value::number(f64::NAN), Err(ContextError::NotFinite));
    }
}
