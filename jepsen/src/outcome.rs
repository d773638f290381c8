//! Converts the client library's results to history outcomes.

pub use portcullis_checker::outcome::{of_check, of_write};
use portcullis_client::{Error, v1};
use serde::Serialize;

use crate::history::{Answer, EventOutcome, Outcome};

/// Classifies a write that returns a response.
pub fn written<A: Serialize>(written: Result<(A, u64), Error>) -> EventOutcome {
    match written {
        Ok((answer, revision)) => EventOutcome::Ok { answer: value(&answer), revision },
        Err(error) => match of_write(Err(error.clone())) {
            Outcome::Unknown { error } => EventOutcome::Unknown { error },
            Outcome::Ok { .. } | Outcome::Fail { .. } => refused(&error),
        },
    }
}

/// Classifies a check, with whether it was allowed as the response.
pub fn decided(answered: Result<v1::CheckResponse, Error>) -> EventOutcome {
    match of_check(answered.clone()) {
        Outcome::Ok { answer, revision } => EventOutcome::Ok { answer: value(&(answer == Answer::Allow)), revision },
        Outcome::Fail { error } | Outcome::Unknown { error } => match answered {
            Err(told) => refused(&told),
            Ok(_) => EventOutcome::Fail { reason: String::new(), error },
        },
    }
}

/// Classifies a read. It has no side effects, so any error is a definite failure.
pub fn read<A: Serialize>(read: Result<(A, u64), Error>) -> EventOutcome {
    match read {
        Ok((answer, revision)) => EventOutcome::Ok { answer: value(&answer), revision },
        Err(error) => refused(&error),
    }
}

fn refused(error: &Error) -> EventOutcome {
    EventOutcome::Fail { reason: error.reason().to_owned(), error: error.to_string() }
}

fn value(answer: &impl Serialize) -> serde_json::Value {
    serde_json::to_value(answer).expect("INVARIANT: a response serializes to JSON")
}
