//! Caveat evaluation errors. An error never results in an allow.

use std::sync::Arc;

use crate::edition::Edition;
use crate::types::Type;
use crate::wording_v8;

/// An invalid context or a failed evaluation. The same context produces the same error on every node, so retrying with
/// it does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The context contains a name that is not a parameter of the caveat.
    #[error("there is no parameter `{name}`: {}", remedy(.similar.as_deref()))]
    UnknownParameter {
        /// The unknown name.
        name: Arc<str>,
        /// A parameter with a similar name.
        similar: Option<Arc<str>>,
    },
    /// A context value does not match the type of its parameter.
    #[error("parameter `{parameter}` takes {expected}, and `{given}` does not fit: give {form}")]
    WrongType {
        /// The parameter.
        parameter: Arc<str>,
        /// The type of the parameter.
        expected: Type,
        /// The value, or the mismatched part of it, truncated.
        given: String,
        /// A description of the format expected for that part.
        form: &'static str,
    },
    /// A key is not in the map.
    #[error("there is no key `{key}`: give it, or ask `has` or `in` first")]
    NoSuchKey {
        /// The key, truncated.
        key: String,
    },
    /// A list index is out of range.
    #[error("there is no element {index} in a list of {length}: compare with `size` first")]
    NoSuchElement {
        /// The index.
        index: String,
        /// The length of the list.
        length: usize,
    },
    /// A result overflows its type.
    #[error("the result of `{operation}` is too large or too small for {result}: give other values")]
    Overflow {
        /// The operator or function.
        operation: &'static str,
        /// The type of the result.
        result: &'static str,
    },
    /// A division by zero.
    #[error("`{operation}` divides by zero: compare with 0 first")]
    DivisionByZero {
        /// The operator.
        operation: &'static str,
    },
    /// Dynamically typed operands have types that the operation does not accept.
    #[error("`{operation}` does not take {given}: convert them, or declare the parameters with their types")]
    WrongOperands {
        /// The operator or function.
        operation: &'static str,
        /// The types of the values.
        given: String,
    },
    /// A value cannot be converted.
    #[error("`{given}` does not convert to {expected}: give {form}")]
    Unconvertible {
        /// The target type.
        expected: Type,
        /// The value, truncated.
        given: String,
        /// A description of the expected format.
        form: &'static str,
    },
    /// A string is not a CIDR range.
    #[error("`{given}` is no range of addresses: give one such as `10.0.0.0/8` or `2001:db8::/32`")]
    NotRange {
        /// The string, truncated.
        given: String,
    },
    /// A string is not `UTC` or a fixed offset, the only time zones that resolve identically on every node.
    #[error("`{given}` is no time zone that is the same everywhere: give an offset such as `+02:00`, or `UTC`")]
    NotZone {
        /// The string, truncated.
        given: String,
    },
    /// A string is not a valid pattern, or the pattern is too large.
    #[error("`{given}` is no pattern: {problem}")]
    NotPattern {
        /// The string, truncated.
        given: String,
        /// The problem and its remedy.
        problem: PatternProblem,
    },
    /// A map literal has a duplicate key.
    #[error("the key `{key}` comes twice: keep one of them")]
    DuplicateKey {
        /// The key, truncated.
        key: String,
    },
    /// A string would be longer than `limit::TEXT_BYTES_MAX`.
    #[error("a text would be {length} bytes long, and the most is {most}: give shorter ones")]
    TextTooLong {
        /// Its length in bytes.
        length: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// A value is nested more deeply than `limit::VALUE_NESTING_MAX`.
    #[error("a value is nested more than {most} levels deep: give a flatter one")]
    TooDeep {
        /// The limit in levels.
        most: u32,
    },
    /// The evaluation exceeded `limit::STEPS_MAX`.
    #[error("the caveat takes more than {most} steps with this context: give less, or simplify the expression")]
    CostExceeded {
        /// The limit in steps.
        most: u64,
    },
    /// An operand of `<`, `<=`, `>` or `>=` is NaN.
    #[error("`{operation}` cannot order NaN: provide a number")]
    Unordered {
        /// The operator.
        operation: &'static str,
    },
    /// `value` is called on an empty optional value.
    #[error("the optional value is empty: test it with `hasValue`, or use `orValue`")]
    NoValue,
}

/// A problem with a `matches` pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternProblem {
    /// The pattern is longer than `limit::PATTERN_BYTES_MAX`.
    #[error("it is {length} bytes long, and the most is {most}: shorten it")]
    TooLong {
        /// Its length in bytes.
        length: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// The pattern is not valid RE2 syntax.
    #[error("correct its syntax, which is that of RE2: escape signs that stand for themselves by `\\`, close groups")]
    Syntax,
    /// The expression has more than `limit::PATTERNS_MAX` patterns.
    #[error("there are more than {most} in one expression: join some by `|`")]
    TooMany {
        /// The limit.
        most: usize,
    },
    /// The compiled automaton exceeds `limit::PATTERN_MEMORY_BYTES_MAX` or `limit::GIVEN_PATTERN_MEMORY_BYTES_MAX`.
    #[error("it takes more than the {most} bytes of memory that are left: repeat less, or use smaller classes")]
    TooLarge {
        /// The limit in bytes.
        most: usize,
    },
}

impl Error {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording_v8::error(self) } else { self.to_string() }
    }

    /// Returns whether a short-circuiting operand, such as `true` in `||`, suppresses this error. An invalid context
    /// and an exhausted step budget are never suppressed.
    pub(crate) fn is_suppressible(&self) -> bool {
        match self {
            Self::UnknownParameter { .. } | Self::WrongType { .. } | Self::CostExceeded { .. } => false,
            Self::NoSuchKey { .. }
            | Self::NoSuchElement { .. }
            | Self::Overflow { .. }
            | Self::DivisionByZero { .. }
            | Self::WrongOperands { .. }
            | Self::Unconvertible { .. }
            | Self::NotRange { .. }
            | Self::NotZone { .. }
            | Self::NotPattern { .. }
            | Self::DuplicateKey { .. }
            | Self::TextTooLong { .. }
            | Self::Unordered { .. }
            | Self::NoValue
            | Self::TooDeep { .. } => true,
        }
    }
}

/// The maximum number of characters of a value that a message quotes.
const SHOWN_CHARS: usize = 40;

/// Truncates a value for use in a message.
pub(crate) fn shortened(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn remedy(similar: Option<&str>) -> String {
    let otherwise = "leave it out";
    similar.map_or_else(|| otherwise.to_owned(), |similar| format!("{otherwise}, or did you mean `{similar}`?"))
}
