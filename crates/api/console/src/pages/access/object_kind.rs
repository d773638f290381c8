//! Tells a subject, such as a user or a service, from a resource or a group.
//!
//! No type is declared to be either, so this goes by how the tenant uses the object. It only decides what a page offers. In doubt, an
//! object is a subject, because a missing button to offboard does more harm than a needless one.

use portcullis_model::{Object, PARENT, TenantId, TypeName};
use portcullis_schema::{Schema, SubjectKind};
use portcullis_service::Error;
use portcullis_wire::v1;

use super::grants;
use crate::Context;
use crate::pages::schema;

pub(super) async fn is_subject(cx: &Context, object: &Object) -> bool {
    match object.object_type.as_str() {
        "user" => true,
        "tenant" if cx.tenant == TenantId::system().as_str() => false,
        _ => by_use(cx, object).await.unwrap_or(true),
    }
}

async fn by_use(cx: &Context, object: &Object) -> Result<bool, Error> {
    let name = object.to_string();
    if has_grant(cx, v1::GrantFilter { subject: name.clone(), ..Default::default() }).await? {
        return Ok(true);
    }
    let known = match schema::current(cx).await {
        Some(schema) => by_schema(&schema, &object.object_type),
        None => by_relationships(cx, object).await?,
    };
    if let Some(is_subject) = known {
        return Ok(is_subject);
    }
    Ok(!has_grant(cx, v1::GrantFilter { scope: name, ..Default::default() }).await?)
}

/// Returns `None` if the schema says nothing about the type but its name.
fn by_schema(schema: &Schema, object_type: &TypeName) -> Option<bool> {
    let definition = schema.definition(object_type)?;
    let followed = schema.polarities(schema.access_members()).followed;
    let mut is_resource = definition.members().next().is_some();
    for (of, name, relation) in schema.stored_relations() {
        let mut allowed = relation.subjects.iter().filter(|allowed| allowed.object_type == *object_type);
        if allowed.any(|allowed| !matches!(allowed.kind, SubjectKind::Userset(_))) {
            // A folder is the subject of `parent`, but only leads to those who have the access.
            let is_link = schema.is_container(of, name.as_str()) || followed.contains(&(of.clone(), name));
            if !is_link {
                return Some(true);
            }
            is_resource = true;
        }
    }
    is_resource.then_some(false)
}

/// Decides for a tenant without a schema, whose only relations are `member` and `parent`. Returns `None` if neither names the object.
async fn by_relationships(cx: &Context, object: &Object) -> Result<Option<bool>, Error> {
    let as_subject_of = |relation: &str| v1::RelationshipFilter {
        subject: object.to_string(),
        relation: relation.to_owned(),
        ..Default::default()
    };
    if has_relationship(cx, as_subject_of("member")).await? {
        return Ok(Some(true));
    }
    let as_resource = v1::RelationshipFilter {
        resource_type: object.object_type.to_string(),
        resource_id: object.key.to_string(),
        ..Default::default()
    };
    let is_resource = has_relationship(cx, as_resource).await? || has_relationship(cx, as_subject_of(PARENT)).await?;
    Ok(is_resource.then_some(false))
}

async fn has_grant(cx: &Context, filter: v1::GrantFilter) -> Result<bool, Error> {
    let message = v1::ListGrantsRequest {
        tenant: cx.tenant.clone(),
        filter: Some(filter),
        active_only: true,
        page_size: 1,
        ..Default::default()
    };
    let found = Box::pin(cx.service.list_grants(cx.request(message))).await?;
    Ok(!grants::is_empty(&found))
}

async fn has_relationship(cx: &Context, filter: v1::RelationshipFilter) -> Result<bool, Error> {
    let filter = Some(filter);
    let message =
        v1::ReadRelationshipsRequest { tenant: cx.tenant.clone(), filter, page_size: 1, ..Default::default() };
    Ok(!Box::pin(cx.service.read_relationships(cx.request(message))).await?.relationships.is_empty())
}
