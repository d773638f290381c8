//! `portcullis.v1.Roles`.

use portcullis_machine::Outcome;
use portcullis_machine::command::{CreateRole, UpdateRole};
use portcullis_machine::elevation::{Elevation, RoleContents, WriteRole};
use portcullis_model::{Role, RoleId, TenantId};
use portcullis_node::{Action, Source};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service, error, paging};

#[expect(missing_docs, reason = "each method is documented as an RPC in the proto files")]
impl Service {
    pub async fn create_role(&self, request: Request<v1::CreateRoleRequest>) -> Result<v1::CreateRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id = wire::field("id", &call.message.id).map_err(error::field)?;
        let permissions = wire::fields("permissions", &call.message.permissions).map_err(error::field)?;
        let inherits = wire::fields("inherits", &call.message.inherits).map_err(error::field)?;
        let action = if call.message.elevated_only {
            write(RoleContents::New(CreateRole { id, permissions, inherits }), true)
        } else {
            Action::CreateRole { id, permissions, inherits }
        };
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action).await?;
        let position = Some(position(&self.node, &written));
        let (role, _) = role(written.outcome)?;
        Ok(v1::CreateRoleResponse { role: Some(role), position })
    }

    pub async fn get_role(&self, request: Request<v1::GetRoleRequest>) -> Result<v1::GetRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id: RoleId = wire::field("id", &call.message.id).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        let read = call.node.role(&source, &tenant, &id).map_err(|error| error::view(&error))?;
        let role = read.found.ok_or_else(|| {
            error::not_found("ROLE_NOT_FOUND", format!("role `{id}` does not exist: see `role list`"))
        })?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        let role = Some(shown(&call, &source, &tenant, &role)?);
        Ok(v1::GetRoleResponse { role, position })
    }

    pub async fn list_roles(&self, request: Request<v1::ListRolesRequest>) -> Result<v1::ListRolesResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let (most, after) = paging::parse("roles", message.page_size, &message.page_token)?;
        let source = call.source(message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.roles(&source, &tenant, after.as_deref(), most).map_err(|error| error::view(&error))?;
        let roles = read.found.items.iter().map(|role| shown(&call, &source, &tenant, role));
        Ok(v1::ListRolesResponse {
            roles: roles.collect::<Result<_, _>>()?,
            next_page_token: paging::token(&call, "roles", read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn update_role(&self, request: Request<v1::UpdateRoleRequest>) -> Result<v1::UpdateRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id = wire::field("id", &call.message.id).map_err(error::field)?;
        let permissions = wire::fields("permissions", &call.message.permissions).map_err(error::field)?;
        let inherits = wire::fields("inherits", &call.message.inherits).map_err(error::field)?;
        let action = match call.message.elevated_only {
            None => Action::UpdateRole { id, permissions, inherits },
            Some(elevated_only) => {
                write(RoleContents::Changed(UpdateRole { id, permissions, inherits }), elevated_only)
            }
        };
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action).await?;
        let position = Some(position(&self.node, &written));
        let (role, dormant_grants) = role(written.outcome)?;
        Ok(v1::UpdateRoleResponse { role: Some(role), position, dormant_grants })
    }

    pub async fn delete_role(&self, request: Request<v1::DeleteRoleRequest>) -> Result<v1::DeleteRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let action = Action::DeleteRole(wire::field("id", &call.message.id).map_err(error::field)?);
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action).await?;
        Ok(v1::DeleteRoleResponse { position: Some(position(&self.node, &written)) })
    }
}

fn write(role: RoleContents, elevated_only: bool) -> Action {
    let step = Elevation::WriteRole(WriteRole { role, elevated_only });
    Action::Elevate { step: Box::new(step), is_named: true }
}

/// Converts a role read from `source` to its wire form.
fn shown<T>(call: &Call<T>, source: &Source, tenant: &TenantId, role: &Role) -> Result<v1::Role, Error> {
    let elevated_only = call.node.is_elevated_only(source, tenant, &role.id).map_err(|error| error::view(&error))?;
    Ok(wire::wire_role(role, elevated_only.found))
}

/// Returns the written role and the number of grants that the write made dormant.
fn role(outcome: Outcome) -> Result<(v1::Role, u64), Error> {
    match outcome {
        Outcome::Role(role) => Ok((wire::wire_role(&role, false), 0)),
        Outcome::ElevatedRole { role, dormant } => Ok((wire::wire_role(&role, true), dormant)),
        other => Err(error::unexpected(&other)),
    }
}
