//! The path from a subject to a resource through a grant.

use std::sync::Arc;

use portcullis_model::{GrantId, Permission, PermissionPattern, RoleId};

use crate::snapshot::{GrantRow, NodeKey, Snapshot};
use crate::statement::{ExplainedGrant, Statement};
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
    subjects: Vec<Arc<str>>,
    scopes: &Reached,
    row: &GrantRow,
) -> Path {
    let mut scopes = names(snapshot, &scopes.path_to(NodeKey::object(row.scope)));
    scopes.reverse();
    Path {
        subjects,
        grant: snapshot.grant_id(row.handle),
        roles: inheritance(snapshot, permission, snapshot.role_id(row.role)),
        scopes,
    }
}

pub(crate) fn names<S: Snapshot>(snapshot: &S, nodes: &[NodeKey]) -> Vec<Arc<str>> {
    nodes.iter().map(|node| snapshot.name(*node)).collect()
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

pub(crate) fn allow_steps(path: &Path, grant: ExplainedGrant) -> Vec<Statement> {
    let Path { subjects, roles, scopes, .. } = path;
    let groups = membership_steps(subjects).into_iter();
    let roles = roles.windows(2).map(|pair| Statement::Inherits { role: pair[0].clone(), inherited: pair[1].clone() });
    let scopes = scopes.windows(2).map(|pair| Statement::Parent { parent: pair[0].clone(), child: pair[1].clone() });
    groups.chain([Statement::Grant { grant, flaw: None }]).chain(roles).chain(scopes).collect()
}

/// Returns the steps for a chain of groups.
pub(crate) fn membership_steps(chain: &[Arc<str>]) -> Vec<Statement> {
    chain.windows(2).map(|pair| Statement::In { member: pair[0].clone(), group: pair[1].clone() }).collect()
}

pub(crate) fn describe<S: Snapshot>(snapshot: &S, row: &GrantRow) -> ExplainedGrant {
    ExplainedGrant {
        id: snapshot.grant_id(row.handle),
        subject: snapshot.name(row.subject),
        role: snapshot.role_id(row.role),
        scope: snapshot.name(NodeKey::object(row.scope)),
        end: row.end,
    }
}
