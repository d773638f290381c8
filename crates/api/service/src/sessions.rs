//! What the console needs to keep users signed in. A session holds the user's own credential and adds no right.
//!
//! Signing out is recorded as a not-before time, so it is in force on every node and in every shard when it is acknowledged, and
//! survives a restore. Those times never expire. To bound their number, each user has [`SLOTS`] of them, which its sessions share.

use std::sync::Arc;

use portcullis_identity::jwt::SignInClient;
use portcullis_machine::idp::AdvanceNotBefore;
use portcullis_model::{Object, Subject, TenantId, Timestamp};
use portcullis_node::{AdministerError, Admission, Right};
use portcullis_pki::ClusterKey;
use portcullis_wire::{self as wire, v1};
use sha2::{Digest, Sha256};

use crate::{Call, Code, Error, Request, Service, error};

/// The number of not-before times for the sessions of one user. Signing out also ends the user's earlier sessions in the same slot.
const SLOTS: i64 = 1_024;
/// How far a session's mark precedes its beginning. The leader would lower a mark that is ahead of its own clock.
const MARK_LEAD_MS: u64 = 3_600_000;

/// Identifies a session. The console takes it from a cookie that only this cluster can have written.
#[derive(Clone, Copy)]
pub struct SessionId<'a> {
    /// The user as of the sign-in, or empty while that is being verified.
    pub subject: &'a str,
    pub began: Timestamp,
}

impl SessionId<'_> {
    /// The session has ended if the not-before time of its slot is at or after this time.
    fn mark(self) -> Timestamp {
        self.began.minus_ms(MARK_LEAD_MS)
    }
}

/// The user of a valid session.
pub struct SessionUser {
    pub subject: String,
    /// The requested tenant, or the default tenant of the user's credential.
    pub tenant: String,
    /// The user's rights over that tenant.
    pub rights: Vec<&'static str>,
}

impl Service {
    /// Verifies the credential of a session. The session has ended if the error is
    /// `UNAUTHENTICATED` or `PERMISSION_DENIED`.
    pub async fn verify_session(
        &self,
        request: Request<v1::WhoAmIRequest>,
        session: SessionId<'_>,
    ) -> Result<SessionUser, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let signed_out = call.node.auth().not_before(&self.slot(session)?, call.deadline).await;
        if signed_out.map_err(|problem| call.record_failure(error::decide(&problem)))? >= Some(session.mark()) {
            return Err(error::unauthenticated("it was signed out".to_owned()));
        }
        let checked = call.node.auth().check_session(&call.admission, &tenant, session.began, call.deadline).await;
        checked.map_err(|problem| call.record_failure(error::rights(&problem)))?;
        let mut rights = Vec::new();
        for right in Right::ALL {
            if call.has(std::slice::from_ref(right), &tenant).await? {
                rights.push(right.as_str());
            }
        }
        Ok(SessionUser { subject: call.admission.actor.person().to_string(), tenant: tenant.to_string(), rights })
    }

    /// Ends a session on every node. `request` has the session's credential.
    pub async fn end_session(&self, request: Request<()>, session: SessionId<'_>) -> Result<(), Error> {
        let system = TenantId::system();
        let Request { headers, connection, .. } = request.clone();
        let message = v1::WhoAmIRequest { tenant: system.to_string() };
        let mut call = match Call::new(self, Request { headers, connection, message }).await {
            Ok(call) => call.split().0,
            // The session of a locked user would otherwise work again once the lock is removed.
            Err(error) if error.details().code == Code::PermissionDenied => {
                Call::unauthenticated(&self.node, request, wire::field::<Subject>("subject", session.subject)?)?
                    .split()
                    .0
            }
            // An invalid credential has ended the session already.
            Err(error) if error.details().code == Code::Unauthenticated => return Ok(()),
            Err(error) => return Err(error),
        };
        let subject = self.slot(session)?;
        // A copy of the cookie must not be able to fill the log.
        if call.node.auth().published_not_before(&subject) >= Some(session.mark()) {
            return Ok(());
        }
        // The user's name must not leave the shard of its tenant.
        if self.is_sharded() {
            call.admission = Admission::assumed(Subject::Object(subject.clone()));
        }
        let idempotency_key = call.node.process().new_key().to_string();
        let options =
            v1::WriteOptions { reason: "Signed out of the console".to_owned(), idempotency_key, ..<_>::default() };
        call.write(system, Some(&options), AdvanceNotBefore { subject, time: session.mark() }).await.map(drop)
    }

    /// Returns the object whose not-before time ends a session. It is keyed, so that it leaves no name to erase.
    fn slot(&self, session: SessionId<'_>) -> Result<Object, Error> {
        let user = Sha256::new().chain_update(session.subject).chain_update(self.cookie_key()?).finalize();
        let slot = session.began.0.rem_euclid(SLOTS);
        Ok(wire::field("session", &format!("console_session:{}-{slot}", wire::page_token(Some(&user[..12]))))?)
    }

    /// Returns the address at which users open the console, without the final `/ui/`.
    pub fn console_url(&self) -> Option<&str> {
        self.post.console_url()
    }

    /// Returns the key that encrypts cookies. It is the same on every node, and changes when the cluster is restored.
    pub fn cookie_key(&self) -> Result<[u8; 32], Error> {
        let cluster = self.node.cluster().ok_or_else(|| error::administer(&AdministerError::NotInitialised))?;
        Ok(ClusterKey::of(self.credentials.as_ref(), cluster).derive(cluster, "console cookies"))
    }

    /// Returns the clients with which users can sign in at the trusted issuers.
    pub fn sign_in_clients(&self) -> Vec<Arc<SignInClient>> {
        self.callers.sign_in_clients()
    }

    pub fn requires_credentials(&self) -> bool {
        self.callers.are_authenticated()
    }

    pub fn wall_time(&self) -> Timestamp {
        self.node.wall().reading
    }
}
