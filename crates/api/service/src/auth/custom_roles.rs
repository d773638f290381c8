//! Authorizes changes of roles. For custom roles, `define_roles` stands in for `define` and `escalate`.

use portcullis_machine::{Fact, Observed, is_custom_role};
use portcullis_model::{RoleId, TenantId};
use portcullis_node::Right;
use portcullis_wire as wire;

use crate::Error;
use crate::call::{Call, CallContext};

/// The rights that write any role.
pub(crate) const WRITES_ROLES: &[Right] = &[Right::Define, Right::Escalate];

/// A change of nothing but roles.
pub(crate) struct RoleChange {
    /// The ids as the caller gave them.
    pub(crate) ids: Vec<String>,
    pub(crate) sets_elevated_only: bool,
    /// The rights that allow it for any role.
    pub(crate) rights: &'static [Right],
}

impl RoleChange {
    pub(crate) fn write(id: &str, sets_elevated_only: bool) -> Self {
        Self { ids: vec![id.to_owned()], sets_elevated_only, rights: WRITES_ROLES }
    }

    pub(crate) fn delete(id: &str) -> Self {
        Self { ids: vec![id.to_owned()], sets_elevated_only: false, rights: &[Right::Define] }
    }

    pub(crate) async fn authorize<T>(self, call: Call<T>, tenant: &TenantId) -> Result<Call<T>, Error> {
        if call.has(self.rights, tenant).await? {
            return call.needing(self.rights, tenant).await;
        }
        if let Some(other) = self.ids.iter().find(|id| !is_custom_role(tenant, id)) {
            if call.has(&[Right::DefineRoles], tenant).await? {
                let limit =
                    format!("covers only ids that begin with `custom/`, outside `system`, and not `{other:.130}`");
                return Err(self.denied(&call, &limit));
            }
            return call.needing(self.rights, tenant).await;
        }
        let call = call.needing(&[Right::DefineRoles], tenant).await?;
        self.rely_on_independence(&call.context, tenant).await?;
        Ok(call)
    }

    async fn rely_on_independence(&self, call: &CallContext, tenant: &TenantId) -> Result<(), Error> {
        if self.sets_elevated_only {
            return Err(self.denied(call, "cannot make a role elevated-only"));
        }
        // The fact is read from the present state, which must not be stale.
        call.source(tenant, None).await?;
        let ids = self.ids.iter().map(|id| wire::field("id", id)).collect::<Result<Vec<RoleId>, _>>()?;
        let fact = |ids: &[RoleId]| Fact::CustomRoles(ids.iter().cloned().collect());
        let holds = |ids: &[RoleId]| call.node.reads().is_true(&Observed { tenant: tenant.clone(), fact: fact(ids) });
        if holds(&ids)? {
            call.rely_on(tenant, fact(&ids));
            return Ok(());
        }
        // Each test reads all entitlements, so the role to name is found by bisection.
        let mut suspects = ids.as_slice();
        while suspects.len() > 1 {
            let (first, second) = suspects.split_at(suspects.len() / 2);
            suspects = if holds(first)? { second } else { first };
        }
        let limit = format!(
            "does not cover `{}`, because it or a role that inherits it is elevated-only, is named by an entitlement or a \
             separation, or is outside `custom/`",
            suspects[0]
        );
        Err(self.denied(call, &limit))
    }

    fn denied(&self, call: &CallContext, limit: &str) -> Error {
        let rights: Vec<&str> = self.rights.iter().map(|right| right.as_str()).collect();
        call.denied(format!("`define_roles` {limit}: have a caller with `{}` make this change", rights.join("` and `")))
    }
}
