//! Refuses a schema that lifts a ban only because a name no longer resolves.
//!
//! The rule is tested on a command's effects, because one command may change the schema and the roles together. Imports and restores are
//! exempt, since they must bring back whatever was stored.

use std::collections::BTreeMap;

use portcullis_model::{Permission, PermissionPattern, Role};
use portcullis_schema::{Edition, Schema, Shared};

use crate::command::{Context, Stop};
use crate::{Effect, Refusal, State, since};

/// The most roles that a refusal names.
const NAMED_MAX: usize = 10;

pub(crate) fn check<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Result<(), Stop> {
    if context.version < since::KEPT_BANS {
        return Ok(());
    }
    let Some(new) = written_schema(effects) else { return Ok(()) };
    // An imported store repeats every model that it ever had, and OpenFGA cannot delete one.
    if new.is_model() {
        return Ok(());
    }
    let old = context.state.schema(context.tenant)?;
    if let Some(problem) = new.broken_ban(old.as_ref()) {
        return Err(Refusal::SchemaInvalid(problem).into());
    }
    let dropped = old.map_or_default(|old| old.dropped_restrictions(&new));
    if dropped.is_empty() {
        return Ok(());
    }
    let roles = roles_after(context.state.roles(context.tenant)?, effects);
    for (permission, restriction) in dropped {
        let giving = roles.iter().filter(|role| role.permissions.iter().any(|pattern| gives(pattern, &permission)));
        let names: Vec<&str> = giving.map(|role| role.id.as_str()).collect();
        let Some(listed) = names.chunks(NAMED_MAX).next() else { continue };
        let more = if names.len() > NAMED_MAX { " and others" } else { "" };
        let problem = format!(
            "`{permission}` is deleted, and with it the restriction `{restriction}`, but these roles would still give it to every \
             holder: `{}`{more}. First remove it or its wildcard from them, or keep it as `permission {} = granted & nil`",
            listed.join("`, `"),
            permission.name
        );
        return Err(Refusal::SchemaInvalid(problem).into());
    }
    Ok(())
}

fn written_schema(effects: &[Effect]) -> Option<Schema> {
    effects.iter().find_map(|effect| {
        let Effect::PutSchema { schema, .. } = effect else { return None };
        Shared::compile(Edition::LATEST, &schema.text).schema().ok()
    })
}

fn roles_after(stored: Vec<Role>, effects: &[Effect]) -> Vec<Role> {
    let mut roles: BTreeMap<_, _> = stored.into_iter().map(|role| (role.id.clone(), role)).collect();
    for effect in effects {
        if let Effect::PutRole { role, .. } = effect {
            roles.insert(role.id.clone(), Role::clone(role));
        } else if let Effect::DeleteRole { role, .. } = effect {
            roles.remove(role);
        }
    }
    roles.into_values().collect()
}

fn gives(pattern: &PermissionPattern, permission: &Permission) -> bool {
    match pattern {
        PermissionPattern::One(one) => one == permission,
        PermissionPattern::All(object_type) => *object_type == permission.object_type,
    }
}
