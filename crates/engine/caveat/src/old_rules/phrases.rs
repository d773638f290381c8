//! Restores the phrases that version 8 passed in the fields of its diagnostics, before `wording` formats them.
//!
//! INVARIANT: a phrase that is reworded in the code has a row here, and no second column changes.

use crate::error::Error;
use crate::problem::ProblemKind;

/// Each current phrase, and that of version 8.
const PHRASES: [(&str, &str); 19] = [
    (
        "both operands must have the same type: write `1u` for a uint and `1.0` for a double, or convert one",
        "both sides must have one type: write `1u` for a uint and `1.0` for a double, or convert one side",
    ),
    (
        "use two numbers, durations, strings, bytes or lists of the same type, or a timestamp and a duration",
        "it adds numbers, durations, and a duration to a timestamp, and joins texts, bytes and lists; both of one type",
    ),
    (
        "use two numbers, durations or timestamps of the same type, or a timestamp and a duration",
        "it takes a number from a number, and a duration or a timestamp from a timestamp or a duration",
    ),
    ("use two numbers of the same type", "it takes numbers only, both of one type"),
    ("use two ints or two uints", "it takes ints or uints only, both of one type"),
    (
        "only numbers, strings, bytes, bools, durations and timestamps are ordered",
        "only numbers, texts, bytes, bools, durations and timestamps have an order",
    ),
    ("index a list with an int, or a map with a key", "an index is an int of a list, or a key of a map"),
    ("only an int or a double can be negated", "only an int or a double has a negative"),
    ("the operand of `!`", "what `!` negates"),
    ("the condition before `?`", "what stands before `?`"),
    ("`:` and the other branch", "`:` and the other result"),
    ("a string", "a text"),
    ("an integer", "a whole number"),
    ("a non-negative integer", "a whole number from 0"),
    ("a base64 string", "a text in base64"),
    ("a string such as \"1h30m\"", "a text such as \"1h30m\""),
    ("a string such as \"2026-12-01T09:00:00Z\"", "a text such as \"2026-12-01T09:00:00Z\""),
    ("a string such as \"10.0.0.1\" or \"2001:db8::1\"", "a text such as \"10.0.0.1\" or \"2001:db8::1\""),
    ("valid UTF-8", "bytes of UTF-8"),
];

pub(crate) fn problem(kind: &ProblemKind) -> ProblemKind {
    let mut kind = kind.clone();
    match &mut kind {
        ProblemKind::Unexpected { found, expected } => {
            *expected = restored(expected).unwrap_or(*expected);
            if let Some(old) = restored(found) {
                old.clone_into(found);
            }
        }
        ProblemKind::WrongOperands { remedy: phrase, .. } | ProblemKind::NotBool { position: phrase, .. } => {
            *phrase = restored(phrase).unwrap_or(*phrase);
        }
        ProblemKind::Constant { error: cause } => *cause = error(cause),
        _ => {}
    }
    kind
}

pub(crate) fn error(error: &Error) -> Error {
    let mut error = error.clone();
    if let Error::WrongType { form, .. } | Error::Unconvertible { form, .. } = &mut error {
        *form = restored(form).unwrap_or(*form);
    }
    error
}

fn restored(phrase: &str) -> Option<&'static str> {
    PHRASES.iter().find(|(current, _)| *current == phrase).map(|(_, old)| *old)
}
