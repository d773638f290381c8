//! Caveat evaluation errors. An error never results in an allow.

use std::sync::Arc;

use crate::types::Type;

/// An invalid context or a failed evaluation. The same context produces the same error on every node, so retrying with
/// it does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("unknown parameter `{name}`: {}", remedy(.similar.as_deref()))]
    UnknownParameter { name: Arc<str>, similar: Option<Arc<str>> },
    #[error("parameter `{parameter}` has type {expected}, but the value is `{given}`: provide {form}")]
    WrongType {
        parameter: Arc<str>,
        expected: Type,
        /// The value, or the mismatched part of it, truncated.
        given: String,
        /// A description of the format expected for that part.
        form: &'static str,
    },
    #[error("no such key `{key}`: provide it, or test for it with `has` or `in`")]
    NoSuchKey {
        /// The key, truncated.
        key: String,
    },
    #[error("index {index} is out of range for a list of size {length}: check `size` first")]
    NoSuchElement { index: String, length: usize },
    #[error("the result of `{operation}` overflows {result}: use smaller operands")]
    Overflow {
        /// The operator or function.
        operation: &'static str,
        result: &'static str,
    },
    #[error("division by zero in `{operation}`: check the divisor first")]
    DivisionByZero { operation: &'static str },
    /// Dynamically typed operands have types that the operation does not accept.
    #[error(
        "`{operation}` is not defined for {given}: convert the operands, or declare the parameters with their types"
    )]
    WrongOperands {
        /// The operator or function.
        operation: &'static str,
        /// The types of the values.
        given: String,
    },
    #[error("cannot convert `{given}` to {expected}: provide {form}")]
    Unconvertible {
        expected: Type,
        /// The value, truncated.
        given: String,
        /// A description of the expected format.
        form: &'static str,
    },
    #[error("`{given}` is not a CIDR range: use one such as `10.0.0.0/8` or `2001:db8::/32`")]
    NotRange {
        /// The string, truncated.
        given: String,
    },
    /// A string is neither a fixed offset nor a zone of the built-in database.
    #[error("`{given}` is not a time zone: use a name such as `Europe/Berlin`, or an offset such as `+02:00`")]
    NotZone {
        /// The string, truncated.
        given: String,
    },
    /// A string is not a valid pattern, or the pattern is too large.
    #[error("`{given}` is not a valid pattern: {problem}")]
    NotPattern {
        /// The string, truncated.
        given: String,
        /// The problem and its remedy.
        problem: PatternProblem,
    },
    #[error("duplicate map key `{key}`: remove one of the entries")]
    DuplicateKey {
        /// The key, truncated.
        key: String,
    },
    /// A string would be longer than `limit::TEXT_BYTES_MAX`.
    #[error("a string would be {length} bytes long, and the maximum is {max}: use shorter strings")]
    TextTooLong { length: usize, max: usize },
    /// A value is nested more deeply than `limit::VALUE_NESTING_MAX`.
    #[error("a value is nested more than {max} levels deep: flatten it")]
    TooDeep { max: u32 },
    /// The evaluation exceeded `limit::STEPS_MAX`.
    #[error(
        "the caveat takes more than {max} steps with this context: send a smaller context, or simplify the expression"
    )]
    CostExceeded { max: u64 },
    #[error("`{operation}` cannot order NaN: provide a number")]
    Unordered { operation: &'static str },
    /// `value` is called on an empty optional value.
    #[error("the optional value is empty: test it with `hasValue`, or use `orValue`")]
    NoValue,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternProblem {
    /// The pattern is longer than `limit::PATTERN_BYTES_MAX`.
    #[error("it is {length} bytes long, and the maximum is {max}: shorten it")]
    TooLong { length: usize, max: usize },
    #[error("use RE2 syntax, close every group and class, and escape literal punctuation with `\\`")]
    Syntax,
    /// The expression has more than `limit::PATTERNS_MAX` patterns.
    #[error("the expression has more than {max} patterns: combine some with `|`")]
    TooMany { max: usize },
    /// The compiled automaton exceeds `limit::PATTERN_MEMORY_BYTES_MAX` or `limit::GIVEN_PATTERN_MEMORY_BYTES_MAX`.
    #[error("it needs more than the remaining {max} bytes of memory: use smaller repetition counts")]
    TooLarge { max: usize },
    /// Compiling the patterns exceeds `limit::PATTERN_WORK_MAX`.
    #[error(
        "compiling the patterns needs more than {} units of work: use fewer Unicode classes, or do not ignore case in large ones",
        crate::limit::PATTERN_WORK_MAX
    )]
    TooCostly,
}

impl Error {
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
    let otherwise = "remove it";
    similar.map_or_else(|| otherwise.to_owned(), |similar| format!("{otherwise}, or did you mean `{similar}`?"))
}
