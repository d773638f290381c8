//! What the console needs to keep users signed in. A session holds the user's own credential and adds no right.

use std::sync::Arc;

use portcullis_identity::jwt::SignInClient;
use portcullis_model::Timestamp;
use portcullis_node::{AdministerError, Right};
use portcullis_pki::ClusterKey;
use portcullis_wire::{self as wire, v1};

use crate::{Call, Error, Request, Service, error};

/// The user of a valid session.
pub struct SessionUser {
    pub subject: String,
    /// The requested tenant, or the default tenant of the user's credential.
    pub tenant: String,
    /// The user's rights over that tenant.
    pub rights: Vec<&'static str>,
}

impl Service {
    /// Verifies the credential of a session that began at `began`. The session has ended if the error is
    /// `UNAUTHENTICATED` or `PERMISSION_DENIED`.
    pub async fn verify_session(
        &self,
        request: Request<v1::WhoAmIRequest>,
        began: Timestamp,
    ) -> Result<SessionUser, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let checked = call.node.auth().check_session(&call.admission, &tenant, began, call.deadline).await;
        checked.map_err(|problem| call.record_failure(error::rights(&problem)))?;
        let mut rights = Vec::new();
        for right in Right::ALL {
            if call.has(std::slice::from_ref(right), &tenant).await? {
                rights.push(right.as_str());
            }
        }
        Ok(SessionUser { subject: call.admission.actor.person().to_string(), tenant: tenant.to_string(), rights })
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
