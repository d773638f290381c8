//! Conversions from the model to `authzed.api.v1` messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_model::{ConsistencyToken, Context, GroupId, Object, Revision, Subject, Tuple, Value};
use prost_types::value::Kind;
use prost_types::{ListValue, Struct, Value as ProtoValue};

use super::v1;
use crate::from_model::wire_timestamp;

/// Every integer up to this magnitude is exact as a double.
const EXACT_INTEGER_MAX: u64 = 1 << 53;

/// Returns the `ZedToken` for a revision.
pub fn zed_token(group: GroupId, revision: Revision) -> v1::ZedToken {
    v1::ZedToken { token: ConsistencyToken { group, revision }.to_string() }
}

/// Wraps a pagination token in a cursor.
pub fn cursor(token: String) -> v1::Cursor {
    v1::Cursor { token }
}

/// Converts an object to its message.
pub fn object_reference(object: &Object) -> v1::ObjectReference {
    v1::ObjectReference { object_type: object.object_type.to_string(), object_id: object.key.to_string() }
}

/// Converts a subject to its message.
pub fn subject_reference(subject: &Subject) -> v1::SubjectReference {
    let (object, relation) = match subject {
        Subject::Object(object) => (object_reference(object), String::new()),
        Subject::Userset { object, relation } => (object_reference(object), relation.to_string()),
        Subject::Wildcard(object_type) => {
            (v1::ObjectReference { object_type: object_type.to_string(), object_id: "*".to_owned() }, String::new())
        }
    };
    v1::SubjectReference { object: Some(object), optional_relation: relation }
}

/// Converts a relationship, with its caveat and expiration, to its message.
pub fn relationship(tuple: &Tuple) -> v1::Relationship {
    let Tuple { relationship, qualifier } = tuple;
    v1::Relationship {
        resource: Some(object_reference(&relationship.resource)),
        relation: relationship.relation.to_string(),
        subject: Some(subject_reference(&relationship.subject)),
        optional_caveat: qualifier.caveat.as_ref().map(|caveat| v1::ContextualizedCaveat {
            caveat_name: caveat.name.to_string(),
            context: (!caveat.context.is_empty()).then(|| struct_of(&caveat.context)),
        }),
        optional_expires_at: qualifier.expires.map(wire_timestamp),
    }
}

/// Converts a context to a protobuf `Struct`.
pub fn struct_of(context: &Context) -> Struct {
    struct_of_fields(context.fields())
}

/// Converts named values to a protobuf `Struct`, without the size limit of a context.
pub fn struct_of_fields(fields: &BTreeMap<Arc<str>, Value>) -> Struct {
    Struct { fields: fields.iter().map(|(name, value)| (name.to_string(), proto_value(value))).collect() }
}

fn proto_value(value: &Value) -> ProtoValue {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(value) => Kind::BoolValue(*value),
        // A double would round these. Caveats read a decimal string as an integer, here as in SpiceDB.
        Value::Int(value) if value.unsigned_abs() > EXACT_INTEGER_MAX => Kind::StringValue(value.to_string()),
        Value::Uint(value) if *value > EXACT_INTEGER_MAX => Kind::StringValue(value.to_string()),
        #[expect(clippy::cast_precision_loss, reason = "larger integers are handled above")]
        Value::Int(value) => Kind::NumberValue(*value as f64),
        #[expect(clippy::cast_precision_loss, reason = "larger integers are handled above")]
        Value::Uint(value) => Kind::NumberValue(*value as f64),
        Value::Double(value) => Kind::NumberValue(value.get()),
        Value::Text(value) => Kind::StringValue(value.to_string()),
        Value::List(values) => Kind::ListValue(ListValue { values: values.iter().map(proto_value).collect() }),
        Value::Map(values) => Kind::StructValue(Struct {
            fields: values.iter().map(|(name, value)| (name.to_string(), proto_value(value))).collect(),
        }),
    };
    ProtoValue { kind: Some(kind) }
}

/// Lists the missing caveat parameters of a conditional result. Returns `None` if there are none.
pub fn partial(missing: impl Iterator<Item = impl ToString>) -> Option<v1::PartialCaveatInfo> {
    let missing_required_context: Vec<String> = missing.map(|name| name.to_string()).collect();
    (!missing_required_context.is_empty()).then_some(v1::PartialCaveatInfo { missing_required_context })
}
