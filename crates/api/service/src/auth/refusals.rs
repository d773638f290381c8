//! Records, logs and counts the calls that are refused for lack of rights.

use std::net::IpAddr;

use portcullis_model::{Actor, TenantId, Verified};
use portcullis_node::{Credential, Node, RefusedCall, RightsError};
use tokio::time::Instant;

use crate::{Error, Request, RequiresPermissions, meter};

/// The maximum length of a recorded error message, in characters.
const MESSAGE_CHARS_MAX: usize = 512;

/// What a refusal records about a request besides its caller.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    /// The Rust name of the message type.
    message_type: &'static str,
    source: Option<IpAddr>,
}

impl Origin {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let source = request.connection.as_ref().and_then(|connection| connection.from);
        Self { message_type: std::any::type_name::<T>(), source }
    }

    pub(crate) fn with_message(self, message: &dyn RequiresPermissions) -> Self {
        Self { message_type: message.type_name(), ..self }
    }

    /// Records `error` if it refuses an authenticated caller for lack of rights.
    pub(crate) fn refused(self, node: &Node, actor: &Actor, tenant: Option<&TenantId>, error: &Error) {
        if let Some(tenant) = tenant
            && is_refusal(error)
        {
            let on_behalf_of = actor.on_behalf_of.as_ref().map(ToString::to_string);
            self.record(node, actor.caller.to_string(), on_behalf_of, actor.verified, tenant, error);
        }
    }

    /// Like [`Origin::refused`], for a request that was not admitted.
    pub(crate) async fn not_admitted(
        self,
        node: &Node,
        request: portcullis_node::Request,
        problem: RightsError,
        error: &Error,
        deadline: Instant,
    ) {
        if !is_refusal(error) {
            return;
        }
        let on_behalf_of = request.on_behalf_of.as_ref().map(ToString::to_string);
        let (caller, verified) = match (&request.claim, problem) {
            (Credential::Proven { subject, verified, .. }, _) => (subject.to_string(), *verified),
            (Credential::Key(id, _), RightsError::Missing { who, .. } | RightsError::Locked(who, _))
                if on_behalf_of.is_none() =>
            {
                (who.to_string(), Verified::ApiKey(*id))
            }
            (Credential::Key(id, _), _) => {
                let id = *id;
                let alone = portcullis_node::Request { on_behalf_of: None, needs: &[], ..request.clone() };
                let owner =
                    node.auth().admit(alone, deadline).await.map(|admission| admission.actor.caller.to_string());
                (owner.unwrap_or_else(|_| Verified::ApiKey(id).to_string()), Verified::ApiKey(id))
            }
        };
        self.record(node, caller, on_behalf_of, verified, &request.tenant, error);
    }

    fn record(
        self,
        node: &Node,
        caller: String,
        on_behalf_of: Option<String>,
        verified: Verified,
        tenant: &TenantId,
        error: &Error,
    ) {
        let method = method(self.message_type);
        meter::not_authorized(method);
        let call = RefusedCall {
            time: node.wall().reading,
            revision: node.visible(),
            tenant: tenant.clone(),
            caller,
            on_behalf_of,
            verified: verified.to_string(),
            source: self.source,
            method,
            message: error.details().message.chars().take(MESSAGE_CHARS_MAX).collect(),
            suppressed: 0,
        };
        if node.auth().record_refused_call(&call) {
            let RefusedCall { caller, on_behalf_of, verified, source, message: why, .. } = call;
            let source = source.map(tracing::field::display);
            tracing::warn!(%tenant, %caller, on_behalf_of, %verified, source, method, why, "call refused for lack of rights");
        }
    }
}

fn is_refusal(error: &Error) -> bool {
    error.details().reason.as_deref() == Some("PERMISSION_DENIED")
}

/// Returns the name of the method that takes a message type. The monitoring endpoint has no message.
fn method(message_type: &'static str) -> &'static str {
    let name = message_type.trim_end_matches('>').rsplit("::").next().unwrap_or_default();
    name.strip_suffix("Request").unwrap_or(if name == "()" { "Monitoring" } else { name })
}

#[cfg(test)]
mod tests {
    use std::any::type_name;

    use portcullis_wire::v1;

    use super::method;

    #[test]
    fn methods_are_named_after_their_messages() {
        assert_eq!(method(type_name::<v1::CreateAccessRequestRequest>()), "CreateAccessRequest");
        assert_eq!(method(type_name::<crate::Streamed<v1::ImportRelationshipsRequest>>()), "ImportRelationships");
        assert_eq!(method(type_name::<()>()), "Monitoring");
        assert_eq!(method("kubernetes::DelegatedCheck"), "DelegatedCheck");
    }
}
