//! What the raise to [`portcullis_machine::since::BANS_AND_LOCKS`] changes in a tenant.

use std::collections::BTreeSet;

use portcullis_model::{LockTarget, Object, Permission, PermissionPattern, Subject, TypeName};
use portcullis_schema::Schema;
use portcullis_wire::v1;

use super::{Tenant, all_roles, parse, patterns};

/// How each change begins.
pub const PREFIX: &str = "from cluster version 14";

/// Lists the permissions and locks whose meaning may change.
pub async fn changes(schema: Option<&Schema>, tenant: &dyn Tenant) -> Result<Vec<String>, String> {
    let given: BTreeSet<PermissionPattern> = all_roles(tenant).await?.iter().flat_map(patterns).collect();
    let is_given = |permission: &&Permission| {
        given.contains(&PermissionPattern::One((*permission).clone()))
            || given.contains(&PermissionPattern::All(permission.object_type.clone()))
    };
    let banning = schema.into_iter().flat_map(Schema::banning_holders).filter(is_given);
    let mut changes: BTreeSet<String> = banning
        .map(|permission| format!("{PREFIX}, the bans of `{permission}` may apply to the holders of roles"))
        .collect();

    // Without a schema, any object may have members.
    let may_give = |object: &Object| schema.is_none_or(|schema| has_members_or_contents(schema, &object.object_type));
    // One page holds as many locks as a tenant can have.
    for lock in tenant.locks(v1::ListLocksRequest::default()).await?.locks {
        if let Subject::Object(target) = parse::<LockTarget>(&lock.target)?.as_subject()
            && may_give(target)
        {
            changes.insert(format!("{PREFIX}, no access flows through the locked `{target}`"));
        }
    }
    Ok(changes.into_iter().collect())
}

/// A lock also stops what flows through the objects inside its target.
fn has_members_or_contents(schema: &Schema, object_type: &TypeName) -> bool {
    schema.definition(object_type).is_some_and(|definition| definition.members().next().is_some())
        || schema.stored_relations().any(|(of, name, relation)| {
            schema.is_container(of, name.as_str()) && relation.subjects.iter().any(|it| it.object_type == *object_type)
        })
}
