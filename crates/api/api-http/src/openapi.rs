//! The `OpenAPI` 3.1 description of the JSON API and of SpiceDB's routes, derived from the descriptors.

use std::sync::LazyLock;

use bytes::Bytes;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

use crate::codec::{BYTES, JSON_LINES};
use crate::{JSON, methods};

/// Returns the document, which is built on first use.
pub(crate) fn document() -> Bytes {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| build().to_string().into());
    DOCUMENT.clone()
}

/// The schemas of the messages that are referred to, by full name.
struct Schemas(Map<String, Value>);

fn build() -> Value {
    let mut schemas = Schemas(Map::new());
    let paths: Map<String, Value> =
        methods::all().map(|(path, method)| (path.clone(), json!({"post": schemas.operation(method)}))).collect();
    let error = json!({
        "type": "object",
        "required": ["code", "message"],
        "properties": {
            "code": {"type": ["string", "integer"], "description": "The gRPC code: a number on SpiceDB's routes, else a name."},
            "message": {"type": "string"},
            "details": {"type": "array", "items": {"type": "object"}},
        },
    });
    schemas.0.insert("Error".to_owned(), error);
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Portcullis", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "security": [{"bearer": []}, {}],
        "components": {
            "schemas": schemas.0,
            "securitySchemes": {"bearer": {"type": "http", "scheme": "bearer", "description": "An API key or a token."}},
        },
    })
}

impl Schemas {
    fn operation(&mut self, method: &MethodDescriptor) -> Value {
        let service = method.parent_service();
        let error = reference("Error");
        let output = self.message(&method.output());
        let (description, content, error) = if method.is_server_streaming() {
            let name = format!("{}Line", method.output().full_name());
            self.0.insert(name.clone(), json!({"type": "object", "properties": {"result": output, "error": error}}));
            // The whole body is not one JSON value, and generators drop a response whose type they do not know.
            let body = json!({"schema": {"type": "string", "format": "binary"}, "x-line-schema": reference(&name)});
            let description = format!("One `{name}` in JSON per line.");
            if service.package_name() == "portcullis.v1" {
                (description, json!({JSON_LINES: body, BYTES: body}), error)
            } else {
                // SpiceDB labels its lines as JSON, which a generated client would parse as one value.
                // So would a validator, if that entry had a schema.
                let content = json!({"application/*": {"x-line-schema": reference(&name)}, BYTES: body});
                (description, content, json!({"anyOf": [error, reference(&name)]}))
            }
        } else {
            ("The response.".to_owned(), json!({JSON: {"schema": output}}), error)
        };
        let operation = json!({
            "operationId": format!("{}_{}", service.name(), method.name()),
            "tags": [service.full_name()],
            "requestBody": {"required": true, "content": {JSON: {"schema": self.message(&method.input())}}},
            "responses": {
                "200": {"description": description, "content": content},
                "default": {"description": "An error.", "content": {JSON: {"schema": error}}},
            },
        });
        described(operation, &method.parent_file(), method.path())
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        let name = message.full_name();
        match name {
            "google.protobuf.Timestamp" => return json!({"type": "string", "format": "date-time"}),
            "google.protobuf.Duration" => return json!({"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$"}),
            "google.protobuf.FieldMask" => return json!({"type": "string"}),
            "google.protobuf.Struct" | "google.protobuf.Any" => return json!({"type": "object"}),
            _ => {}
        }
        if !self.0.contains_key(name) {
            // The placeholder ends the recursion of messages that contain themselves.
            self.0.insert(name.to_owned(), Value::Null);
            let properties: Map<String, Value> =
                message.fields().map(|field| (field.json_name().to_owned(), self.field(&field))).collect();
            let schema = json!({"type": "object", "properties": properties});
            self.0.insert(name.to_owned(), described(schema, &message.parent_file(), message.path()));
        }
        reference(name)
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                json!({"type": "object", "additionalProperties": self.kind(entry.map_entry_value_field().kind())})
            }
            kind if field.is_list() => json!({"type": "array", "items": self.kind(kind)}),
            kind @ Kind::Message(_) if field.parent_file().package_name() != "portcullis.v1" => {
                json!({"anyOf": [self.kind(kind), {"type": "null"}]})
            }
            kind => self.kind(kind),
        };
        described(schema, &field.parent_file(), field.path())
    }

    fn kind(&mut self, kind: Kind) -> Value {
        match kind {
            Kind::Double | Kind::Float => json!({"type": "number"}),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({"type": "integer", "format": "int32"}),
            Kind::Uint32 | Kind::Fixed32 => json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({"type": "string", "pattern": "^-?[0-9]+$"}),
            Kind::Uint64 | Kind::Fixed64 => json!({"type": "string", "pattern": "^[0-9]+$"}),
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => json!({"type": "string", "contentEncoding": "base64"}),
            Kind::Message(message) => self.message(&message),
            Kind::Enum(values) => {
                json!({"type": "string", "enum": values.values().map(|value| value.name().to_owned()).collect::<Vec<_>>()})
            }
        }
    }
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Adds the comment of the declaration at `path`, if it has one.
fn described(mut schema: Value, file: &FileDescriptor, path: &[i32]) -> Value {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    if let Some(comment) = locations.find(|location| location.path == path).and_then(|at| at.leading_comments.as_ref())
    {
        schema["description"] = comment.lines().map(str::trim).collect::<Vec<_>>().join("\n").into();
    }
    schema
}
