//! Token verification errors.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use portcullis_model::{ContextError, Timestamp};

use super::algorithm::Algorithm;
use super::json::JsonError;
use crate::Sanitized;
use crate::template::FillError;

/// The reason a token is rejected. An error quotes only short names from the token, and reports claims only if the
/// signature is valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token is too long.
    #[error(
        "the token is {length} bytes long: the maximum is {TOKEN_BYTES_MAX}; configure the issuer to include \
     fewer claims"
    )]
    TooLong { length: usize },
    /// The token does not have three parts.
    #[error("the token is not a signed token in compact form: send the header, claims and signature, separated by `.`")]
    Parts,
    #[error("the {part} of the token is not base64url without padding: send the token as it was issued")]
    Base64 { part: Part },
    /// A part is not a JSON object with unique names.
    #[error("the {part} of the token cannot be read: {problem}")]
    Json { part: Part, problem: JsonError },
    #[error("the header of the token has no valid `{member}`, which must be a string")]
    Header { member: &'static str },
    /// The token is not an access token.
    #[error("the token is of type `{given}`: send one of type `JWT` or `at+jwt`")]
    Type { given: Sanitized },
    #[error("the token has extensions in `crit`, which are not supported: configure the issuer to omit them")]
    Critical,
    /// The algorithm is not supported.
    #[error(
        "the token is signed with `{given}`, which is not supported: sign with one of RS256, PS256, ES256, EdDSA and their longer forms"
    )]
    Algorithm {
        /// The algorithm in the header.
        given: Sanitized,
    },
    #[error("the token is signed with {algorithm}, which is not among the `algorithms` of `{issuer}`")]
    NotAllowed { algorithm: Algorithm, issuer: Arc<str> },
    /// The issuer is not configured.
    #[error(
        "the token is from the issuer `{given}`, which is not trusted: add this exact value to `issuers`, or \
         use another issuer"
    )]
    Issuer { given: Sanitized },
    /// The issuer's keys have not been fetched yet, or are older than `jwks-max-age`.
    #[error(
        "the keys of `{issuer}` have not been fetched yet, or are too old: try again, and check the node's log if this persists"
    )]
    NoKeys { issuer: Arc<str> },
    /// The key ID is not in the issuer's cached key set. This triggers a rate-limited refresh.
    #[error(
        "the token is signed with the key `{given}`, which `{issuer}` does not have: try again in a minute if it is new"
    )]
    UnknownKey { issuer: Arc<str>, given: Sanitized },
    /// The token has no key ID, and the issuer does not have exactly one key for the algorithm.
    #[error(
        "the token names no key, and `{issuer}` does not have exactly one for {algorithm}: configure the issuer \
     to add `kid`"
    )]
    NoKeyId { issuer: Arc<str>, algorithm: Algorithm },
    #[error("the token is signed with {algorithm}, which the key `{given}` of `{issuer}` does not support")]
    KeyKind {
        issuer: Arc<str>,
        /// The key ID.
        given: Sanitized,
        algorithm: Algorithm,
    },
    #[error("the signature of the token is wrong: it was modified or not issued by `{issuer}`")]
    Signature { issuer: Arc<str> },
    #[error("the token has no claim `{claim}`: configure the issuer to add it")]
    Missing { claim: String },
    #[error("the claim `{claim}` of the token is not {expected}: correct it at the issuer")]
    Claim { claim: String, expected: &'static str },
    /// The token is for another audience.
    #[error(
        "the token is for the audience {given}: request a token for one of the `audiences` configured in \
         Portcullis"
    )]
    Audience { given: Sanitized },
    #[error("the token expired at {expires}, and it may be {latest} by now: get a new one")]
    Expired {
        expires: Timestamp,
        /// The upper bound of the current time.
        latest: Timestamp,
    },
    /// The token is not valid yet.
    #[error(
        "the token is valid from {not_before}, and it is {latest} at most: wait, and check the clocks of \
         the node and the issuer"
    )]
    NotYet {
        not_before: Timestamp,
        /// The upper bound of the current time.
        latest: Timestamp,
    },
    /// The token's issue time is in the future.
    #[error(
        "the token was issued at {issued_at}, and it is {latest} at most: check the clocks of the node and the \
     issuer"
    )]
    Future {
        issued_at: Timestamp,
        /// The upper bound of the current time.
        latest: Timestamp,
    },
    #[error("the subject's tokens issued before {not_before} were invalidated: get a new one")]
    Void { not_before: Timestamp },
    /// The subject's email address is not verified.
    #[error(
        "the subject is derived from the claim `email`, and `email_verified` is not true: verify the address \
         at the issuer or, with Entra, add the optional claim `xms_edov`"
    )]
    EmailNotVerified,
    #[error("the token has no valid subject")]
    Subject(#[source] FillError),
    /// Accepting the token would give an agent its user's rights.
    #[error("the token's claim `{claim}` names no valid agent: {why}")]
    Agent { claim: String, why: &'static str },
    /// A group name does not map to a valid object. Skipping it could allow access that is denied to the group's
    /// members.
    #[error("the token has an invalid group name: rename the group at the issuer, or configure the issuer to omit it")]
    Group(#[source] FillError),
    /// The issuer omitted the groups from the token and expects them to be fetched separately.
    #[error(
        "the groups are not in the token, which has `_claim_names` or `hasgroups` instead: configure the \
         issuer to include the claim `{claim}`"
    )]
    GroupsElsewhere { claim: String },
    #[error("the claims of the token are not a valid context for conditions")]
    Context(#[source] ContextError),
    /// The token has no issue time, but the issuer has a maximum age.
    #[error(
        "the token has no `iat`, and `{issuer}` is configured with `max-age` {max_age:?}: configure the issuer to \
     add it"
    )]
    NoAge { issuer: Arc<str>, max_age: Duration },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The token is malformed or forged and will never be accepted.
    Invalid,
    /// The token was or will be valid at another time.
    Untimely,
    /// The token cannot be verified yet. It may be accepted later, so the caller is not at fault.
    Undecided,
}

pub const TOKEN_BYTES_MAX: usize = 16 * 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Header,
    Claims,
    Signature,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header => "header",
            Self::Claims => "claims",
            Self::Signature => "signature",
        })
    }
}

impl Error {
    pub fn kind(&self) -> Kind {
        match self {
            Self::TooLong { .. }
            | Self::Parts
            | Self::Base64 { .. }
            | Self::Json { .. }
            | Self::Header { .. }
            | Self::Type { .. }
            | Self::Critical
            | Self::Algorithm { .. }
            | Self::NotAllowed { .. }
            | Self::Issuer { .. }
            | Self::NoKeyId { .. }
            | Self::KeyKind { .. }
            | Self::Signature { .. }
            | Self::Missing { .. }
            | Self::Claim { .. }
            | Self::Audience { .. }
            | Self::EmailNotVerified
            | Self::Subject(_)
            | Self::Agent { .. }
            | Self::Group(_)
            | Self::GroupsElsewhere { .. }
            | Self::Context(_)
            | Self::NoAge { .. } => Kind::Invalid,
            Self::Expired { .. } | Self::NotYet { .. } | Self::Future { .. } | Self::Void { .. } => Kind::Untimely,
            // Inventing a key ID reveals nothing to an attacker, whereas a real new key has many legitimate callers.
            Self::NoKeys { .. } | Self::UnknownKey { .. } => Kind::Undecided,
        }
    }
}
