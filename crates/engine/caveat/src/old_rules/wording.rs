//! The diagnostics in the wording of cluster version 8.
//!
//! Log entries up to that version store this text in the hashed state, so every later build must reproduce it when it
//! applies such an entry. The `Display` implementations are not used for those entries and can be reworded.
//!
//! INVARIANT: no text in this file changes. The recorded logs in `tests/releases` are replayed to check it.

use portcullis_model::unicode;

use crate::error::{Error, PatternProblem};
use crate::problem::ProblemKind;

pub(crate) fn problem(kind: &ProblemKind) -> String {
    match kind {
        ProblemKind::TooLong { length, max } => format!("the expression is {length} bytes long: the most is {max}"),
        ProblemKind::TooManyParameters { count, max } => {
            format!("the caveat has {count} parameters: the most is {max}; put some of them into a map")
        }
        ProblemKind::NestedTooDeep { max } => {
            format!("the expression is nested more than {max} levels deep: simplify it, or split the caveat")
        }
        ProblemKind::UnexpectedCharacter { found } => {
            format!("`{}` means nothing here: remove it", unicode::escape(*found))
        }
        ProblemKind::UnterminatedText => "this text does not end: close it by the quote that it began with".to_owned(),
        ProblemKind::BadEscape { escape } => {
            format!("`{escape}` is no escape: write `\\\\` for a backslash, or a raw text `r\"…\"`")
        }
        ProblemKind::BadNumber { text } => format!("`{text}` is no number that fits: give one of 64 bits"),
        ProblemKind::Unexpected { found, expected } => format!("found {found}, expected {expected}"),
        ProblemKind::ReservedWord { word } => format!("`{word}` is a word of the language: choose another name"),
        ProblemKind::Optional => {
            "optional fields and elements are not supported: write `has(m.f) ? m.f : other`".to_owned()
        }
        ProblemKind::Message => "there are no messages: write a map, `{\"name\": value}`".to_owned(),
        ProblemKind::UnknownName { name, similar } => {
            format!("`{name}` is no parameter: {}", remedy(similar.as_deref(), "declare it"))
        }
        ProblemKind::UnknownFunction { name, similar } => {
            format!("there is no function `{name}`: {}", remedy(similar.as_deref(), "remove the call"))
        }
        ProblemKind::Clock => {
            "there is no clock: declare a parameter of type timestamp, and let the request give the time".to_owned()
        }
        ProblemKind::WrongArguments { name, given, accepted } => {
            format!("`{name}` does not take {given}: {}", forms(accepted))
        }
        ProblemKind::MacroForm { name, form } => format!("`{name}` is written as `{form}`"),
        ProblemKind::NotIterable { name, found } => {
            format!("`{name}` goes through lists and the keys of maps, not {found}: name one of them before the dot")
        }
        ProblemKind::WrongOperands { operator, given, remedy } => {
            format!("`{operator}` does not take {given}: {remedy}")
        }
        ProblemKind::NotBool { position, found } => {
            format!("{position} must be bool, not {found}: compare it with a value, as in `x == true` or `x > 0`")
        }
        ProblemKind::Branches { first, second } => {
            format!("both results of `? :` must have one type, not {first} and {second}: convert one of them")
        }
        ProblemKind::NoFields { found, field } => format!(
            "{found} has no fields, so there is no `{field}`: only maps have, and functions are called with `()`"
        ),
        ProblemKind::BadKey { found } => format!("{found} is no key of a map: use bool, int, uint or string"),
        ProblemKind::Constant { error } => format!("this fails every time: {}", self::error(error)),
        ProblemKind::Pattern { problem } => format!("this is no pattern: {}", pattern(problem)),
        ProblemKind::TooCostly { steps, max } => format!(
            "the expression may take {steps} steps, and the most is {max}: nest fewer macros, or shorten its lists"
        ),
    }
}

pub(crate) fn error(error: &Error) -> String {
    match error {
        Error::UnknownParameter { name, similar } => {
            format!("there is no parameter `{name}`: {}", remedy(similar.as_deref(), "leave it out"))
        }
        Error::WrongType { parameter, expected, given, form } => {
            format!("parameter `{parameter}` takes {expected}, and `{given}` does not fit: give {form}")
        }
        Error::NoSuchKey { key } => format!("there is no key `{key}`: give it, or ask `has` or `in` first"),
        Error::NoSuchElement { index, length } => {
            format!("there is no element {index} in a list of {length}: compare with `size` first")
        }
        Error::Overflow { operation, result } => {
            format!("the result of `{operation}` is too large or too small for {result}: give other values")
        }
        Error::DivisionByZero { operation } => format!("`{operation}` divides by zero: compare with 0 first"),
        Error::WrongOperands { operation, given } => {
            format!("`{operation}` does not take {given}: convert them, or declare the parameters with their types")
        }
        Error::Unconvertible { expected, given, form } => {
            format!("`{given}` does not convert to {expected}: give {form}")
        }
        Error::NotRange { given } => {
            format!("`{given}` is no range of addresses: give one such as `10.0.0.0/8` or `2001:db8::/32`")
        }
        Error::NotZone { given } => {
            format!("`{given}` is no time zone that is the same everywhere: give an offset such as `+02:00`, or `UTC`")
        }
        Error::NotPattern { given, problem } => format!("`{given}` is no pattern: {}", pattern(problem)),
        Error::DuplicateKey { key } => format!("the key `{key}` comes twice: keep one of them"),
        Error::TextTooLong { length, max } => {
            format!("a text would be {length} bytes long, and the most is {max}: give shorter ones")
        }
        Error::TooDeep { max } => format!("a value is nested more than {max} levels deep: give a flatter one"),
        Error::CostExceeded { max } => {
            format!("the caveat takes more than {max} steps with this context: give less, or simplify the expression")
        }
        // These do not occur in version 8.
        Error::Unordered { .. } | Error::NoValue => error.to_string(),
    }
}

fn pattern(problem: &PatternProblem) -> String {
    match problem {
        PatternProblem::TooLong { length, max } => {
            format!("it is {length} bytes long, and the most is {max}: shorten it")
        }
        PatternProblem::Syntax => {
            "correct its syntax, which is that of RE2: escape signs that stand for themselves by `\\`, close groups"
                .to_owned()
        }
        PatternProblem::TooMany { max } => format!("there are more than {max} in one expression: join some by `|`"),
        PatternProblem::TooLarge { max } => {
            format!("it takes more than the {max} bytes of memory that are left: repeat less, or use smaller classes")
        }
        // This does not occur in version 8.
        PatternProblem::TooCostly => problem.to_string(),
    }
}

fn remedy(similar: Option<&str>, otherwise: &str) -> String {
    similar.map_or_else(|| otherwise.to_owned(), |similar| format!("{otherwise}, or did you mean `{similar}`?"))
}

fn forms(accepted: &[String]) -> String {
    let quoted: Vec<String> = accepted.iter().map(|form| format!("`{form}`")).collect();
    format!("call it as {}", quoted.join(" or "))
}
