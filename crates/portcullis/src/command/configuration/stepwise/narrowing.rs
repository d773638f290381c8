//! The roles between two configurations: each has only what it has in both.
//!
//! Writing these first, and the new roles last, means that no holder ever has a permission that it has neither before nor after.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{PermissionPattern, RoleId, limit};

use super::Role;

type Roles = BTreeMap<RoleId, Role>;
type Patterns = BTreeSet<PermissionPattern>;

/// Returns a role that is in both configurations, reduced to what it gives in both.
pub(super) fn narrowed(old: &Roles, new: &Roles, id: &RoleId) -> Option<Role> {
    let (before, after) = old.get(id).zip(new.get(id))?;
    let inherits = &before.inherits & &after.inherits;
    let shared = in_both(old, new, id);
    let inherited: Patterns = inherits.iter().flat_map(|parent| in_both(old, new, parent)).collect();
    let own: Patterns = before.permissions.iter().filter(|pattern| covers(&shared, pattern)).cloned().collect();
    // A permission that moves to or from an inherited role is listed directly meanwhile, so that no check is denied.
    let moving = shared.iter().filter(|pattern| !covers(&own, pattern) && !covers(&inherited, pattern));
    let room = limit::ROLE_ENTRIES_MAX.saturating_sub(own.len() + inherits.len());
    let permissions = moving.take(room).chain(&own).cloned().collect();
    Some(Role { permissions, inherits, elevated_only: before.elevated_only || after.elevated_only })
}

/// Returns a role and all that it inherits. It therefore has more of them than any role that it inherits.
pub(super) fn ancestors<'a>(roles: &'a Roles, id: &'a RoleId) -> BTreeSet<&'a RoleId> {
    let mut found = BTreeSet::new();
    let mut waiting = vec![id];
    while let Some(id) = waiting.pop() {
        if found.insert(id) {
            waiting.extend(roles.get(id).into_iter().flat_map(|role| &role.inherits));
        }
    }
    found
}

/// Returns the permissions that a role gives, directly or not.
pub(super) fn given(roles: &Roles, id: &RoleId) -> Patterns {
    ancestors(roles, id).into_iter().filter_map(|id| roles.get(id)).flat_map(|role| role.permissions.clone()).collect()
}

pub(super) fn covers(patterns: &Patterns, pattern: &PermissionPattern) -> bool {
    patterns.contains(pattern) || patterns.contains(&PermissionPattern::All(pattern.object_type().clone()))
}

fn in_both(old: &Roles, new: &Roles, id: &RoleId) -> Patterns {
    let (before, after) = (given(old, id), given(new, id));
    before.union(&after).filter(|pattern| covers(&before, pattern) && covers(&after, pattern)).cloned().collect()
}
