//! `portcullis report access`: all permissions of a subject, or all subjects with access to a resource.
//!
//! Rows come from lookups, so they agree with checks.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use portcullis_client::v1;
use portcullis_model::{Object, PermissionPattern, Subject};
use portcullis_schema::Schema;

use super::super::lookup::with_missing;
use super::super::who::{name, path, subjects};
use super::snapshot::TenantSnapshot;
use crate::args::Output;
use crate::output;

/// A permission that no schema or role names, so that only holders of `type#*` have it.
const UNNAMED: &str = "anything_else";
/// How [`UNNAMED`] is displayed.
const EVERYTHING: &str = "*";

/// Prints a subject's permissions on each object.
pub(super) async fn of_subject(then: &TenantSnapshot<'_>, output: Output, subject: &Subject) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for (object_type, permissions) in permissions(then.schema().await?.as_ref(), &then.roles().await?) {
        for permission in permissions {
            let request = v1::LookupResourcesRequest {
                subject: subject.to_string(),
                permission: permission.clone(),
                resource_type: object_type.clone(),
                consistency: Some(then.when.clone()),
                ..v1::LookupResourcesRequest::default()
            };
            let mut found = then.client.lookup_resources(request).await?;
            while let Some(message) = found.try_next().await? {
                let row = |one: &v1::FoundResource| vec![with_missing(&one.resource, &one.missing), shown(&permission)];
                rows.extend(message.resources.iter().map(row));
            }
        }
    }
    rows.sort();
    output::rows(output, &["resource", "permission"], &rows);
    Ok(())
}

/// Prints each subject's permissions on an object, with the path that grants them.
pub(super) async fn to_resource(then: &TenantSnapshot<'_>, output: Output, resource: &Object) -> anyhow::Result<()> {
    let of_types = permissions(then.schema().await?.as_ref(), &then.roles().await?);
    let mut rows = Vec::new();
    for permission in of_types.get(resource.object_type.as_str()).into_iter().flatten() {
        let request = v1::LookupPastSubjectsRequest {
            permission: permission.clone(),
            resource: resource.to_string(),
            last: Some(then.when.clone()),
            ..v1::LookupPastSubjectsRequest::default()
        };
        let found = subjects(then.client, request).await?;
        rows.extend(found.iter().map(|one| vec![name(one), shown(permission), path(one)]));
    }
    rows.sort();
    output::rows(output, &["subject", "permission", "by"], &rows);
    Ok(())
}

fn shown(permission: &str) -> String {
    if permission == UNNAMED { EVERYTHING } else { permission }.to_owned()
}

/// Returns the permissions of each type, from the schema and from roles.
fn permissions(schema: Option<&Schema>, roles: &[v1::Role]) -> BTreeMap<String, BTreeSet<String>> {
    let mut of_types: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for definition in schema.iter().flat_map(|schema| schema.definitions()) {
        let names = definition.permissions().iter().map(|permission| permission.name.to_string());
        of_types.entry(definition.name().to_string()).or_default().extend(names);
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
