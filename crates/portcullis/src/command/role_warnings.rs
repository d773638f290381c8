//! Warns about roles whose grants ignore an exclusion or intersection in the schema.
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
        warn(&schema, role);
    }
}

/// Checks the tenant's roles against a schema that was just written.
pub(super) async fn warn_about_schema(client: &Client, schema: &Schema) {
    let mut request = v1::ListRolesRequest::default();
    while let Ok(page) = client.list_roles(request.clone()).await {
        for role in &page.roles {
            warn(schema, role);
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
}

fn warn(schema: &Schema, role: &v1::Role) {
    let patterns = role.permissions.iter().filter_map(|text| text.parse::<PermissionPattern>().ok());
    let bypassed = patterns.flat_map(|pattern| schema.bypassed_by(&pattern)).take(WARNINGS_MAX);
    output::warnings(&bypassed.map(|bypass| format!("role `{}`: {bypass}", role.id)).collect::<Vec<_>>());
}
