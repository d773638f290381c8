//! The privilege-escalation check: a caller without `escalate` may grant only what it holds itself, or the roles that its rights name.

use portcullis_machine::{Precondition, Refusal};
use portcullis_model::{Object, PermissionName, RoleId, Subject, TenantId, Timestamp};
use portcullis_node::{Credential, DecideError, Holding, Right, WriteError};

use crate::call::CallContext;

#[derive(Clone)]
pub(crate) struct RequestedGrant {
    pub(crate) tenant: TenantId,
    pub(crate) role: RoleId,
    pub(crate) scope: Object,
    /// When the grant ends. The caller's own access must last as long.
    pub(crate) end: Timestamp,
}

impl CallContext {
    /// Prevents privilege escalation: the caller must hold everything that it grants. Returns the precondition under
    /// which it still does.
    pub(crate) async fn check_escalation(
        &self,
        requested: &RequestedGrant,
    ) -> Result<Option<Precondition>, WriteError> {
        let RequestedGrant { tenant, role, scope, end } = requested;
        let who = self.admission.actor.person();
        let over = self.admission.tenant().unwrap_or(tenant);
        let named = assigns(tenant, role);
        // Losing that right fails the precondition of the call's admission.
        if let Some(name) = named.clone()
            && self.node.auth().holds_named(&self.admission, name, tenant, self.deadline).await?
        {
            return Ok(None);
        }
        let or_named = named.map_or_default(|name| format!(" or `{name}`"));
        let keeps_right = match who {
            Subject::Object(who) => {
                let holder = (who, self.admission.groups());
                self.node.auth().holds_right(holder, Right::Grant, over, Some(*end), self.deadline).await?
            }
            Subject::Userset { .. } | Subject::Wildcard(_) => false,
        };
        match self.holding(requested, Some(*end)).await? {
            Holding::All(precondition) if keeps_right => return Ok(precondition),
            Holding::All(_) | Holding::Less => {}
            Holding::NoRole(revision) => {
                return Err(WriteError::Refused { revision, refusal: Refusal::RoleMissing(role.clone()) });
            }
        }
        Err(WriteError::RightLost(match self.holding(requested, None).await? {
            Holding::All(_) => format!(
                "a grant of role `{role}` on `{scope}` would outlast the access that lets `{who}` grant it: \
                 set an earlier end, or grant `{who}` the `escalate` permission on `tenant:{over}` in tenant \
                 `system`"
            ),
            Holding::Less | Holding::NoRole(_) => format!(
                "`{who}` cannot grant role `{role}` on `{scope}` because it, or its API key, does not hold \
                 all of the role's permissions there without a limit on their use: grant it `escalate`{or_named} on `tenant:{over}` in tenant \
                 `system`, or have another caller create the grant"
            ),
        }))
    }

    /// Returns whether the caller holds what it grants, now and up to `until` if that is given.
    async fn holding(&self, requested: &RequestedGrant, until: Option<Timestamp>) -> Result<Holding, DecideError> {
        let RequestedGrant { tenant, role, scope, .. } = requested;
        let who = self.admission.actor.person();
        let holds = async |scope| self.node.auth().holds_role(who, tenant, (role, scope), until, self.deadline).await;
        let is_of_system = *tenant == TenantId::system();
        let holding = match holds(scope).await? {
            // Permissions on `system` apply to all tenants.
            Holding::Less if is_of_system && is_tenant(scope) => holds(&Right::scope(tenant)).await?,
            holding => holding,
        };
        Ok(match holding {
            // An API key is limited to the role that it was created with.
            Holding::All(_) if is_of_system && !self.key_holds(role).await? => Holding::Less,
            holding => holding,
        })
    }

    pub(crate) async fn key_holds(&self, role: &RoleId) -> Result<bool, DecideError> {
        let (Some(Credential::Key(_, key)), Subject::Object(of)) =
            (self.admission.claim(), &self.admission.actor.caller)
        else {
            return Ok(true);
        };
        let key = Subject::Object(key.clone());
        let holding = self.node.auth().holds_role(&key, &TenantId::system(), (role, of), None, self.deadline).await?;
        Ok(matches!(holding, Holding::All(_)))
    }
}

/// Returns the right to grant one role, such as `assign_doctor`. The roles of `system` have none.
fn assigns(tenant: &TenantId, role: &RoleId) -> Option<PermissionName> {
    let name = format!("assign_{}", portcullis_openfga::name::escape(role.as_str()));
    name.parse().ok().filter(|_| *tenant != TenantId::system())
}

fn is_tenant(scope: &Object) -> bool {
    scope.object_type == Right::object_type()
}
