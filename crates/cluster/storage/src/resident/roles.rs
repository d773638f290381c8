//! Roles, with inherited permissions flattened into each role.
//!
//! INVARIANT: for an existing role, `effective` is the union of its own permissions and those of all roles that it
//! inherits transitively. Roles may be added in any order: a role added after its heirs is flattened into them at that
//! point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_eval::{Bounds, RoleKey};
use portcullis_model::{PermissionName, PermissionPattern, Role, RoleId, TypeName};

use super::Map;

#[derive(Clone, Debug, Default)]
pub(super) struct Roles {
    /// Interned role IDs. A role's key is its index here. IDs are never removed.
    ids: imbl::Vector<RoleId>,
    keys: Map<RoleId, RoleKey>,
    written: Map<RoleId, Arc<Role>>,
    /// Each role's own and inherited permissions.
    effective: Map<RoleKey, Arc<BTreeMap<TypeName, EffectivePermissions>>>,
    /// The permissions that any role lists directly.
    listed: Map<TypeName, Listed>,
    /// The roles that inherit a role directly.
    heirs: Map<RoleId, BTreeSet<RoleId>>,
}

/// The permissions of one type that a role has.
#[derive(Debug, Default)]
struct EffectivePermissions {
    all: bool,
    names: BTreeSet<PermissionName>,
}

/// The number of roles that list all permissions of one type, and each single one.
#[derive(Clone, Debug, Default)]
struct Listed {
    all: usize,
    names: imbl::OrdMap<PermissionName, usize>,
}

impl Roles {
    pub(super) fn put(&mut self, roles: &[&Role]) {
        for role in roles {
            self.unlist(&role.id);
            self.count(role, |count| count + 1);
            for inherited in &role.inherits {
                self.heirs.entry(inherited.clone()).or_default().insert(role.id.clone());
            }
            self.written.insert(role.id.clone(), Arc::new(Role::clone(role)));
        }
        self.flatten_with_heirs(roles.iter().map(|role| role.id.clone()).collect());
    }

    /// Deletes a role. The state machine refuses to delete a role that others inherit.
    pub(super) fn delete(&mut self, role: &RoleId) {
        self.unlist(role);
        self.written.remove(role);
        if let Some(key) = self.keys.get(role) {
            self.effective.remove(key);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.written.len()
    }

    pub(super) fn intern(&mut self, role: &RoleId) -> RoleKey {
        if let Some(key) = self.keys.get(role) {
            return *key;
        }
        let key = RoleKey(u32::try_from(self.ids.len()).expect("INVARIANT: fewer than 2^32 roles in a tenant"));
        self.ids.push_back(role.clone());
        self.keys.insert(role.clone(), key);
        key
    }

    /// Returns the first unused role key.
    pub(super) fn end(&self) -> u32 {
        u32::try_from(self.ids.len()).expect("INVARIANT: fewer than 2^32 roles in a tenant")
    }

    pub(super) fn key(&self, role: &RoleId) -> Option<RoleKey> {
        self.keys.get(role).copied()
    }

    pub(super) fn id(&self, role: RoleKey) -> &RoleId {
        &self.ids[role.0 as usize]
    }

    pub(super) fn get(&self, role: &RoleId) -> Option<&Arc<Role>> {
        self.written.get(role)
    }

    pub(super) fn holds(&self, role: RoleKey, object_type: &TypeName, permission: &PermissionName) -> Bounds {
        certainly(
            self.effective(role, object_type)
                .is_some_and(|effective| effective.all || effective.names.contains(permission)),
        )
    }

    pub(super) fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds {
        certainly(self.effective(role, object_type).is_some_and(|effective| effective.all))
    }

    pub(super) fn names_all(&self, object_type: &TypeName) -> bool {
        self.listed.get(object_type).is_some_and(|listed| listed.all > 0)
    }

    pub(super) fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        self.listed.get(object_type).is_some_and(|listed| listed.names.contains_key(permission))
    }

    pub(super) fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName> {
        self.listed.get(object_type).map(|listed| listed.names.keys().cloned().collect()).unwrap_or_default()
    }

    fn effective(&self, role: RoleKey, object_type: &TypeName) -> Option<&EffectivePermissions> {
        self.effective.get(&role)?.get(object_type)
    }

    /// Applies `change` to the count of each permission that a role lists.
    fn count(&mut self, role: &Role, change: fn(usize) -> usize) {
        for pattern in &role.permissions {
            let listed = self.listed.entry(pattern.object_type().clone()).or_default();
            match pattern {
                PermissionPattern::All(_) => listed.all = change(listed.all),
                PermissionPattern::One(one) => {
                    let count = change(listed.names.remove(&one.name).unwrap_or(0));
                    if count > 0 {
                        listed.names.insert(one.name.clone(), count);
                    }
                }
            }
            if listed.all == 0 && listed.names.is_empty() {
                self.listed.remove(pattern.object_type());
            }
        }
    }

    /// Removes a role from the heir sets of the roles that it inherits, and from the counts of its permissions.
    fn unlist(&mut self, role: &RoleId) {
        let Some(old) = self.written.get(role).cloned() else { return };
        self.count(&old, |count| count - 1);
        for inherited in &old.inherits {
            let heirs = self.heirs.get_mut(inherited).expect("INVARIANT: a role is an heir of what it inherits");
            heirs.remove(role);
            if heirs.is_empty() {
                self.heirs.remove(inherited);
            }
        }
    }

    /// Recomputes the permissions of roles and of all their transitive heirs.
    fn flatten_with_heirs(&mut self, changed: Vec<RoleId>) {
        let heirs = closure(changed, |role| self.heirs.get(role).into_iter().flatten());
        for role in heirs {
            let family =
                closure(vec![role.clone()], |role| self.written.get(role).into_iter().flat_map(|role| &role.inherits));
            let named = family.iter().filter_map(|role| self.written.get(role)).flat_map(|role| &role.permissions);
            let mut effective: BTreeMap<TypeName, EffectivePermissions> = BTreeMap::new();
            for pattern in named {
                let of_type = effective.entry(pattern.object_type().clone()).or_default();
                match pattern {
                    PermissionPattern::All(_) => of_type.all = true,
                    PermissionPattern::One(one) => of_type.names.extend([one.name.clone()]),
                }
            }
            let key = self.intern(&role);
            self.effective.insert(key, Arc::new(effective));
        }
    }
}

fn certainly(has_permission: bool) -> Bounds {
    if has_permission { Bounds::YES } else { Bounds::NO }
}

/// Returns the roles and all that are reachable from them through `next`.
fn closure<'a, I: Iterator<Item = &'a RoleId>>(
    mut waiting: Vec<RoleId>,
    next: impl Fn(&RoleId) -> I,
) -> BTreeSet<RoleId> {
    let mut reached: BTreeSet<RoleId> = waiting.iter().cloned().collect();
    while let Some(role) = waiting.pop() {
        for role in next(&role) {
            if reached.insert(role.clone()) {
                waiting.push(role.clone());
            }
        }
    }
    reached
}
