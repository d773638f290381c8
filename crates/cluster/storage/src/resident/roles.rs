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

/// The most permissions that a role copies into each heir, where checks find them without a second lookup.
const COPIED_PERMISSIONS_MAX: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct Roles {
    /// Interned role IDs. A role's key is its index here. IDs are never removed.
    ids: imbl::Vector<RoleId>,
    keys: Map<RoleId, RoleKey>,
    written: Map<RoleId, Arc<Role>>,
    /// Each role's own and inherited permissions.
    effective: Map<RoleKey, Arc<Effective>>,
    /// The permissions that any role lists directly.
    listed: Map<TypeName, Listed>,
    /// The roles that inherit a role directly.
    heirs: Map<RoleId, BTreeSet<RoleId>>,
}

type Permissions = BTreeMap<TypeName, EffectivePermissions>;

#[derive(Debug)]
struct Effective {
    /// The permissions of the role and of its small ancestors.
    copied: Permissions,
    shared: Option<Arc<Shared>>,
}

/// The permissions of large ancestors, which roles with the same ones share.
#[derive(Debug)]
struct Shared {
    ancestors: Vec<RoleId>,
    permissions: Permissions,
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
        self.has(role, object_type, |effective| effective.all || effective.names.contains(permission))
    }

    pub(super) fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds {
        self.has(role, object_type, |effective| effective.all)
    }

    pub(super) fn names_all(&self, object_type: &TypeName) -> bool {
        self.listed.get(object_type).is_some_and(|listed| listed.all > 0)
    }

    pub(super) fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        self.listed.get(object_type).is_some_and(|listed| listed.names.contains_key(permission))
    }

    pub(super) fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName> {
        self.listed.get(object_type).map_or_default(|listed| listed.names.keys().cloned().collect())
    }

    fn has(&self, role: RoleKey, object_type: &TypeName, test: impl Fn(&EffectivePermissions) -> bool) -> Bounds {
        let is_in = |permissions: &Permissions| permissions.get(object_type).is_some_and(&test);
        certainly(self.effective.get(&role).is_some_and(|effective| {
            is_in(&effective.copied) || effective.shared.as_ref().is_some_and(|shared| is_in(&shared.permissions))
        }))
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
        let mut unions: BTreeMap<Vec<RoleId>, Arc<Shared>> = BTreeMap::new();
        for role in &heirs {
            let family =
                closure(vec![role.clone()], |role| self.written.get(role).into_iter().flat_map(|role| &role.inherits));
            let members = family.iter().filter_map(|member| self.written.get(member)).map(|member| &**member);
            let (small, large): (Vec<&Role>, Vec<&Role>) =
                members.partition(|member| member.id == *role || member.permissions.len() <= COPIED_PERMISSIONS_MAX);
            let shared = (!large.is_empty()).then(|| {
                let ancestors = large.iter().map(|ancestor| ancestor.id.clone()).collect();
                Arc::clone(unions.entry(ancestors).or_insert_with_key(|ancestors| {
                    let known = self.shared_by_sibling(role, &heirs).filter(|known| known.ancestors == *ancestors);
                    known.unwrap_or_else(|| {
                        Arc::new(Shared { ancestors: ancestors.clone(), permissions: union(&large) })
                    })
                }))
            });
            let effective = Effective { copied: union(&small), shared };
            let key = self.intern(role);
            self.effective.insert(key, Arc::new(effective));
        }
    }

    /// Returns what another heir of a role's parent shares, so that heirs that are written one at a time share it too.
    fn shared_by_sibling(&self, role: &RoleId, outdated: &BTreeSet<RoleId>) -> Option<Arc<Shared>> {
        let parent = self.written.get(role)?.inherits.first()?;
        let sibling = self.heirs.get(parent)?.iter().find(|heir| *heir != role)?;
        if outdated.contains(sibling) {
            return None;
        }
        self.effective.get(&self.key(sibling)?)?.shared.clone()
    }
}

fn union(roles: &[&Role]) -> Permissions {
    let mut permissions = Permissions::new();
    for pattern in roles.iter().flat_map(|role| &role.permissions) {
        let of_type = permissions.entry(pattern.object_type().clone()).or_default();
        match pattern {
            PermissionPattern::All(_) => of_type.all = true,
            PermissionPattern::One(one) => of_type.names.extend([one.name.clone()]),
        }
    }
    permissions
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

#[cfg(test)]
mod tests {
    use portcullis_model::Revision;

    use super::*;

    fn role(id: &str, permissions: std::ops::Range<usize>, inherits: &[&str]) -> Role {
        Role {
            id: id.parse().unwrap(),
            permissions: permissions.map(|n| format!("doc#can{n}").parse().unwrap()).collect(),
            inherits: inherits.iter().map(|id| id.parse().unwrap()).collect(),
            created: Revision(1),
            modified: Revision(1),
        }
    }

    #[test]
    fn heirs_share_one_current_copy_of_a_large_ancestor() {
        let mut roles = Roles::default();
        let heirs = ["b", "a", "c"].map(|id| role(id, 99..100, &["base"]));
        let check = |roles: &Roles, inherited: std::ops::Range<usize>| {
            for heir in &heirs {
                let key = roles.key(&heir.id).unwrap();
                assert_eq!(Arc::strong_count(roles.effective[&key].shared.as_ref().unwrap()), heirs.len());
                for n in 0..100 {
                    let holds = roles.holds(key, &"doc".parse().unwrap(), &format!("can{n}").parse().unwrap());
                    assert_eq!(holds, certainly(n == 99 || inherited.contains(&n)), "{n}");
                }
            }
        };
        roles.put(&[&role("base", 0..50, &[])]);
        for heir in &heirs {
            roles.put(&[heir]);
        }
        check(&roles, 0..50);
        roles.put(&[&role("base", 10..60, &[])]);
        check(&roles, 10..60);
    }
}
