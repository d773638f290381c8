//! Errors in a request.

/// A request is invalid. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct Error {
    pub error_type: ErrorType,
    /// The problem and its remedy.
    pub detail: String,
}

/// The `scimType` of an error (RFC 7644, section 3.12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorType {
    /// A filter is malformed or unsupported.
    InvalidFilter,
    /// A path is malformed or names no attribute.
    InvalidPath,
    /// The body does not have the form of the request.
    InvalidSyntax,
    /// A value is missing or unsuitable.
    InvalidValue,
    /// The attribute cannot be changed in this way.
    Mutability,
    /// The operation has nothing to act on.
    NoTarget,
    /// The result is too large.
    TooMany,
}

impl ErrorType {
    pub fn with(self, detail: String) -> Error {
        Error { error_type: self, detail }
    }

    /// Returns the name in responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidFilter => "invalidFilter",
            Self::InvalidPath => "invalidPath",
            Self::InvalidSyntax => "invalidSyntax",
            Self::InvalidValue => "invalidValue",
            Self::Mutability => "mutability",
            Self::NoTarget => "noTarget",
            Self::TooMany => "tooMany",
        }
    }
}
