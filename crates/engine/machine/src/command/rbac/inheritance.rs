//! Validates role inheritance: the number of entries is limited, inherited roles exist, there is no cycle, and no chain
//! through the role is too long.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{PermissionPattern, RoleId, limit};

use crate::command::{Context, Stop};
use crate::{Refusal, State, old_rules};

/// Checks a role that is about to be written.
pub(crate) fn check<S: State>(
    context: &Context<'_, S>,
    role: &RoleId,
    permissions: &BTreeSet<PermissionPattern>,
    inherits: &BTreeSet<RoleId>,
) -> Result<(), Stop> {
    check_size(role, permissions, inherits)?;
    let mut path = vec![role.clone()];
    let mut finished = BTreeMap::new();
    let mut longest = 0;
    for parent in inherits {
        longest = longest.max(descend(context, role, parent, &mut path, &mut finished)?);
    }
    if context.version >= old_rules::INHERITANCE_UPWARDS {
        check_heirs(context, role, inherits, longest)
    } else {
        Ok(())
    }
}

pub(crate) fn check_size(
    role: &RoleId,
    permissions: &BTreeSet<PermissionPattern>,
    inherits: &BTreeSet<RoleId>,
) -> Result<(), Stop> {
    let given = permissions.len() + inherits.len();
    if given > limit::ROLE_ENTRIES_MAX {
        return Err(Refusal::TooMany {
            what: format!("permissions and inherited roles of role `{role}`"),
            given: given as u64,
            max: limit::ROLE_ENTRIES_MAX as u64,
        }
        .into());
    }
    Ok(())
}

/// Checks the chain length of the roles that inherit `role`. `longest` is the length of the longest chain below `role`.
fn check_heirs<S: State>(
    context: &Context<'_, S>,
    role: &RoleId,
    inherits: &BTreeSet<RoleId>,
    longest: usize,
) -> Result<(), Stop> {
    // Without a new parent no chain gets longer. Skip the walk, since base roles often have many heirs.
    let old = context.state.role(context.tenant, role)?;
    if old.is_none_or(|old| inherits.is_subset(&old.inherits)) {
        return Ok(());
    }
    let mut level = BTreeSet::from([role.clone()]);
    // The length includes the role itself.
    for length in longest + 1.. {
        let mut above = BTreeSet::new();
        for inherited in &level {
            above.extend(context.state.role_heirs(context.tenant, inherited)?);
        }
        let Some(heir) = above.first() else { break };
        if length + 1 > limit::DEPTH_MAX as usize {
            return Err(Refusal::InheritanceTooDeep { role: heir.clone(), max: limit::DEPTH_MAX }.into());
        }
        level = above;
    }
    Ok(())
}

/// Walks the roles that `parent` inherits, and returns the length of the longest chain, including `parent`. `path`
/// leads to `parent`. `finished` caches the lengths of visited roles, which must be checked again because this path may
/// be longer.
fn descend<S: State>(
    context: &Context<'_, S>,
    role: &RoleId,
    parent: &RoleId,
    path: &mut Vec<RoleId>,
    finished: &mut BTreeMap<RoleId, usize>,
) -> Result<usize, Stop> {
    path.push(parent.clone());
    if parent == role {
        return Err(Refusal::InheritanceCycle(path.clone()).into());
    }
    let walked = finished.get(parent).copied();
    if path.len() - 1 + walked.unwrap_or(1) > limit::DEPTH_MAX as usize {
        return Err(Refusal::InheritanceTooDeep { role: role.clone(), max: limit::DEPTH_MAX }.into());
    }
    let length = if let Some(length) = walked {
        length
    } else {
        let inherited = context.state.role(context.tenant, parent)?;
        let inherited = inherited.ok_or_else(|| Refusal::RoleMissing(parent.clone()))?;
        let mut longest = 0;
        for next in &inherited.inherits {
            longest = longest.max(descend(context, role, next, path, finished)?);
        }
        finished.insert(parent.clone(), 1 + longest);
        1 + longest
    };
    path.pop();
    Ok(length)
}
