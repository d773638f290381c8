//! Guards: checks on which a write depends.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Context, ContextError, NameError, Object, PermissionName, Subject};

/// A check that must allow at the revision just before a write, such as `user:ann share document:plan`. A JSON context may follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Guard {
    /// Who must have the permission.
    pub subject: Subject,
    /// The permission.
    pub permission: PermissionName,
    /// The object on which it is needed.
    pub resource: Object,
    /// Values for caveat parameters.
    pub context: Context,
}

/// A text that is not a guard.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GuardError {
    /// A part is missing or malformed.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The context is malformed.
    #[error(transparent)]
    Context(#[from] ContextError),
}

impl Guard {
    /// Returns a guard without a context.
    pub fn new(subject: Subject, permission: PermissionName, resource: Object) -> Self {
        Self { subject, permission, resource, context: Context::default() }
    }

    /// Adds values for caveat parameters.
    #[must_use]
    pub fn with_context(self, context: Context) -> Self {
        Self { context, ..self }
    }
}

impl FromStr for Guard {
    type Err = GuardError;

    fn from_str(text: &str) -> Result<Self, GuardError> {
        let mut rest = text.trim();
        let [subject, permission, resource] = [(); 3].map(|()| {
            let (word, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
            rest = after.trim_start();
            word
        });
        if resource.is_empty() {
            let expected = "`SUBJECT PERMISSION RESOURCE`, for example `user:ann share document:plan`";
            return Err(NameError::Malformed { kind: "guard", value: text.to_owned(), expected }.into());
        }
        let guard = Self::new(subject.parse()?, permission.parse()?, resource.parse()?);
        Ok(if rest.is_empty() { guard } else { guard.with_context(rest.parse()?) })
    }
}

/// Leaves out the context, which may be large or personal.
impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.subject, self.permission, self.resource)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_has_three_names_and_perhaps_a_context() {
        let guard: Guard = r#" user:a@b.c  share document:plan {"ip": "::1"}"#.parse().unwrap();
        assert_eq!((guard.to_string().as_str(), guard.context.fields().len()), ("user:a@b.c share document:plan", 1));
        for bad in ["", "user:ann share", "ann share document:plan", "user:ann share document:plan now"] {
            assert!(bad.parse::<Guard>().is_err(), "{bad}");
        }
    }
}
