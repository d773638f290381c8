//! The documents that describe the service. `base` is the URL that ends in `/scim/v2`.

use serde_json::{Value, json};

use crate::PAGE_MAX;
use crate::schema::{Access, Attribute, ENTERPRISE, Kind, Type};

const CORE: &str = "urn:ietf:params:scim:schemas:core:2.0";

/// Returns the supported features.
pub fn service_provider_config(base: &str) -> Value {
    json!({
        "schemas": [format!("{CORE}:ServiceProviderConfig")],
        "patch": {"supported": true},
        "bulk": {"supported": false, "maxOperations": 0, "maxPayloadSize": 0},
        "filter": {"supported": true, "maxResults": PAGE_MAX},
        "changePassword": {"supported": false},
        "sort": {"supported": false},
        "etag": {"supported": false},
        "authenticationSchemes": [{
            "type": "oauthbearertoken",
            "name": "Bearer token",
            "description": "An API key or a token of a caller with the right `provision`",
        }],
        "meta": {"resourceType": "ServiceProviderConfig", "location": format!("{base}/ServiceProviderConfig")},
    })
}

/// Returns the resource types, each with an `id`.
pub fn resource_types(base: &str) -> Vec<Value> {
    let describe = |kind: Kind| {
        let name = kind.name();
        let extensions = listed_extensions(kind);
        let extensions: Vec<Value> = extensions.map(|one| json!({"schema": one.name, "required": false})).collect();
        json!({
            "schemas": [format!("{CORE}:ResourceType")],
            "id": name,
            "name": name,
            "endpoint": format!("/{name}s"),
            "schema": kind.schema(),
            "schemaExtensions": extensions,
            "meta": {"resourceType": "ResourceType", "location": format!("{base}/ResourceTypes/{name}")},
        })
    };
    vec![describe(Kind::User), describe(Kind::Group)]
}

/// Returns the schemas, each with an `id`.
pub fn schemas(base: &str) -> Vec<Value> {
    let core = [Kind::User, Kind::Group].map(|kind| (kind.schema(), kind.name(), kind.attributes()));
    let extensions = listed_extensions(Kind::User).map(|one| (one.name, "EnterpriseUser", one.parts()));
    let describe = |(id, name, attributes): (&str, &str, &[Attribute])| {
        json!({
            "schemas": [format!("{CORE}:Schema")],
            "id": id,
            "name": name,
            "attributes": attributes.iter().map(attribute).collect::<Vec<_>>(),
            "meta": {"resourceType": "Schema", "location": format!("{base}/Schemas/{id}")},
        })
    };
    core.into_iter().chain(extensions).map(describe).collect()
}

fn listed_extensions(kind: Kind) -> impl Iterator<Item = &'static Attribute> {
    kind.extensions().iter().filter(|extension| extension.name == ENTERPRISE)
}

fn attribute(described: &Attribute) -> Value {
    let (of, more) = match described.of {
        Type::Text => ("string", None),
        Type::Choice(values) => ("string", Some(("canonicalValues", json!(values)))),
        Type::Boolean => ("boolean", None),
        Type::Time => ("dateTime", None),
        Type::Binary => ("binary", None),
        Type::Reference(types) => ("reference", Some(("referenceTypes", json!(types)))),
        Type::Complex(parts) => ("complex", Some(("subAttributes", parts.iter().map(attribute).collect()))),
    };
    let (mutability, returned) = match described.access {
        Access::ReadWrite | Access::Name => ("readWrite", "default"),
        Access::Immutable => ("immutable", "default"),
        Access::ReadOnly => ("readOnly", "default"),
        Access::WriteOnly => ("writeOnly", "never"),
    };
    let is_name = described.access == Access::Name;
    let mut description = json!({
        "name": described.name,
        "type": of,
        "multiValued": described.is_multi,
        "required": is_name,
        "caseExact": described.is_case_exact,
        "mutability": mutability,
        "returned": returned,
        "uniqueness": if is_name { "server" } else { "none" },
    });
    if let Some((name, value)) = more {
        description[name] = value;
    }
    description
}
