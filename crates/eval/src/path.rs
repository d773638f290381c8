//! The path from a subject to a resource through a grant.

use std::sync::Arc;

use portcullis_model::{GrantId, Permission, PermissionPattern, RoleId};

use crate::snapshot::{GrantRow, NodeKey, Snapshot};
use crate::walk::Reached;

/// How a subject obtains a permission through a grant. No chain is longer than the budget's depth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// The membership chain from the subject, or the wildcard of its type, to the subject of the grant.
    pub subjects: Vec<Arc<str>>,
    pub grant: GrantId,
    /// The inheritance chain from the role of the grant to the role that lists the permission.
    pub roles: Vec<RoleId>,
    /// The parent chain from the scope of the grant down to the resource.
    pub scopes: Vec<Arc<str>>,
}

/// Returns the path through a grant. `scopes` are the ancestors of the resource, and must include the grant's scope.
pub(crate) fn path_over<S: Snapshot>(
    snapshot: &S,
    permission: &Permission,
    subjects: &[NodeKey],
    scopes: &Reached,
    row: &GrantRow,
) -> Path {
    let names = |nodes: &[NodeKey]| -> Vec<Arc<str>> { nodes.iter().map(|node| snapshot.name(*node)).collect() };
    let mut scopes = names(&scopes.path_to(NodeKey::object(row.scope)));
    scopes.reverse();
    Path {
        subjects: names(subjects),
        grant: snapshot.grant_id(row.handle),
        roles: inheritance(snapshot, permission, snapshot.role_id(row.role)),
        scopes,
    }
}

/// Returns the shortest inheritance chain from `role` to a role that lists the permission directly. It is empty if only a pending
/// write gives the role that permission.
fn inheritance<S: Snapshot>(snapshot: &S, permission: &Permission, role: RoleId) -> Vec<RoleId> {
    let names_it = |pattern: &PermissionPattern| match pattern {
        PermissionPattern::One(one) => one == permission,
        PermissionPattern::All(object_type) => *object_type == permission.object_type,
    };
    let mut reached = vec![(role, 0)];
    let mut position = 0;
    while position < reached.len() {
        if let Some(role) = snapshot.role(&reached[position].0) {
            if role.permissions.iter().any(names_it) {
                break;
            }
            for inherited in &role.inherits {
                if reached.iter().all(|(known, _)| known != inherited) {
                    reached.push((inherited.clone(), position));
                }
            }
        }
        position += 1;
    }
    if position == reached.len() {
        return Vec::new();
    }
    let mut chain = vec![reached[position].0.clone()];
    while position != 0 {
        position = reached[position].1;
        chain.push(reached[position].0.clone());
    }
    chain.reverse();
    chain
}

pub(crate) fn allow_steps(path: &Path, grant: String) -> Vec<String> {
    let mut steps = Vec::new();
    steps.extend(path.subjects.windows(2).map(|pair| format!("{} is in {}", pair[0], pair[1])));
    steps.push(grant);
    steps.extend(path.roles.windows(2).map(|pair| format!("{} inherits {}", pair[0], pair[1])));
    steps.extend(path.scopes.windows(2).map(|pair| format!("{} is the parent of {}", pair[0], pair[1])));
    steps
}

pub(crate) fn describe<S: Snapshot>(snapshot: &S, row: &GrantRow) -> String {
    let grant = snapshot.grant_id(row.handle);
    let role = snapshot.role_id(row.role);
    let subject = snapshot.name(row.subject);
    let scope = snapshot.name(NodeKey::object(row.scope));
    let until = row.end.map(|end| format!(" until {end}")).unwrap_or_default();
    format!("grant {grant}: {subject} is {role} on {scope}{until}")
}
