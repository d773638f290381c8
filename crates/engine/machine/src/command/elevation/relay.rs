//! The right to pass on both a request and its approvals, as a chat bot does.
//!
//! The state machine decides it, because a strict entitlement asks again about the callers of earlier approvals.
//!
//! INVARIANT: a caller is a relay only if a check in `system` allows `relay` on `entitlement:TENANT/ID`, for the caller or for a
//! group in its token.

use portcullis_model::{AccessRequest, Actor, Grant, GrantFilter, Object, Revision, Subject, TenantId, limit};

use super::effective_permissions;
use crate::command::Context;
use crate::invariant::admission;
use crate::membership::{Bound, Graph};
use crate::{Read, State, old_rules};

pub(crate) const RELAY: &str = "entitlement#relay";
const EVERY_PERMISSION: &str = "entitlement#*";

/// The right to relay for one entitlement.
pub(crate) struct Right<'a, 'b, S> {
    pub(crate) context: &'a Context<'b, S>,
    pub(crate) scope: Object,
    /// An older grant was meant for a deleted tenant of the same name. A shard may copy a tenant together with a later grant.
    tenant_created: Revision,
}

/// Returns whether the caller of `actor`, with these groups in its token, is a relay of the request's entitlement.
pub(super) fn is_relay<S: State>(
    context: &Context<'_, S>,
    actor: &Actor,
    groups: &[Object],
    request: &AccessRequest,
) -> Read<bool> {
    let Context { state, tenant, .. } = *context;
    let Ok(scope) = format!("entitlement:{tenant}/{}", request.entitlement).parse() else { return Ok(false) };
    let Some(created) = state.tenant(tenant)?.map(|tenant| tenant.created) else { return Ok(false) };
    // A move revokes the older grants, and translates the tenant's revision.
    let tenant_created = if state.arrival(tenant)?.is_some() { Revision::default() } else { created };
    let right = Right { context, scope, tenant_created };
    if context.version < old_rules::RELAY_AS_RIGHT {
        return old_rules::relay::is_held(&right, &actor.caller);
    }
    right.is_held(actor, groups)
}

impl<S: State> Right<'_, '_, S> {
    fn is_held(&self, actor: &Actor, groups: &[Object]) -> Read<bool> {
        let Context { state, clock, .. } = *self.context;
        let Subject::Object(caller) = &actor.caller else { return Ok(false) };
        let system = TenantId::system();
        let graph = Graph::stored(self.context, &system)?.with_token_groups(groups);
        let alone = Actor { on_behalf_of: None, ..actor.clone() };
        if admission::restricted_in(self.context, &system, &alone, groups)?.is_some()
            || graph.lock_on_resource(&*state.locks(&system)?, &self.scope)?.is_some()
        {
            return Ok(false);
        }
        for scope in std::iter::once(self.scope.clone()).chain(graph.ancestors(&self.scope)?) {
            for grant in self.grants(None, scope)? {
                if grant.window.start.is_none_or(|start| start <= clock.earliest())
                    && graph.admits(caller, [&grant.subject])?
                    && graph.is_within(&self.scope, &|outer| *outer == grant.scope, Bound::Lower)?
                    && effective_permissions(&grant.role, |role| state.role(&system, role))?
                        .iter()
                        .any(|named| [RELAY, EVERY_PERMISSION].contains(&named.to_string().as_str()))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the grants on a scope of `system` that are neither void, dormant nor over.
    pub(crate) fn grants(&self, subject: Option<Subject>, scope: Object) -> Read<Vec<Grant>> {
        let Context { state, clock, .. } = *self.context;
        let filter = GrantFilter { subject, role: None, scope: Some(scope) };
        let mut grants = state.live_grants(&TenantId::system(), &filter, limit::ENDED_BY_FILTER_MAX)?;
        grants.retain(|grant| {
            grant.created >= self.tenant_created
                && grant.state.gives()
                && grant.window.end.is_none_or(|end| clock.latest() < end)
        });
        Ok(grants)
    }
}
