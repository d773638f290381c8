//! A caller that is authenticated before the tenant of its call is known.
//!
//! Acting for another subject needs `impersonate` over the tenant in which the call needs rights. Until that tenant is known, the
//! caller is only itself, and can neither read nor write for the other.

use portcullis_model::{Actor, Object, Subject, TenantId};
use portcullis_node::{Right, RightsError};

use super::{Call, CallContext, with_leader_hint};
use crate::auth::required_permissions::RequiresPermissions;
use crate::auth::{AS, named};
use crate::{Error, Request, Service, error};

/// An authenticated caller, and the subject that it wants to act for.
pub(crate) struct Caller {
    /// The call of the caller itself.
    pub(crate) own: CallContext,
    on_behalf_of: Option<Object>,
}

impl Caller {
    /// Authenticates the caller of a request that requires no right by itself. The deadline is that of a stream.
    pub(crate) async fn new<T: RequiresPermissions>(
        service: &Service,
        mut request: Request<T>,
    ) -> Result<(Self, T), Error> {
        // Without authentication, the header names the caller.
        let on_behalf_of = if service.callers.are_authenticated() { named(&request.headers)? } else { None };
        if on_behalf_of.is_some() {
            std::sync::Arc::make_mut(&mut request.headers).remove(AS);
        }
        let (own, message) = Call::streamed(service, request).await?.split();
        Ok((Self { own, on_behalf_of }, message))
    }

    pub(crate) async fn needing(&self, rights: &'static [Right], tenant: &TenantId) -> Result<CallContext, Error> {
        self.admit(rights, tenant).await.map_err(|problem| {
            let CallContext { node, admission, origin, .. } = &self.own;
            let on_behalf_of = self.on_behalf_of.clone().map(Subject::Object);
            let error = error::rights(&problem);
            origin.refused(node, &Actor { on_behalf_of, ..admission.actor.clone() }, Some(tenant), &error);
            with_leader_hint(node, error)
        })
    }

    /// Like [`Caller::needing`], but returns `None` and records no refusal if a right is missing.
    pub(crate) async fn having(
        &self,
        rights: &'static [Right],
        tenant: &TenantId,
    ) -> Result<Option<CallContext>, Error> {
        match self.admit(rights, tenant).await {
            Ok(call) => Ok(Some(call)),
            Err(problem) if problem.is_denial() => Ok(None),
            Err(problem) => Err(self.own.record_failure(error::rights(&problem))),
        }
    }

    async fn admit(&self, rights: &'static [Right], tenant: &TenantId) -> Result<CallContext, RightsError> {
        let CallContext { node, admission, deadline, .. } = &self.own;
        let admission =
            node.auth().admit_as(admission, self.on_behalf_of.clone(), rights, tenant.clone(), *deadline).await?;
        Ok(CallContext { admission, ..self.own.clone() })
    }
}
