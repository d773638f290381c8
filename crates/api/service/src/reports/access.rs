//! All permissions of a subject, or all subjects with access to a resource.
//!
//! Results come from lookups, so they agree with checks. A row whose check fails is marked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use portcullis_model::{Object, PermissionPattern, Subject};
use portcullis_node::TOKEN_GROUPS;
use portcullis_schema::Schema;
use portcullis_wire::v1;

use super::snapshot::TenantSnapshot;
use super::token_groups::ANY;
use crate::lookup::{self, Use};
use crate::{Call, Error, Guarded, Stream, error};

type Responses = Stream<Guarded<v1::ReportAccessResponse>>;

/// A permission that no schema or role names, so that only holders of `type#*` have it.
const UNNAMED: &str = "anything_else";
/// How [`UNNAMED`] is displayed.
const EVERYTHING: &str = "*";

/// Lists a subject's permissions on each object.
pub(super) async fn of_subject(then: TenantSnapshot, subject: Subject) -> Result<Responses, Error> {
    let mut lookups = Vec::new();
    let schema = then.schema().await?;
    let subject_type = match &subject {
        Subject::Object(object) | Subject::Userset { object, .. } => &object.object_type,
        Subject::Wildcard(subject_type) => subject_type,
    };
    // A grant may go to a type that the schema lacks.
    if schema.as_ref().is_some_and(|schema| schema.definition(subject_type).is_none()) {
        let prefix = format!("{subject_type}:");
        if !then.grants().await?.iter().any(|grant| grant.subject.starts_with(&prefix)) {
            return Err(error::type_unknown(subject_type));
        }
    }
    let of_types = permissions(schema.as_ref(), &then.roles().await?);
    let unknown = then.service.has_token_groups(&then.tenant, &subject, of_types.keys().cloned()).then(|| {
        let resources = vec![v1::FoundResource { resource: ANY.to_owned(), missing: vec![TOKEN_GROUPS.to_owned()] }];
        Ok(Guarded::new(
            v1::ReportAccessResponse { permission: ANY.to_owned(), resources, ..Default::default() },
            || true,
        ))
    });
    for (resource_type, permissions) in of_types {
        for permission in permissions {
            let (tenant, consistency) = then.scope();
            let subject = subject.to_string();
            let resource_type = resource_type.clone();
            lookups.push(v1::ListResourcesRequest {
                tenant,
                consistency,
                subject,
                permission,
                resource_type,
                ..Default::default()
            });
        }
    }
    let then = Arc::new(then);
    let found = stream::iter(lookups).then(move |lookup| resources(Arc::clone(&then), lookup)).try_flatten();
    Ok(found.chain(stream::iter(unknown)).boxed())
}

async fn resources(then: Arc<TenantSnapshot>, lookup: v1::ListResourcesRequest) -> Result<Responses, Error> {
    let permission = shown(&lookup.permission);
    let call = Call::streamed(&then.service, then.request(lookup)).await?;
    let found = lookup::resources_for(Use::Report, &then.service, call, lookup::LastToken::Empty).await?;
    let responses = found.map_ok(move |found| {
        let permission = permission.clone();
        found.map(|found| v1::ReportAccessResponse { permission, resources: found.resources, ..Default::default() })
    });
    Ok(responses.boxed())
}

/// Lists each subject's permissions on an object, with the path that grants them.
pub(super) async fn to_resource(then: TenantSnapshot, resource: Object) -> Result<Responses, Error> {
    let schema = then.schema().await?;
    let permissions = match permissions(schema.as_ref(), &then.roles().await?).remove(resource.object_type.as_str()) {
        None if schema.is_some() => return Err(error::type_unknown(&resource.object_type)),
        permissions => permissions.unwrap_or_default(),
    };
    let then = Arc::new(then);
    let lookup = move |permission| subjects(Arc::clone(&then), resource.to_string(), permission);
    Ok(stream::iter(permissions).then(lookup).try_flatten().boxed())
}

async fn subjects(then: Arc<TenantSnapshot>, resource: String, permission: String) -> Result<Responses, Error> {
    let (tenant, last) = then.scope();
    let name = shown(&permission);
    let lookup = v1::LookupPastSubjectsRequest { tenant, permission, resource, last, ..Default::default() };
    let found = then.service.lookup_past_subjects(then.request(lookup)).await?;
    // History is immutable, so there is nothing to revalidate.
    let responses = found.map_ok(move |found| {
        let response =
            v1::ReportAccessResponse { permission: name.clone(), subjects: found.subjects, ..Default::default() };
        Guarded::new(response, || true)
    });
    Ok(responses.boxed())
}

pub(crate) fn shown(permission: &str) -> String {
    if permission == UNNAMED { EVERYTHING } else { permission }.to_owned()
}

/// Returns the permissions of each type, from the schema and from roles.
pub(crate) fn permissions(schema: Option<&Schema>, roles: &[v1::Role]) -> BTreeMap<String, BTreeSet<String>> {
    let mut of_types: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    if let Some(schema) = schema {
        for definition in schema.definitions() {
            let names = schema.reported_names(definition.name()).map(|name| name.to_string());
            of_types.entry(definition.name().to_string()).or_default().extend(names);
        }
    }
    let patterns = roles.iter().flat_map(|role| &role.permissions);
    for pattern in patterns.filter_map(|pattern| pattern.parse::<PermissionPattern>().ok()) {
        let (object_type, name) = match pattern {
            PermissionPattern::One(one) => (one.object_type, one.name.to_string()),
            PermissionPattern::All(object_type) => (object_type, UNNAMED.to_owned()),
        };
        of_types.entry(object_type.to_string()).or_default().insert(name);
    }
    of_types
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_those_of_the_schema_and_of_roles() {
        let schema = "definition user {} definition doc { relation viewer: user permission view = viewer }";
        let schema = portcullis_schema::compile(schema).unwrap();
        let names = ["doc#edit", "doc#view", "folder#*"].map(str::to_owned).to_vec();
        let roles = [v1::Role { permissions: names, ..v1::Role::default() }];
        let found = permissions(Some(&schema), &roles);
        let found = found.iter().map(|(name, of)| (name.as_str(), of.iter().map(|one| shown(one)).collect::<Vec<_>>()));
        let expected = [("doc", vec!["edit", "view"]), ("folder", vec!["*"]), ("user", vec![])];
        assert!(found.eq(expected.map(|(name, of)| (name, of.into_iter().map(str::to_owned).collect()))));
    }
}
