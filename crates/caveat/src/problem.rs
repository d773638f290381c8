//! Compile errors in expressions, with their location and remedy.

use std::fmt;
use std::ops::Range;

use crate::edition::Edition;
use crate::error::{Error, PatternProblem};
use crate::{phrases_v8, wording_v8};

/// A compile error in an expression. Correct the expression and compile it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// The byte range in the expression. May be empty.
    pub span: Range<usize>,
}

/// The kinds of compile error. `Display` prints the problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProblemKind {
    /// The expression is longer than `limit::EXPRESSION_BYTES_MAX` and was not parsed.
    #[error("the expression is {length} bytes long: the maximum is {max}")]
    TooLong { length: usize, max: usize },
    /// There are more parameters than `limit::PARAMETERS_MAX`.
    #[error("the caveat has {count} parameters, and the maximum is {max}: move some into a map")]
    TooManyParameters { count: usize, max: usize },
    /// The expression is deeper than `limit::NESTING_MAX`.
    #[error("the expression is nested more than {max} levels deep: simplify it, or split the caveat")]
    NestedTooDeep { max: usize },
    /// A character that is not valid in the language.
    #[error("unexpected character `{}`: remove it", .found.escape_debug())]
    UnexpectedCharacter { found: char },
    /// A string literal has no closing quote.
    #[error("unterminated string: add the closing quote")]
    UnterminatedText,
    /// An invalid escape sequence.
    #[error("`{escape}` is not a valid escape: write `\\\\` for a backslash, or use a raw string `r\"…\"`")]
    BadEscape { escape: String },
    /// A number is malformed or out of range.
    #[error("`{text}` is not a valid 64-bit number: correct it")]
    BadNumber {
        /// The number as written.
        text: String,
    },
    /// An unexpected token.
    #[error("found {found}, expected {expected}")]
    Unexpected {
        /// The token that was found.
        found: String,
        /// A description of the expected tokens.
        expected: &'static str,
    },
    /// A CEL reserved word is used as a name.
    #[error("`{word}` is a reserved word: choose another name")]
    ReservedWord { word: String },
    /// Optional values in an edition that lacks them.
    #[error("optional fields and elements need cluster version 9: write `has(m.f) ? m.f : other`")]
    Optional,
    /// Message construction, which caveats do not support.
    #[error("message literals are not supported: write a map, `{{\"name\": value}}`")]
    Message,

    /// A name that is neither a parameter nor the variable of a macro.
    #[error("unknown parameter `{name}`: {}", remedy(.similar.as_deref(), "declare it"))]
    UnknownName { name: String, similar: Option<String> },
    /// A function that does not exist.
    #[error("unknown function `{name}`: {}", remedy(.similar.as_deref(), "remove the call"))]
    UnknownFunction { name: String, similar: Option<String> },
    /// A call to `now`, which could give different results on different nodes.
    #[error("caveats cannot read the clock: declare a timestamp parameter, and pass the time in the request")]
    Clock,
    /// No overload of the function accepts the arguments.
    #[error("`{name}` has no overload {given}: {}", forms(.accepted))]
    WrongArguments {
        name: String,
        /// The call, with the types of its arguments.
        given: String,
        /// The signatures of the function.
        accepted: Vec<String>,
    },
    /// A macro is used with the wrong syntax.
    #[error("`{name}` must be written as `{form}`")]
    MacroForm {
        name: &'static str,
        /// The correct syntax.
        form: &'static str,
    },
    /// A macro iterates over a value that is not a list or map.
    #[error("`{name}` cannot iterate over {found}: call it on a list or a map")]
    NotIterable {
        name: &'static str,
        /// The type of the value.
        found: String,
    },
    /// The operator does not accept the types of its operands.
    #[error("`{operator}` is not defined for {given}: {remedy}")]
    WrongOperands {
        operator: &'static str,
        given: String,
        /// The suggested fix.
        remedy: &'static str,
    },
    /// A condition is not a bool.
    #[error("{position} must be bool, not {found}: compare it with a value, as in `x == true` or `x > 0`")]
    NotBool {
        /// The position of the condition in the expression.
        position: &'static str,
        /// Its type.
        found: String,
    },
    /// The branches of a conditional have different types.
    #[error("both branches of `? :` must have the same type, not {first} and {second}: convert one of them")]
    Branches { first: String, second: String },
    /// A field is selected from a type that has no fields.
    #[error("{found} has no field `{field}`: only maps have fields; to call a function, add `()`")]
    NoFields { found: String, field: String },
    /// A map key has an unsupported type.
    #[error("{found} cannot be a map key: use bool, int, uint or string")]
    BadKey { found: String },
    /// A constant subexpression always fails.
    #[error("this always fails: {error}")]
    Constant {
        /// The evaluation error.
        error: Error,
    },
    /// A `matches` pattern is invalid.
    #[error("invalid pattern: {problem}")]
    Pattern { problem: PatternProblem },
    /// The expression may take more than `limit::STEPS_MAX`, even with a small context.
    #[error("the expression may take {steps} steps, and the maximum is {max}: nest fewer macros, or shorten its lists")]
    TooCostly {
        /// The step bound for a small context.
        steps: u64,
        max: u64,
    },
}

impl ProblemKind {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording_v8::problem(&phrases_v8::problem(self)) } else { self.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl std::error::Error for Problem {}

fn remedy(similar: Option<&str>, otherwise: &str) -> String {
    similar.map_or_else(|| otherwise.to_owned(), |similar| format!("{otherwise}, or did you mean `{similar}`?"))
}

fn forms(accepted: &[String]) -> String {
    let quoted: Vec<String> = accepted.iter().map(|form| format!("`{form}`")).collect();
    format!("call it as {}", quoted.join(" or "))
}
