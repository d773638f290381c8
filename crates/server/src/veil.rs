//! Calls that anybody may make about what is its own, and what those who may not read the tenant are told there.
//!
//! INVARIANT: a stranger is turned away before anything is proposed. What the machine refuses tells of the tenant, and even a refused
//! write takes of the tenant's quota, and of the outcomes that it remembers for retries.

use portcullis_model::{Right, TenantId};
use portcullis_node::Concern;
use tonic::Status;
use tonic_types::StatusExt;

use crate::call::Call;
use crate::{entitlements, error};

/// Reasons from which one could tell what exists.
const TELLING: [&str; 9] = [
    "TENANT_NOT_FOUND",
    "ENTITLEMENT_NOT_FOUND",
    "NOT_ENTITLED",
    "REQUEST_NOT_FOUND",
    "REQUEST_CLOSED",
    "NOT_REQUESTER",
    "GRANT_NOT_FOUND",
    "GRANT_ENDED",
    "NOT_HOLDER",
];

/// What those who may not read a tenant are told of a lock there, in place of which it is.
pub(crate) const LOCKED: (&str, &str) = ("LOCKED", "a lock denies it: this is possible again once the lock is gone");

impl<T> Call<T> {
    /// Turns away a caller that may not read the tenant, and has no part in what the call is about.
    pub(crate) async fn check_concerned(&self, tenant: &TenantId, concern: Concern<'_>) -> Result<(), Status> {
        if self.has(&[Right::Read], tenant).await? {
            return Ok(());
        }
        let source = self.source(None).await?;
        match self.node.concerns(&source, tenant, concern, self.admission.actor.person()) {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.nothing_there(tenant)),
            Err(problem) => Err(entitlements::membership(&problem)),
        }
    }

    /// The same error, or one that does not tell whether something exists, if its caller may not read the tenant.
    pub(crate) async fn veiled(&self, tenant: &TenantId, status: Status) -> Status {
        let reason = status.get_details_error_info().map(|info| info.reason).unwrap_or_default();
        let (locked, unnamed) = LOCKED;
        let is_told = reason != locked && !TELLING.contains(&reason.as_str());
        if !self.admission.is_proven() || is_told {
            return status;
        }
        match self.has(&[Right::Read], tenant).await {
            Ok(true) => status,
            Ok(false) if reason == locked => error::status(status.code(), locked, unnamed.to_owned()),
            Ok(false) => self.nothing_there(tenant),
            Err(problem) => problem,
        }
    }

    fn nothing_there(&self, tenant: &TenantId) -> Status {
        let who = self.admission.actor.person();
        error::denied(format!("there is nothing of the kind in tenant `{tenant}` that is for `{who}`"))
    }
}
