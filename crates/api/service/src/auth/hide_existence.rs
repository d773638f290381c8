//! Hides the existence of a tenant's data from callers without `read`, in the self-service calls that any caller may
//! make.
//!
//! INVARIANT: an unauthorized caller is rejected before anything is proposed. A refusal by the state machine reveals
//! information about the tenant, and even a refused write uses the tenant's quota and idempotency records.

use portcullis_model::{GrantId, TenantId};
use portcullis_node::{Concern, Right};

use crate::call::CallContext;
use crate::{Error, error};

/// Error reasons that reveal whether something exists.
const REVEALING_REASONS: [&str; 9] = [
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

/// The reason and message that callers without `read` get instead of the details of a lock.
pub(crate) const LOCKED: (&str, &str) =
    ("LOCKED", "a lock or a deactivation denies this operation: retry once it is lifted");

impl CallContext {
    /// Rejects a caller that cannot read the tenant and is not a party to the resource in question.
    pub(crate) async fn check_concerned(&self, tenant: &TenantId, concern: Concern<'_>) -> Result<(), Error> {
        let source = self.source(tenant, None).await?;
        // Tested first, so that a party's write does not depend on a right that it does not need.
        let concerns = self.node.reads().concerns(&source, tenant, concern, self.admission.actor.person());
        if matches!(concerns, Ok(true)) || self.has(&[Right::Read], tenant).await? {
            return Ok(());
        }
        Err(concerns.map_or_else(|problem| error::view(&problem), |_| self.nothing_there(tenant)))
    }

    /// Returns whether the response to a write may show a request or a grant: the caller reads the tenant, or is a party to it.
    pub(crate) async fn may_see(&self, tenant: &TenantId, id: &GrantId) -> bool {
        let is_party =
            |source| self.node.reads().concerns(&source, tenant, Concern::Access(id), self.admission.actor.person());
        self.may_read(tenant).await
            || self.source(tenant, None).await.is_ok_and(|source| matches!(is_party(source), Ok(true)))
    }

    /// Returns `error`, or, if the caller cannot read the tenant, an error that does not reveal what exists.
    pub(crate) async fn hide_existence(&self, tenant: &TenantId, error: Error) -> Error {
        let code = error.details().code;
        let reason = error.details().reason.clone().unwrap_or_default();
        let (locked, unnamed) = LOCKED;
        let is_revealed = reason != locked && !REVEALING_REASONS.contains(&reason.as_str());
        if !self.admission.is_proven() || is_revealed {
            return error;
        }
        match self.has(&[Right::Read], tenant).await {
            Ok(true) => error,
            Ok(false) if reason == locked => Error::new(code, locked, unnamed.to_owned()),
            Ok(false) => self.nothing_there(tenant),
            Err(problem) => problem,
        }
    }

    fn nothing_there(&self, tenant: &TenantId) -> Error {
        let who = self.admission.actor.person();
        self.denied(format!("the resource does not exist in tenant `{tenant}`, or `{who}` has no access to it"))
    }
}
