//! `ExpandPermissionTree`.

use portcullis_eval::{Expanded, Parts};
use portcullis_model::{Object, PermissionName, Subject, TenantId};
use portcullis_service::{Call, Error, Guarded, error as native};
use portcullis_wire::authzed::{self as wire, v1};
use v1::algebraic_subject_set::Operation;
use v1::permission_relationship_tree::TreeType;

use super::{error, freshness, token};

pub(super) async fn tree(
    call: Call<v1::ExpandPermissionTreeRequest>,
    tenant: TenantId,
) -> Result<Guarded<v1::ExpandPermissionTreeResponse>, Error> {
    let message = &call.message;
    let resource = wire::object("resource", message.resource.as_ref()).map_err(native::field)?;
    let permission: PermissionName =
        portcullis_wire::field("permission", &message.permission).map_err(native::field)?;
    let freshness = freshness(&call, &tenant, message.consistency.as_ref()).await?;
    let expanded = call.expand(tenant, freshness, &resource, &permission, |basis, expanded| {
        error::check_member(basis.schema(), &resource.object_type, permission.as_str())?;
        Ok(v1::ExpandPermissionTreeResponse { expanded_at: token(basis.token()), tree_root: expanded.map(node) })
    });
    expanded.await
}

fn node(expanded: &Expanded) -> v1::PermissionRelationshipTree {
    let among = |operation: Operation, children: &[Expanded]| {
        let children = children.iter().map(node).collect();
        TreeType::Intermediate(v1::AlgebraicSubjectSet { operation: operation.into(), children })
    };
    let parts = match &expanded.parts {
        Parts::Subjects(subjects) => {
            let subject = |name: &std::sync::Arc<str>| {
                let subject: Subject = name.parse().expect("INVARIANT: stored subjects have valid names");
                wire::subject_reference(&subject)
            };
            TreeType::Leaf(v1::DirectSubjectSet { subjects: subjects.iter().map(subject).collect() })
        }
        Parts::Union(children) => among(Operation::Union, children),
        Parts::Intersection(children) => among(Operation::Intersection, children),
        Parts::Exclusion(children) => among(Operation::Exclusion, &**children),
    };
    let object: Object = expanded.object.parse().expect("INVARIANT: stored objects have valid names");
    v1::PermissionRelationshipTree {
        expanded_object: Some(wire::object_reference(&object)),
        expanded_relation: expanded.relation.to_string(),
        tree_type: Some(parts),
    }
}
