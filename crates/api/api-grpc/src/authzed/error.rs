//! Maps errors to SpiceDB's status codes and, for invalid requests, its reasons. Errors with no SpiceDB equivalent,
//! such as a node that cannot prove freshness, are reported as in `portcullis.v1`.

use portcullis_machine::Refusal;
use portcullis_model::{Object, RelationName, Subject, TypeName};
use portcullis_schema::{ProblemKind, Problems, Schema};
use portcullis_service::error::Cause;
use portcullis_service::{Code, CursorError, Error};
use tonic::Status;

/// The `ErrorInfo` domain.
const DOMAIN: &str = "authzed.com";
/// Maximum length of a value in the `ErrorInfo` metadata, in bytes.
const METADATA_VALUE_BYTES_MAX: usize = 512;

/// Creates an error with one of SpiceDB's reasons.
pub(super) fn new(code: Code, reason: &str, message: String) -> Error {
    Error::new(code, &format!("ERROR_REASON_{reason}"), message).with(|details| details.domain = DOMAIN)
}

/// Adds `ErrorInfo` metadata, under SpiceDB's keys. Long values are left out, because clients limit the size of a status.
pub(super) fn with_metadata(error: Error, entries: &[(&str, String)]) -> Error {
    let entries = entries.iter().filter(|(_, value)| value.len() <= METADATA_VALUE_BYTES_MAX);
    error.with(|details| details.metadata.extend(entries.map(|(key, value)| ((*key).to_owned(), value.clone()))))
}

/// Encodes an error, in SpiceDB's terms if its cause has an equivalent there.
pub(super) fn status(error: Error) -> Status {
    let message = || error.details().message.clone();
    let translated = error.details().cause.as_ref().and_then(|cause| match cause {
        Cause::Refused(refusal) => refused(refusal),
        Cause::TypeUnknown(object_type) => Some(unknown_definition(object_type)),
        Cause::PermissionUnknown(object_type, permission) => Some(unknown_member(object_type, permission)),
        Cause::TooDeep => Some(new(Code::ResourceExhausted, "MAXIMUM_DEPTH_EXCEEDED", message())),
        Cause::Caveat => Some(new(Code::InvalidArgument, "CAVEAT_EVALUATION_ERROR", message())),
        Cause::HistoryBegins(_) | Cause::Receive(_) => None,
    });
    crate::status::of(translated.unwrap_or(error))
}

/// Converts the refusal of a write, or returns `None` if SpiceDB has no equivalent.
pub(super) fn refused(refusal: &Refusal) -> Option<Error> {
    let (code, reason) = match refusal {
        Refusal::RelationshipExists(_) => (Code::AlreadyExists, "ATTEMPT_TO_RECREATE_RELATIONSHIP"),
        Refusal::PreconditionFailed { .. } => (Code::FailedPrecondition, "WRITE_OR_DELETE_PRECONDITION_FAILURE"),
        Refusal::TypeUnknown(object_type) => return Some(unknown_definition(object_type)),
        Refusal::RelationUnknown { object_type, relation } => {
            return Some(unknown_member(object_type, relation.as_str()));
        }
        Refusal::NotARelation { .. } => (Code::InvalidArgument, "CANNOT_UPDATE_PERMISSION"),
        Refusal::SubjectNotAllowed { .. } => (Code::InvalidArgument, "INVALID_SUBJECT_TYPE"),
        Refusal::CaveatContext { .. } => (Code::InvalidArgument, "CAVEAT_PARAMETER_TYPE_ERROR"),
        Refusal::FilterTooWide { .. } => (Code::InvalidArgument, "TOO_MANY_RELATIONSHIPS_FOR_TRANSACTIONAL_DELETE"),
        Refusal::TooMany { .. } => (Code::InvalidArgument, "TOO_MANY_UPDATES_IN_REQUEST"),
        Refusal::SchemaInvalid(_) => (Code::InvalidArgument, "SCHEMA_PARSE_ERROR"),
        Refusal::SchemaInUse { .. } => (Code::InvalidArgument, "SCHEMA_TYPE_ERROR"),
        // Without a schema, SpiceDB treats every type as unknown.
        Refusal::RelationNeedsSchema(_)
        | Refusal::UsersetNeedsSchema(_)
        | Refusal::QualifierNeedsSchema(_)
        | Refusal::ParentNotObject(_) => (Code::FailedPrecondition, "UNKNOWN_DEFINITION"),
        _ => return None,
    };
    Some(with_metadata(new(code, reason, refusal.to_string()), &metadata(refusal)))
}

fn metadata(refusal: &Refusal) -> Vec<(&'static str, String)> {
    match refusal {
        Refusal::RelationshipExists(relationship) => vec![("relationship", relationship.to_string())],
        Refusal::NotARelation { object_type, permission } => {
            vec![("definition_name", object_type.to_string()), ("permission_name", permission.to_string())]
        }
        Refusal::SubjectNotAllowed { tuple, .. } => vec![
            ("definition_name", tuple.relationship.resource.object_type.to_string()),
            ("relation_name", tuple.relationship.relation.to_string()),
        ],
        Refusal::CaveatContext { caveat, .. } => vec![("caveat_name", caveat.to_string())],
        Refusal::FilterTooWide { max } => vec![("limit", max.to_string())],
        _ => Vec::new(),
    }
}

/// Converts the problems of a schema. SpiceDB parses a schema before it checks the types, so any syntax error wins.
pub(super) fn schema(problems: &Problems) -> Error {
    if let Some(first) = problems.iter().find(|problem| !is_type_error(&problem.kind)) {
        // SpiceDB counts from 0.
        let start = [("start_line_number", first.line), ("start_column_position", first.column)];
        let start = start.map(|(key, number)| (key, number.saturating_sub(1).to_string()));
        return with_metadata(new(Code::InvalidArgument, "SCHEMA_PARSE_ERROR", problems.to_string()), &start);
    }
    let error = new(Code::FailedPrecondition, "SCHEMA_TYPE_ERROR", problems.to_string());
    match problems.iter().next().map(|problem| &problem.kind) {
        Some(ProblemKind::UnknownType { name, .. }) => with_metadata(error, &[("definition_name", name.clone())]),
        _ => error,
    }
}

fn is_type_error(kind: &ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::UnknownType { .. }
            | ProblemKind::UnknownMember { .. }
            | ProblemKind::UnknownCaveat { .. }
            | ProblemKind::DuplicateMember { .. }
            | ProblemKind::DuplicateSubject { .. }
            | ProblemKind::ArrowOverPermission { .. }
            | ProblemKind::ArrowOverWildcard { .. }
            | ProblemKind::UsersetOfWildcard { .. }
            | ProblemKind::CyclicPermission { .. }
            | ProblemKind::UndeclaredTypes { .. }
            | ProblemKind::UnusedParameter { .. }
    )
}

/// Converts the error of a cursor that is malformed or belongs to another query.
pub(super) fn cursor(error: &CursorError) -> Error {
    new(Code::InvalidArgument, "INVALID_CURSOR", error.to_string())
}

/// Rejects a type that is not in the schema. As in SpiceDB, this is an error rather than a denial.
pub(super) fn check_type(schema: Option<&Schema>, object_type: &TypeName) -> Result<(), Error> {
    match schema.and_then(|schema| schema.definition(object_type)) {
        Some(_) => Ok(()),
        None => Err(unknown_definition(object_type)),
    }
}

/// Rejects a relation or permission that is not in the schema.
pub(super) fn check_member(schema: Option<&Schema>, object_type: &TypeName, name: &str) -> Result<(), Error> {
    check_type(schema, object_type)?;
    let definition = schema.and_then(|schema| schema.definition(object_type));
    match definition.and_then(|definition| definition.member(name)) {
        Some(_) => Ok(()),
        None => Err(unknown_member(object_type, name)),
    }
}

/// Rejects a subject type or subject relation that is not in the schema.
pub(super) fn check_kind(
    schema: Option<&Schema>,
    subject_type: &TypeName,
    relation: Option<&RelationName>,
) -> Result<(), Error> {
    match relation {
        None => check_type(schema, subject_type),
        Some(relation) => check_member(schema, subject_type, relation.as_str()),
    }
}

/// Rejects a wildcard subject, or one whose type or relation is not in the schema.
pub(super) fn check_subject(schema: Option<&Schema>, subject: &Subject) -> Result<(), Error> {
    match subject {
        Subject::Object(Object { object_type, .. }) => check_type(schema, object_type),
        Subject::Userset { object, relation } => check_member(schema, &object.object_type, relation.as_str()),
        Subject::Wildcard(_) => {
            let message = "the subject cannot be a wildcard: specify a concrete subject".to_owned();
            Err(Error::without_reason(Code::InvalidArgument, message))
        }
    }
}

fn unknown_definition(object_type: &TypeName) -> Error {
    let message = format!("object definition `{object_type}` not found: correct the type, or add a definition");
    let names = [("definition_name", object_type.to_string())];
    with_metadata(new(Code::FailedPrecondition, "UNKNOWN_DEFINITION", message), &names)
}

fn unknown_member(object_type: &TypeName, name: &str) -> Error {
    let message =
        format!("relation/permission `{name}` not found under definition `{object_type}`: correct the name, or add it");
    let names = [("definition_name", object_type.to_string()), ("relation_or_permission_name", name.to_owned())];
    with_metadata(new(Code::FailedPrecondition, "UNKNOWN_RELATION_OR_PERMISSION", message), &names)
}
