//! Converts the client library's results to outcomes.

use portcullis_client::{Error, Kind, v1};

use crate::{Answer, Outcome};

/// Classifies a check. It has no side effects, so any result but a decision is a definite failure.
pub fn of_check(answered: Result<v1::CheckResponse, Error>) -> Outcome {
    match answered {
        Ok(response) => {
            let position = response.evaluation.as_ref().and_then(|evaluation| evaluation.position.as_ref());
            let revision = position.map_or_default(|position| position.revision);
            match response.decision() {
                v1::Decision::Allow => Outcome::Ok { answer: Answer::Allow, revision },
                v1::Decision::Deny => Outcome::Ok { answer: Answer::Deny, revision },
                other @ (v1::Decision::Conditional | v1::Decision::Unspecified) => {
                    Outcome::Fail { error: format!("the decision is {other:?}") }
                }
            }
        }
        Err(error) => Outcome::Fail { error: describe(&error) },
    }
}

/// Classifies a write. A rejected write did not take effect. One that timed out may have, even if its last attempt
/// failed, because the client library makes several attempts under one idempotency key.
pub fn of_write(written: Result<u64, Error>) -> Outcome {
    match written {
        Ok(revision) => Outcome::Ok { answer: Answer::Done, revision },
        Err(error) => match error.kind() {
            Kind::Invalid | Kind::NotFound | Kind::AlreadyExists | Kind::Refused | Kind::TooMuch => {
                Outcome::Fail { error: describe(&error) }
            }
            Kind::Unavailable | Kind::Internal => Outcome::Unknown { error: describe(&error) },
        },
    }
}

fn describe(error: &Error) -> String {
    match error.reason() {
        "" => error.to_string(),
        reason => format!("{reason}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(kind: Kind) -> Error {
        Error::Answered { kind, reason: "WHY".to_owned(), message: "so".to_owned(), retry_after: None }
    }

    #[test]
    fn only_a_rejected_write_is_a_definite_failure() {
        assert_eq!(of_write(Ok(7)), Outcome::Ok { answer: Answer::Done, revision: 7 });
        for kind in [Kind::Invalid, Kind::NotFound, Kind::AlreadyExists, Kind::Refused, Kind::TooMuch] {
            assert_eq!(of_write(Err(answered(kind))), Outcome::Fail { error: "WHY: so".to_owned() });
        }
        for kind in [Kind::Unavailable, Kind::Internal] {
            assert_eq!(of_write(Err(answered(kind))), Outcome::Unknown { error: "WHY: so".to_owned() });
        }
    }

    #[test]
    fn a_check_without_a_decision_is_a_failure() {
        let decided = |decision: v1::Decision| {
            of_check(Ok(v1::CheckResponse { decision: decision.into(), ..v1::CheckResponse::default() }))
        };
        assert_eq!(decided(v1::Decision::Allow), Outcome::Ok { answer: Answer::Allow, revision: 0 });
        assert_eq!(decided(v1::Decision::Deny), Outcome::Ok { answer: Answer::Deny, revision: 0 });
        assert!(matches!(decided(v1::Decision::Conditional), Outcome::Fail { .. }));
        assert!(matches!(of_check(Err(answered(Kind::Unavailable))), Outcome::Fail { .. }));
    }
}
