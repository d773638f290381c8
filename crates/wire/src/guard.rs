//! Guards as preconditions. They travel as a grant ID that no grant can have, so that an older node refuses them: it would ignore a
//! new field or a header, and write without its guard.

use portcullis_model::Guard;

use crate::{FieldError, context, field, v1};

const PREFIX: &str = "check:";

/// Returns the precondition that makes a write commit only if a check allows at the revision just before its own.
pub fn only_if(guard: &Guard) -> v1::Precondition {
    let context = if guard.context.is_empty() { String::new() } else { format!(" {}", guard.context) };
    let id = format!("{PREFIX}{}#{}@{}{context}", guard.resource, guard.permission, guard.subject);
    v1::Precondition {
        target: Some(v1::precondition::Target::Grant(id)),
        expectation: v1::precondition::Expectation::Exists.into(),
        revision: 0,
    }
}

/// Parses a guard. Returns `None` for any other precondition.
pub fn guard(precondition: &v1::Precondition) -> Result<Option<Guard>, FieldError> {
    let Some(v1::precondition::Target::Grant(id)) = &precondition.target else { return Ok(None) };
    let Some(text) = id.strip_prefix(PREFIX) else { return Ok(None) };
    if precondition.expectation() != v1::precondition::Expectation::Exists || precondition.revision != 0 {
        return Err(FieldError::new(
            "expectation",
            "a guard can only require an allow: use `EXPECTATION_EXISTS`, without a revision",
        ));
    }
    let (check, json) = text.split_once(' ').unwrap_or((text, ""));
    let parts = check.split_once('#').and_then(|(resource, rest)| Some((resource, rest.split_once('@')?)));
    let Some((resource, (permission, subject))) = parts else {
        let problem = format!("`{PREFIX}{check}` is not a guard: use the form `{PREFIX}document:plan#share@user:ann`");
        return Err(FieldError::new("grant", problem));
    };
    let guard = Guard::new(field("grant", subject)?, field("grant", permission)?, field("grant", resource)?);
    Ok(Some(guard.with_context(context("grant", json)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_round_trip() {
        for text in ["user:a@b.c share document:x@y", r#"group:eng#member view document:a%20b {"note": "a #b @c"}"#] {
            let given: Guard = text.parse().unwrap();
            assert_eq!(guard(&only_if(&given)).unwrap(), Some(given));
        }
    }

    #[test]
    fn a_guard_cannot_require_a_denial() {
        let mut precondition = only_if(&"user:ann view document:a".parse().unwrap());
        precondition.set_expectation(v1::precondition::Expectation::Missing);
        assert!(guard(&precondition).is_err());
    }
}
