//! The result type shared by Portcullis and SpiceDB.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;

/// The result of one query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum Answer {
    /// Allowed or, for a schema or relationships, accepted.
    Yes,
    /// Denied.
    No,
    /// Conditional on these missing parameters.
    Missing(BTreeSet<String>),
    /// The query failed.
    Error(String),
}

impl Answer {
    /// Returns whether the results match. Error messages may differ.
    pub(crate) fn agrees(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Error(_), Self::Error(_)) => true,
            _ => self == other,
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Yes => f.write_str("yes"),
            Self::No => f.write_str("no"),
            Self::Missing(names) => write!(f, "it depends on {}", Vec::from_iter(names.clone()).join(", ")),
            Self::Error(message) => write!(f, "error: {message}"),
        }
    }
}
