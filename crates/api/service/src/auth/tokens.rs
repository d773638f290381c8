//! Verifies a token, and distinguishes an invalid one from one that this node lacks the keys to judge.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use portcullis_identity::{Identity, Method, Presenter, jwt};
use portcullis_node::Node;

use super::{Authentication, describe};
use crate::{Error, reason};

/// How long a token with an unknown key waits for the issuer's keys. The refresher starts a fetch within a second.
const FETCH_WAIT_MAX: Duration = Duration::from_millis(2_500);
const FETCH_POLL: Duration = Duration::from_millis(50);

/// Why a credential was not accepted. The text contains no secret.
pub(super) enum Unverified {
    /// Every node refuses it.
    Invalid(String),
    /// Another node may accept it.
    Undecided(String),
}

impl Unverified {
    /// Converts to an error, with `invalid` for a credential that is at fault.
    pub(super) fn into_error(self, invalid: impl FnOnce(String) -> Error) -> Error {
        match self {
            Self::Invalid(why) => invalid(why),
            Self::Undecided(why) => reason::ISSUER_KEYS_UNAVAILABLE.error(why),
        }
    }
}

impl From<String> for Unverified {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl From<&str> for Unverified {
    fn from(why: &str) -> Self {
        Self::Invalid(why.to_owned())
    }
}

impl Authentication {
    /// Verifies a token. An unknown key may be new, so it is judged by a fresh key set. Answering "unavailable" at once
    /// instead would let anybody who invents a key ID make a proxy take the node out of service.
    pub(super) async fn verify_token(&self, token: &str, node: &Node) -> Result<Arc<Identity>, Unverified> {
        let verify = || self.tokens.verify(token, &node.wall(), |_| None);
        let mut verified = verify();
        if let Err(jwt::Error::UnknownKey { issuer, .. }) = &verified {
            if !Box::pin(self.await_fetch(issuer)).await {
                let why =
                    format!("the token names an unknown key, and the keys of `{issuer}` cannot be fetched: try again");
                return Err(Unverified::Undecided(why));
            }
            verified = verify();
        }
        verified.inspect(|identity| warn_of_unmapped_actor(identity)).map_err(|problem| match problem {
            jwt::Error::NoKeys { .. } => Unverified::Undecided(describe(&problem)),
            _ => Unverified::Invalid(describe(&problem)),
        })
    }

    /// Returns whether the issuer's keys were fetched again in time.
    async fn await_fetch(&self, issuer: &str) -> bool {
        let Some(trusted) = self.tokens.trusted().iter().find(|one| *one.issuer.issuer == *issuer) else {
            return false;
        };
        let before = trusted.keys.last_satisfied();
        let ticket = trusted.keys.demand();
        let fetched = async {
            while !trusted.keys.is_satisfied(ticket) {
                tokio::time::sleep(FETCH_POLL).await;
            }
        };
        // With a slow issuer, only the fetch that was already running ends in time. The node is healthy nevertheless.
        tokio::time::timeout(FETCH_WAIT_MAX, fetched).await.is_ok() || trusted.keys.last_satisfied() > before
    }
}

/// Warns once for each issuer. Only configured issuers get here, which bounds the set.
fn warn_of_unmapped_actor(identity: &Identity) {
    static WARNED: Mutex<BTreeSet<Arc<str>>> = Mutex::new(BTreeSet::new());
    if let (Presenter::Unmapped, Method::Jwt { issuer }) = (&identity.presenter, &identity.method)
        && WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(Arc::clone(issuer))
    {
        tracing::warn!(%issuer, "a token with `act` has all of its user's rights: give the issuer the `agent` setting");
    }
}
