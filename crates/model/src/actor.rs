//! The identity that performs an operation.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use crate::name::{IdempotencyKey, Reason};
use crate::{KeyId, Subject};

/// The identity that a call runs as.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor {
    /// The subject that made the call.
    pub caller: Subject,
    /// The subject that a trusted service is impersonating, if any.
    pub on_behalf_of: Option<Subject>,
    /// How the caller was authenticated.
    pub verified: Verified,
}

impl Actor {
    /// Returns the subject that the action is attributed to: the impersonated subject if there is one, and otherwise
    /// the caller.
    pub fn person(&self) -> &Subject {
        self.on_behalf_of.as_ref().unwrap_or(&self.caller)
    }
}

/// How a caller was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Verified {
    /// The node itself acted, for example to start or end a grant or to change cluster membership.
    Internal,
    /// The caller asserted its identity on a listener that runs without authentication.
    Assumed,
    /// The caller presented an API key.
    ApiKey(KeyId),
    /// The caller presented a client certificate.
    Certificate,
    /// The caller presented a token from a trusted issuer.
    Token,
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Internal => f.write_str("internal"),
            Self::Assumed => f.write_str("assumed"),
            Self::ApiKey(id) => write!(f, "api-key:{id}"),
            Self::Certificate => f.write_str("certificate"),
            Self::Token => f.write_str("token"),
        }
    }
}
