//! `SchemaService`.

use portcullis_machine::Refusal;
use portcullis_model::TenantId;
use portcullis_schema::{Edition, Schema, Shared, compile, diff, has_spicedb_layout, print};
use portcullis_service::error::Cause;
use portcullis_service::{Call, CallContext, Code, Error, Freshness, error as native};
use portcullis_wire::authzed::v1;
use portcullis_wire::rpc::SchemaService;

use super::{Front, error, freshness, reflect, reply, token};
use crate::router::{Router, add_method};

pub(super) fn add_to(methods: &mut Router<Front>) {
    macro_rules! methods {
        ($($method:ident),+) => {$(
            add_method!(methods, SchemaService::$method(), |front, request| {
                let (call, tenant) = front.admit(request).await?;
                reply($method(call, tenant).await)
            });
        )+};
    }
    methods!(read_schema, write_schema, reflect_schema, computable_permissions, dependent_relations, diff_schema);
}

async fn read_schema(call: Call<v1::ReadSchemaRequest>, tenant: TenantId) -> Result<v1::ReadSchemaResponse, Error> {
    let (text, read_at) = call.read_schema(&tenant, Freshness::Linearizable).await?;
    let text = text.ok_or_else(none)?;
    // SpiceDB's tools parse the text that they read.
    let schema_text = if has_spicedb_layout(&text) { text } else { print(&stored(&text)) };
    Ok(v1::ReadSchemaResponse { schema_text, read_at: token(read_at) })
}

async fn write_schema(call: Call<v1::WriteSchemaRequest>, tenant: TenantId) -> Result<v1::WriteSchemaResponse, Error> {
    let written = call.write_schema(tenant, call.message.schema.clone()).await;
    let written = written.map_err(|refused| match refused.details().cause {
        // The refusal has the text of the problems, but not their kinds.
        Some(Cause::Refused(Refusal::SchemaInvalid(_))) => {
            Shared::compile(Edition::LATEST, &call.message.schema).schema().err().map_or(refused, error::schema)
        }
        _ => refused,
    })?;
    Ok(v1::WriteSchemaResponse { written_at: token(written) })
}

async fn reflect_schema(
    call: Call<v1::ReflectSchemaRequest>,
    tenant: TenantId,
) -> Result<v1::ReflectSchemaResponse, Error> {
    let (schema, read_at) = compiled(&call, call.message.consistency.as_ref(), &tenant).await?;
    let filters = &call.message.optional_filters;
    if let Some(index) =
        filters.iter().position(|one| reflect::narrows(one) && one.optional_definition_name_filter.is_empty())
    {
        let field = format!("optional_filters[{index}].optional_definition_name_filter");
        return Err(native::invalid(&field, "a value is required to filter by relation or permission"));
    }
    Ok(v1::ReflectSchemaResponse {
        definitions: reflect::definitions(&schema, filters),
        caveats: reflect::caveats(&schema, filters),
        read_at,
    })
}

async fn computable_permissions(
    call: Call<v1::ComputablePermissionsRequest>,
    tenant: TenantId,
) -> Result<v1::ComputablePermissionsResponse, Error> {
    let message = &call.message;
    let (schema, read_at) = compiled(&call, message.consistency.as_ref(), &tenant).await?;
    let object_type = portcullis_wire::field("definition_name", &message.definition_name);
    let object_type = object_type.map_err(native::field)?;
    error::check_member(Some(&schema), &object_type, &message.relation_name)?;
    let dependents = schema.dependents(&object_type, &message.relation_name).unwrap_or_default();
    let name_filter = message.optional_definition_name_filter.as_str();
    let permissions =
        dependents.iter().filter(|one| one.is_permission && one.object_type.as_str().starts_with(name_filter));
    let permissions = permissions.map(reflect::reference).collect();
    Ok(v1::ComputablePermissionsResponse { permissions, read_at })
}

async fn dependent_relations(
    call: Call<v1::DependentRelationsRequest>,
    tenant: TenantId,
) -> Result<v1::DependentRelationsResponse, Error> {
    let message = &call.message;
    let (schema, read_at) = compiled(&call, message.consistency.as_ref(), &tenant).await?;
    let object_type = portcullis_wire::field("definition_name", &message.definition_name);
    let object_type = object_type.map_err(native::field)?;
    error::check_member(Some(&schema), &object_type, &message.permission_name)?;
    if schema.definition(&object_type).is_some_and(|definition| definition.relation(&message.permission_name).is_some())
    {
        return Err(native::invalid("permission_name", "a relation has no dependencies: specify a permission"));
    }
    let dependencies = schema.dependencies(&object_type, &message.permission_name).unwrap_or_default();
    let relations = dependencies.iter().map(reflect::reference).collect();
    Ok(v1::DependentRelationsResponse { relations, read_at })
}

async fn diff_schema(call: Call<v1::DiffSchemaRequest>, tenant: TenantId) -> Result<v1::DiffSchemaResponse, Error> {
    let (schema, read_at) = compiled(&call, call.message.consistency.as_ref(), &tenant).await?;
    let other = compile(&call.message.comparison_schema).map_err(|problems| error::schema(&problems))?;
    let changes = diff(&schema, &other);
    let diffs = changes.iter().filter_map(|change| reflect::change(&schema, &other, &change.kind)).collect();
    Ok(v1::DiffSchemaResponse { diffs, read_at })
}

async fn compiled(
    call: &CallContext,
    consistency: Option<&v1::Consistency>,
    tenant: &TenantId,
) -> Result<(Schema, Option<v1::ZedToken>), Error> {
    let (text, read_at) = call.read_schema(tenant, freshness(call, tenant, consistency).await?).await?;
    Ok((stored(&text.ok_or_else(none)?), token(read_at)))
}

fn stored(text: &str) -> Schema {
    Shared::compile(Edition::LATEST, text).schema().expect("INVARIANT: only valid schemas are stored")
}

fn none() -> Error {
    Error::without_reason(Code::NotFound, "No schema has been defined; please call WriteSchema to start")
}
