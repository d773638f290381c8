//! OpenFGA's error codes.

/// The metadata of an error that has the name of its [`Code`].
pub const CODE_HEADER: &str = "portcullis-openfga-code";

/// A request that OpenFGA refuses too. Correct it before a retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub code: Code,
    pub message: String,
    /// Whether a field is malformed. Over gRPC, OpenFGA reports that as `INVALID_ARGUMENT` instead of by the code.
    pub is_malformed: bool,
}

/// An error code, with OpenFGA's number as its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BearerTokenMissing = 1010,
    Unauthenticated = 1500,
    Forbidden = 1600,
    Validation = 2000,
    ModelNotFound = 2001,
    TooComplex = 2002,
    InvalidWriteInput = 2003,
    DuplicateTuples = 2004,
    InvalidToken = 2007,
    InvalidExpandInput = 2010,
    WriteFailed = 2017,
    NoModel = 2020,
    TypeNotFound = 2021,
    RelationNotFound = 2022,
    InvalidTuple = 2027,
    TooManyAssertions = 2033,
    TupleKeyMissing = 2037,
    PageSizeInvalid = 2039,
    BaseMissing = 2041,
    SubtractMissing = 2042,
    RelationTooLong = 2044,
    TooFewTypes = 2045,
    TypePattern = 2047,
    RelationsPattern = 2050,
    TokenOfOtherType = 2052,
    LimitExceeded = 2053,
    InvalidModel = 2056,
    InvalidStartTime = 2059,
    StoreNotFound = 5002,
}

impl Code {
    /// Returns the name that HTTP responses have.
    pub fn name(self) -> &'static str {
        match self {
            Self::BearerTokenMissing => "bearer_token_missing",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::Validation => "validation_error",
            Self::ModelNotFound => "authorization_model_not_found",
            Self::TooComplex => "authorization_model_resolution_too_complex",
            Self::InvalidWriteInput => "invalid_write_input",
            Self::DuplicateTuples => "cannot_allow_duplicate_tuples_in_one_request",
            Self::InvalidToken => "invalid_continuation_token",
            Self::InvalidExpandInput => "invalid_expand_input",
            Self::WriteFailed => "write_failed_due_to_invalid_input",
            Self::NoModel => "latest_authorization_model_not_found",
            Self::TypeNotFound => "type_not_found",
            Self::RelationNotFound => "relation_not_found",
            Self::InvalidTuple => "invalid_tuple",
            Self::TooManyAssertions => "assertions_too_many_items",
            Self::TupleKeyMissing => "tuple_key_value_not_specified",
            Self::PageSizeInvalid => "page_size_invalid",
            Self::BaseMissing => "difference_base_missing_value",
            Self::SubtractMissing => "subtract_base_missing_value",
            Self::RelationTooLong => "relation_too_long",
            Self::TooFewTypes => "type_definitions_too_few_items",
            Self::TypePattern => "type_invalid_pattern",
            Self::RelationsPattern => "relations_invalid_pattern",
            Self::TokenOfOtherType => "query_string_type_continuation_token_mismatch",
            Self::LimitExceeded => "exceeded_entity_limit",
            Self::InvalidModel => "invalid_authorization_model",
            Self::InvalidStartTime => "invalid_start_time",
            Self::StoreNotFound => "store_id_not_found",
        }
    }

    pub fn error(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into(), is_malformed: false }
    }

    /// Returns the error for a malformed field.
    pub fn malformed(self, field: &str, problem: impl std::fmt::Display) -> Error {
        Error { code: self, message: format!("invalid `{field}`: {problem}"), is_malformed: true }
    }
}

impl Error {
    /// Replaces the code. The methods report the same mistake under different ones.
    pub fn coded(self, code: Code) -> Self {
        Self { code, ..self }
    }
}
