//! `portcullis.v1.Roles`.

use std::collections::BTreeSet;

use portcullis_machine::command::{CreateRole, DeleteRole, UpdateRole};
use portcullis_machine::elevation::{EditRole, RoleContents, SetEdit, WriteRole};
use portcullis_machine::outcome::WrittenRole;
use portcullis_machine::{Operation, Proposal};
use portcullis_model::{Revision, Role, RoleId, TenantId};
use portcullis_node::Source;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::auth::custom_roles::RoleChange;
use crate::call::{Call, CallContext, position};
use crate::warnings::Change;
use crate::{Error, Request, Service, paging, reason};

impl Service {
    pub async fn create_role(&self, request: Request<v1::CreateRoleRequest>) -> Result<v1::CreateRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let call = RoleChange::write(&call.message.id, call.message.elevated_only).authorize(call, &tenant).await?;
        let id = wire::field("id", &call.message.id)?;
        let permissions = wire::fields("permissions", &call.message.permissions)?;
        let inherits = wire::fields("inherits", &call.message.inherits)?;
        let command = if call.message.elevated_only {
            WriteRole { role: RoleContents::New(CreateRole { id, permissions, inherits }), elevated_only: true }
                .proposal()
        } else {
            CreateRole { id, permissions, inherits }.proposal()
        };
        let written = call.write(tenant.clone(), call.message.options.as_ref(), command).await?;
        let position = Some(position(&self.node, &written));
        let (role, _) = role(&written.outcome);
        let warnings = call.warnings(&tenant, Change::Role(&role)).await;
        Ok(v1::CreateRoleResponse { role: Some(role), position, warnings })
    }

    pub async fn get_role(&self, request: Request<v1::GetRoleRequest>) -> Result<v1::GetRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let id: RoleId = wire::field("id", &call.message.id)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().role(&source, &tenant, &id)?;
        let role = read
            .found
            .ok_or_else(|| reason::ROLE_NOT_FOUND.error(format!("role `{id}` does not exist: see `role list`")))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        let role = Some(to_message(&call, &source, &tenant, &role)?);
        Ok(v1::GetRoleResponse { role, position })
    }

    pub async fn list_roles(&self, request: Request<v1::ListRolesRequest>) -> Result<v1::ListRolesResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let list = paging::list("roles", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().roles(&source, &tenant, after.as_deref(), max)?;
        let roles = read.found.items.iter().map(|role| to_message(&call, &source, &tenant, role));
        Ok(v1::ListRolesResponse {
            roles: roles.collect::<Result<_, _>>()?,
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn edit_role(&self, request: Request<v1::EditRoleRequest>) -> Result<v1::EditRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let change = RoleChange::write(&call.message.id, call.message.elevated_only);
        let (call, message) = change.authorize(call, &tenant).await?.split();
        let step = edit(&message)?;
        let replaces = matches!((&step.permissions, &step.inherits), (SetEdit::Replace(_), SetEdit::Replace(_)));
        let written = call.write(tenant.clone(), message.options.as_ref(), proposal(step)).await?;
        let position = Some(position(&self.node, &written));
        let (role, dormant_grants) = role(&written.outcome);
        let may_read = call.may_read(&tenant).await;
        let mut warnings = call.warnings(&tenant, Change::Role(&role)).await;
        if replaces && may_read {
            // The write has committed, so it must not be reported as failed.
            let unread = |_| Some("the role was updated, but its previous version could not be read".to_owned());
            warnings.extend(dropped(&call, &tenant, &role, written.revision).await.unwrap_or_else(unread));
        }
        // A caller that has replaced both lists knows them.
        let role = if may_read || replaces { role } else { v1::Role { id: role.id, ..v1::Role::default() } };
        Ok(v1::EditRoleResponse { role: Some(role), position, dormant_grants, warnings })
    }

    pub async fn delete_role(&self, request: Request<v1::DeleteRoleRequest>) -> Result<v1::DeleteRoleResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let call = RoleChange::delete(&call.message.id).authorize(call, &tenant).await?;
        let command = DeleteRole { id: wire::field("id", &call.message.id)? };
        let written = call.write(tenant, call.message.options.as_ref(), command).await?;
        Ok(v1::DeleteRoleResponse { position: Some(position(&self.node, &written)) })
    }
}

/// Names the entries that the write at `revision` removed from a role.
async fn dropped(
    call: &CallContext,
    tenant: &TenantId,
    new: &v1::Role,
    revision: Revision,
) -> Result<Option<String>, Error> {
    let id: RoleId = wire::field("id", &new.id)?;
    let before = call.for_warnings(tenant, revision).await.source_before(tenant, revision).await?;
    let Some(old) = call.node.reads().role(&before, tenant, &id)?.found else {
        return Ok(None);
    };
    let old = wire::wire_role(&old, false);
    let mut flags = Vec::new();
    for (flag, old, new) in
        [("--permission", old.permissions, &new.permissions), ("--inherits", old.inherits, &new.inherits)]
    {
        let gone: Vec<String> = old.into_iter().filter(|entry| !new.contains(entry)).collect();
        if !gone.is_empty() {
            flags.push(format!("{flag} {}", gone.join(" ")));
        }
    }
    Ok((!flags.is_empty())
        .then(|| format!("the update dropped {}: `role edit` can add and remove single entries", flags.join(" "))))
}

/// An edit that replaces both lists does not depend on the stored role. As an update, a recovery of shards can repeat it.
fn proposal(edit: EditRole) -> Proposal<WrittenRole> {
    match edit {
        EditRole {
            id,
            permissions: SetEdit::Replace(permissions),
            inherits: SetEdit::Replace(inherits),
            elevated_only,
        } => {
            let update = UpdateRole { id, permissions, inherits };
            match elevated_only {
                None => update.proposal(),
                Some(elevated_only) => WriteRole { role: RoleContents::Changed(update), elevated_only }.proposal(),
            }
        }
        partial => Box::new(partial).proposal(),
    }
}

fn edit(message: &v1::EditRoleRequest) -> Result<EditRole, FieldError> {
    let paths = message.update_mask.as_ref().map_or_default(|mask| mask.paths.as_slice());
    let fields = [
        ("permissions", !message.permissions.is_empty()),
        ("inherits", !message.inherits.is_empty()),
        ("elevated_only", message.elevated_only),
    ];
    if let Some(unknown) = paths.iter().find(|path| fields.iter().all(|(name, _)| *name != path.as_str())) {
        let problem = format!("`{unknown}` is not an editable field: use permissions, inherits or elevated_only");
        return Err(FieldError::new("update_mask", problem));
    }
    let is_named = |name: &str| paths.iter().any(|path| path == name);
    if let Some((name, _)) = fields.into_iter().find(|(name, is_set)| *is_set && !is_named(name)) {
        return Err(FieldError::new(
            name,
            "the field is set but not named in `update_mask`: name it, or leave it unset",
        ));
    }
    let changes =
        [&message.add_permissions, &message.remove_permissions, &message.add_inherits, &message.remove_inherits];
    if paths.is_empty() && changes.iter().all(|entries| entries.is_empty()) {
        return Err(FieldError::new(
            "update_mask",
            "there is nothing to change: name a field, or add or remove an entry",
        ));
    }
    let permissions = set_edit(
        "permissions",
        is_named("permissions").then_some(wire::fields("permissions", &message.permissions)?),
        wire::fields("add_permissions", &message.add_permissions)?,
        wire::fields("remove_permissions", &message.remove_permissions)?,
    )?;
    let inherits = set_edit(
        "inherits",
        is_named("inherits").then_some(wire::fields("inherits", &message.inherits)?),
        wire::fields("add_inherits", &message.add_inherits)?,
        wire::fields("remove_inherits", &message.remove_inherits)?,
    )?;
    let elevated_only = is_named("elevated_only").then_some(message.elevated_only);
    Ok(EditRole { id: wire::field("id", &message.id)?, permissions, inherits, elevated_only })
}

fn set_edit<T: Ord + std::fmt::Display>(
    name: &str,
    replacement: Option<BTreeSet<T>>,
    add: BTreeSet<T>,
    remove: BTreeSet<T>,
) -> Result<SetEdit<T>, FieldError> {
    if let Some(both) = add.intersection(&remove).next() {
        return Err(FieldError::new(format!("add_{name}"), format!("`{both}` is both added and removed: choose one")));
    }
    match replacement {
        None => Ok(SetEdit::Change { add, remove }),
        Some(entries) if add.is_empty() && remove.is_empty() => Ok(SetEdit::Replace(entries)),
        Some(_) => Err(FieldError::new(name, "the list is both replaced and added to or removed from: choose one")),
    }
}

fn to_message(call: &CallContext, source: &Source, tenant: &TenantId, role: &Role) -> Result<v1::Role, Error> {
    let elevated_only = call.node.reads().is_elevated_only(source, tenant, &role.id)?;
    Ok(wire::wire_role(role, elevated_only.found))
}

/// Returns the written role and the number of grants that the write made dormant.
fn role(written: &WrittenRole) -> (v1::Role, u64) {
    (wire::wire_role(&written.role, written.dormant.is_some()), written.dormant.unwrap_or(0))
}
