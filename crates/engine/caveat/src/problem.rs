//! Compile errors in expressions, with their location and remedy.

use std::fmt;
use std::ops::Range;

use portcullis_model::unicode;

use crate::error::{Error, PatternProblem};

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
    #[error("unexpected character `{}`: remove it", unicode::escape(*.found))]
    UnexpectedCharacter { found: char },
    #[error("unterminated string: add the closing quote")]
    UnterminatedText,
    #[error("`{escape}` is not a valid escape: write `\\\\` for a backslash, or use a raw string `r\"…\"`")]
    BadEscape { escape: String },
    #[error("`{text}` is not a valid 64-bit number: correct it")]
    BadNumber {
        /// The number as written.
        text: String,
    },
    #[error("found {found}, expected {expected}")]
    Unexpected { found: String, expected: &'static str },
    #[error("`{word}` is a reserved word: choose another name")]
    ReservedWord { word: String },
    #[error("optional fields and elements need cluster version 9: write `has(m.f) ? m.f : other`")]
    Optional,
    #[error("message literals are not supported: write a map, `{{\"name\": value}}`")]
    Message,

    #[error("unknown parameter `{name}`: {}", remedy(.similar.as_deref(), "declare it"))]
    UnknownName { name: String, similar: Option<String> },
    #[error("unknown function `{name}`: {}", remedy(.similar.as_deref(), "remove the call"))]
    UnknownFunction { name: String, similar: Option<String> },
    /// A call to `now`, which could give different results on different nodes.
    #[error("caveats cannot read the clock: declare a timestamp parameter, and pass the time in the request")]
    Clock,
    #[error("`{name}` has no overload {given}: {}", forms(.accepted))]
    WrongArguments {
        name: String,
        /// The call, with the types of its arguments.
        given: String,
        /// The signatures of the function.
        accepted: Vec<String>,
    },
    #[error("`{name}` must be written as `{form}`")]
    MacroForm {
        name: &'static str,
        /// The correct syntax.
        form: &'static str,
    },
    #[error("`{name}` cannot iterate over {found}: call it on a list or a map")]
    NotIterable {
        name: &'static str,
        /// The type of the value.
        found: String,
    },
    #[error("`{operator}` is not defined for {given}: {remedy}")]
    WrongOperands { operator: &'static str, given: String, remedy: &'static str },
    #[error("{position} must be bool, not {found}: compare it with a value, as in `x == true` or `x > 0`")]
    NotBool {
        /// The position of the condition in the expression.
        position: &'static str,
        /// Its type.
        found: String,
    },
    #[error("both branches of `? :` must have the same type, not {first} and {second}: convert one of them")]
    Branches { first: String, second: String },
    #[error("{found} has no field `{field}`: only maps have fields; to call a function, add `()`")]
    NoFields { found: String, field: String },
    #[error("{found} cannot be a map key: use bool, int, uint or string")]
    BadKey { found: String },
    #[error("this always fails: {error}")]
    Constant { error: Error },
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
