//! Refuses a schema that lifts a ban only because a name no longer resolves.
//!
//! The rule is tested on a command's effects, because one command may change the schema and the roles together. Imports and restores are
//! exempt, since they must bring back whatever was stored.

use std::collections::BTreeMap;

use portcullis_model::{KEPT, Role, TupleFilter};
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
    if let Some(caveat) = new.caveats().find(|caveat| caveat.name.as_str().split('/').next() == Some(KEPT)) {
        let problem = format!(
            "the name `{}` is reserved for the relationships that an offboarding kept: choose another",
            caveat.name
        );
        return Err(Refusal::SchemaInvalid(problem).into());
    }
    let old = context.state.schema(context.tenant)?;
    if let Some(problem) = new.broken_ban(old.as_ref()) {
        // An imported store repeats every model that it ever had before its first tuple, and until then there is no ban to lift.
        if !new.is_model() || !context.state.relationships(context.tenant, &TupleFilter::default(), 1)?.is_empty() {
            return Err(Refusal::SchemaInvalid(problem).into());
        }
    }
    let dropped = old.map_or_default(|old| old.dropped_restrictions(&new));
    if dropped.is_empty() {
        return Ok(());
    }
    let roles = roles_after(context.state.roles(context.tenant)?, effects);
    for (permission, restriction) in dropped {
        let giving = roles.iter().filter(|role| role.lists(&permission));
        let names: Vec<&str> = giving.map(|role| role.id.as_str()).collect();
        let Some(listed) = names.chunks(NAMED_MAX).next() else { continue };
        let more = if names.len() > NAMED_MAX { " and others" } else { "" };
        let remedy = if new.is_model() {
            String::new()
        } else {
            format!(", or keep it as `permission {} = granted & nil`", permission.name)
        };
        let problem = format!(
            "`{permission}` is deleted, and with it the restriction `{restriction}`, but these roles would still give it to every \
             holder: `{}`{more}. First remove it or its wildcard from them{remedy}",
            listed.join("`, `"),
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
