//! Warns about roles that name a permission which the schema lacks, or whose grants ignore an exclusion or intersection in it.
//!
//! The write has succeeded by then. A caller who may not read the schema or the roles gets no warning.

use portcullis_cli::output;
use portcullis_client::{Client, v1};
use portcullis_model::PermissionPattern;
use portcullis_schema::{Schema, compile};

/// The maximum number of warnings about one role.
const WARNINGS_MAX: usize = 20;

/// Checks a role that was just written against the tenant's schema.
pub(super) async fn warn_about_role(client: &Client, role: Option<&v1::Role>) {
    let Some(role) = role.filter(|role| !role.permissions.is_empty()) else { return };
    let Ok(stored) = client.read_schema(v1::ReadSchemaRequest::default()).await else { return };
    if let Ok(schema) = compile(&stored.schema) {
        warn_about_message(&schema, role);
    }
}

/// Checks the tenant's roles against a schema that was just written.
pub(super) async fn warn_about_schema(client: &Client, schema: &Schema) {
    let mut request = v1::ListRolesRequest::default();
    while let Ok(page) = client.list_roles(request.clone()).await {
        for role in &page.roles {
            warn_about_message(schema, role);
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
}

/// Checks a role's own permissions against a schema.
pub(super) fn warn(schema: &Schema, id: &str, patterns: impl Iterator<Item = PermissionPattern>) {
    let of_pattern = |pattern: PermissionPattern| {
        let bypassed = schema.bypassed_by(&pattern).into_iter().map(|bypass| bypass.to_string());
        bypassed.chain(unknown(schema, &pattern)).collect::<Vec<_>>()
    };
    let warnings = patterns.flat_map(of_pattern).take(WARNINGS_MAX).map(|text| format!("role `{id}`: {text}"));
    output::warnings(&warnings.collect::<Vec<_>>());
}

fn warn_about_message(schema: &Schema, role: &v1::Role) {
    warn(schema, &role.id, role.permissions.iter().filter_map(|text| text.parse().ok()));
}

/// A role may add a permission to those of the schema, but a misspelt one gives no access that is ever checked.
fn unknown(schema: &Schema, pattern: &PermissionPattern) -> Option<String> {
    let object_type = pattern.object_type();
    match (schema.definition(object_type), pattern) {
        (None, _) => Some(format!("the schema has no type `{object_type}`: check the spelling of `{pattern}`")),
        (Some(definition), PermissionPattern::One(one)) if definition.member(one.name.as_str()).is_none() => {
            Some(format!(
                "the schema has no `{pattern}`: correct the name, or declare it with `permission {} = granted`",
                one.name
            ))
        }
        (Some(_), _) => None,
    }
}
