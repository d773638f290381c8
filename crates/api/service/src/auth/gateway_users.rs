//! Authenticates the users whose requests a gateway forwards.
//!
//! Anybody can send a request to a gateway, so a failure here is neither logged nor held against the gateway's address.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Once, PoisonError};

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_identity::certificate::Names;
use portcullis_identity::{Identity, api_key};
use portcullis_machine::Precondition;
use portcullis_model::TenantId;
use portcullis_node::{Admission, Node, RightsError};
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::tokens::Unverified;
use super::{Authentication, Callers, Entrance, Trusted, TrustedError, describe, proven};
use crate::{Error, Service, error, reason};

/// The maximum number of cached certificates. The cache is emptied when it is full.
const CACHED_CERTIFICATES_MAX: usize = 16_384;

/// What a user presented to a gateway. The gateway's configuration selects the kind, so a user cannot switch to another
/// identity by leaving one credential out.
#[derive(Clone, Copy)]
pub enum UserCredential<'a> {
    /// The value of the `Authorization` header, or nothing.
    Token(&'a [u8]),
    /// The client certificate and its intermediates in PEM or base64, percent-encoded or not, or nothing.
    Certificate(&'a [u8]),
}

/// The identities of verified certificates, by the SHA-256 of their forwarded text.
#[derive(Default)]
pub(super) struct CertificateCache(Mutex<HashMap<[u8; 32], Arc<Identity>>>);

impl Callers {
    /// Returns a separate configuration for the users of gateways, which raises the same alarms as this one.
    pub fn for_gateway_users(&self, trusted: &Trusted) -> Result<Self, TrustedError> {
        let alarms = self.current().map_or_default(|authentication| authentication.alarms.clone());
        Ok(Self(Some(Arc::new(ArcSwap::new(Authentication::with_alarms(trusted, None, alarms)?)))))
    }

    /// Like [`Callers::reload`], but nothing changes until the result is called.
    pub fn prepare_reload(&self, trusted: &Trusted) -> Result<impl FnOnce() + use<>, TrustedError> {
        let next = self.current().map(|previous| Authentication::new(trusted, Some(&previous))).transpose()?;
        let current = self.0.clone();
        Ok(move || {
            if let (Some(current), Some(next)) = (current, next) {
                current.store(next);
            }
        })
    }
}

impl Service {
    /// Verifies a user's credential, including its not-before time and the locks in `system`. No right is required.
    pub(crate) async fn admit_user(
        &self,
        credential: UserCredential<'_>,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Admission, Error> {
        static WARNED: Once = Once::new();
        // A node that can accept no credential of this kind is at fault, not the user.
        let authentication = self.gateway_users.current().filter(|authentication| match credential {
            UserCredential::Token(_) => !authentication.tokens.trusted().is_empty(),
            UserCredential::Certificate(_) => !authentication.authorities.is_empty(),
        });
        let Some(authentication) = authentication else {
            let message = "this node trusts no issuer of the users' credentials: name one in `--gateway-users-file`";
            // Envoy and nginx do not pass the message on.
            WARNED.call_once(|| tracing::warn!(why = message, "cannot answer a gateway"));
            return Err(reason::GATEWAY_NOT_CONFIGURED.error(message.to_owned()));
        };
        let identity = match credential {
            UserCredential::Token(header) => authentication.token_user(header, &self.node).await,
            UserCredential::Certificate(text) => authentication.certificate_user(text),
        };
        let identity = identity.map_err(|why| why.into_error(error::unauthenticated))?;
        let request = portcullis_node::Request {
            claim: proven(&identity, Entrance::Gateway),
            on_behalf_of: None,
            needs: &[],
            tenant: tenant.clone(),
        };
        let admission = self.node.auth().admit(request, deadline).await?;
        // Administrators are exempt from restrictions so that they can repair a tenant, which needs no gateway.
        let is_exempt = |condition: &Precondition| matches!(condition, Precondition::NotSuspended(it) if it.is_exempt);
        if let Some(agent) = admission.other_party()
            && self.node.auth().unsuspended(&admission).iter().any(is_exempt)
        {
            return Err(RightsError::Suspended(agent.subject.clone(), tenant.clone()).into());
        }
        Ok(admission)
    }
}

impl Authentication {
    async fn token_user(&self, header: &[u8], node: &Node) -> Result<Arc<Identity>, Unverified> {
        let parts = str::from_utf8(header).ok().and_then(|header| header.split_once(' '));
        let Some((_, token)) = parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) else {
            return Err("send one token, as `Authorization: Bearer TOKEN`".into());
        };
        let token = token.trim_start_matches(' ');
        if token.starts_with(api_key::PREFIX) {
            return Err("an API key is not accepted here, because it would reach the application: send a token".into());
        }
        self.verify_token(token, node).await
    }

    /// The gateway has verified that its client holds the certificate's key. The node checks the expiry.
    fn certificate_user(&self, text: &[u8]) -> Result<Arc<Identity>, Unverified> {
        let digest: [u8; 32] = Sha256::digest(text).into();
        let cache = || self.user_certificates.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&digest) {
            return Ok(Arc::clone(known));
        }
        let chain = chain(text).unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().ok_or("connect with a client certificate")?;
        if !portcullis_pki::tls::is_signed_by(&self.authorities, leaf, intermediates) {
            return Err("the certificate has expired or its CA is not trusted: connect with another one".into());
        }
        let names = Names::of(leaf).map_err(|problem| problem.to_string())?;
        let identity = Arc::new(self.certificates.identify(&names).map_err(|problem| describe(&problem))?);
        let mut cache = cache();
        if cache.len() >= CACHED_CERTIFICATES_MAX {
            cache.clear();
        }
        cache.insert(digest, Arc::clone(&identity));
        Ok(identity)
    }
}

/// Parses the percent-encoded PEM of Envoy and nginx, and the comma-separated base64 of Traefik and Caddy.
fn chain(text: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let text = percent_encoding::percent_decode(text).decode_utf8().ok()?;
    let text = text.replace("-----BEGIN CERTIFICATE-----", "").replace("-----END CERTIFICATE-----", ",");
    let text: String = text.split_whitespace().collect();
    text.split_terminator(',').map(|one| STANDARD.decode(one).ok().map(CertificateDer::from)).collect()
}
