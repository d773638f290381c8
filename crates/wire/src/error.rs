//! Request validation errors.

use std::fmt::Display;

/// The domain of every `google.rpc.ErrorInfo` in this API.
pub struct Domain;

impl Domain {
    /// The domain name.
    pub const NAME: &'static str = "portcullis";
}

/// A request field is invalid. The request had no effect; correct the field and retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct FieldError {
    /// The path of the field, such as `options.preconditions[2].role`.
    pub field: String,
    /// The problem with the value and how to correct it.
    pub problem: String,
}

impl FieldError {
    /// Creates an error for a field.
    pub fn new(field: impl Into<String>, problem: impl Display) -> Self {
        Self { field: field.into(), problem: format!("{problem}") }
    }

    /// Prefixes the field path with the enclosing field.
    #[must_use]
    pub fn within(mut self, outer: &str) -> Self {
        self.field = format!("{outer}.{}", self.field);
        self
    }
}
