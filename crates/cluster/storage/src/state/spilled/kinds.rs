//! Uses the schema to determine which rows can exist, so that lookups of impossible rows are skipped.

use portcullis_model::TypeName;
use portcullis_schema::{AllowedSubject, Schema, SubjectKind};

/// Returns the allowed subjects of a type's relation, or `None` if no schema defines it.
pub(super) fn allowed<'a>(
    schema: Option<&'a Schema>,
    object_type: &str,
    relation: &str,
) -> Option<&'a [AllowedSubject]> {
    let object_type: TypeName = object_type.parse().ok()?;
    Some(&schema?.definition(&object_type)?.relation(relation)?.subjects)
}

/// Whether a relationship with any of these subjects can have a caveat or an expiration. Without a schema, none can.
pub(super) fn may_be_qualified(allowed: Option<&[AllowedSubject]>) -> bool {
    allowed.is_some_and(|allowed| allowed.iter().any(|subject| subject.caveat.is_some() || subject.expiration))
}

/// Whether a subject name matches any of the allowed subjects.
pub(super) fn may_be(allowed: &[AllowedSubject], subject: &str) -> bool {
    allowed.iter().any(|allowed| is_one(allowed, subject))
}

fn is_one(allowed: &AllowedSubject, subject: &str) -> bool {
    let Some((object_type, rest)) = subject.split_once(':') else { return true };
    let of_kind = match &allowed.kind {
        SubjectKind::Userset(relation) => rest.rsplit_once('#').is_some_and(|(_, own)| own == relation.as_str()),
        SubjectKind::Wildcard => rest == "*",
        SubjectKind::Direct => rest != "*" && !rest.contains('#'),
    };
    of_kind && object_type == allowed.object_type.as_str()
}

/// Returns the distinct types of the allowed subjects that are usersets.
pub(super) fn userset_types<'a>(allowed: impl IntoIterator<Item = &'a AllowedSubject>) -> Vec<&'a TypeName> {
    let usersets = allowed.into_iter().filter(|subject| matches!(subject.kind, SubjectKind::Userset(_)));
    let mut types: Vec<&TypeName> = usersets.map(|subject| &subject.object_type).collect();
    types.sort();
    types.dedup();
    types
}

/// Whether any relation with this name allows the named subject.
pub(super) fn may_be_in_any(schema: &Schema, relation: &str, subject: &str) -> bool {
    let relations = schema.definitions().filter_map(|definition| definition.relation(relation));
    relations.into_iter().any(|relation| may_be(&relation.subjects, subject))
}
