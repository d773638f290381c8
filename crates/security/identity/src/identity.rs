//! The identity of an authenticated caller.

use std::sync::Arc;

use portcullis_model::{Clock, Context, Object, Timestamp};

use crate::api_key::KeyId;

/// A caller's identity and how it was authenticated. It does not determine the caller's permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The caller. It is a single object, never a wildcard or a userset.
    pub subject: Object,
    /// The groups that the issuer asserts for the caller, in the original order and without duplicates.
    pub groups: Vec<Object>,
    /// Authentication attributes available to conditions.
    pub context: Context,
    /// The kind of credential.
    pub method: Method,
    /// The credential's issue time, if it has one.
    pub issued_at: Option<Timestamp>,
    pub expires: Option<Timestamp>,
    pub presenter: Presenter,
}

/// The party that presents a subject's credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presenter {
    Subject,
    /// An agent acts for the subject. The groups and the context are still the subject's.
    Agent(Object),
    /// The token has `act`, but its issuer has no `agent` setting, so it counts as the subject's own.
    Unmapped,
}

/// The credential that a caller presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Method {
    /// A certificate whose chain the TLS library has verified.
    Certificate {
        /// The name that was mapped to the subject, as it appears in the certificate.
        name: String,
    },
    ApiKey {
        id: KeyId,
    },
    /// A signed token.
    Jwt {
        issuer: Arc<str>,
    },
}

impl Identity {
    /// Returns whether the credential may have expired, allowing for the clock's error bound.
    pub fn is_expired(&self, clock: &Clock) -> bool {
        self.expires.is_some_and(|expires| clock.latest() >= expires)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_expires_at_the_upper_bound_of_the_clock() {
        let identity = Identity {
            subject: "user:alice".parse().unwrap(),
            groups: Vec::new(),
            context: Context::default(),
            method: Method::Jwt { issuer: "https://example.com".into() },
            issued_at: None,
            presenter: Presenter::Subject,
            expires: Some(Timestamp(1_000)),
        };
        for (reading, error_ms, expired) in [(999, 0, false), (1_000, 0, true), (899, 100, false), (900, 100, true)] {
            let clock = Clock { reading: Timestamp(reading), error_ms };
            assert_eq!(identity.is_expired(&clock), expired, "{reading} {error_ms}");
            assert!(!Identity { expires: None, ..identity.clone() }.is_expired(&clock));
        }
    }
}
