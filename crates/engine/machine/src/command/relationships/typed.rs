//! Validates relationships against a schema.

use std::borrow::Cow;

use portcullis_model::{LockTarget, Qualifier, RelationName, Relationship, Subject, Tuple, TupleFilter, TypeName};
use portcullis_schema::{AllowedSubject, Edition, Member, Relation, Schema, SubjectKind};

use super::schemaless;
use crate::{Refusal, since};

/// Refuses a tuple whose relation, subject, caveat or expiration the schema does not allow.
pub fn check_tuple(schema: &Schema, tuple: &Tuple) -> Result<(), Refusal> {
    check_tuple_in(Edition::LATEST, schema, tuple)
}

/// Refuses a tuple that a tenant with this schema, or without one, cannot store.
pub fn check_storable(schema: Option<&Schema>, tuple: &Tuple) -> Result<(), Refusal> {
    schema.map_or_else(|| schemaless::check_tuple(true, tuple), |schema| check_tuple(schema, tuple))
}

/// Refuses a tuple that a tenant cannot have stored. A store may have any, because its older models may allow it.
pub(crate) fn check_restorable(edition: Edition, schema: Option<&Schema>, tuple: &Tuple) -> Result<(), Refusal> {
    match schema {
        Some(schema) if schema.is_model() => Ok(()),
        Some(schema) => check_tuple_in(edition, schema, tuple),
        None => schemaless::check_tuple(edition >= Edition::of(since::KEPT_RELATIONSHIPS), tuple),
    }
}

/// Refuses a filter that names a type or relation which no stored relationship can have, or a permission.
pub fn check_filter(schema: Option<&Schema>, filter: &TupleFilter) -> Result<(), Refusal> {
    let Some(schema) = schema else { return schemaless::check_filter(filter) };
    let definition = |object_type: &TypeName| {
        schema.definition(object_type).ok_or_else(|| Refusal::TypeUnknown(object_type.clone()))
    };
    match (&filter.resource_type, &filter.relation) {
        (Some(object_type), Some(name)) => relation(schema, object_type, name).map(drop)?,
        (Some(object_type), None) => definition(object_type).map(drop)?,
        (None, _) => {}
    }
    let Some(selected) = &filter.subject else { return Ok(()) };
    let of_subject = definition(&selected.object_type)?;
    if let Some(Some(name)) = &selected.relation
        && of_subject.member(name.as_str()).is_none()
    {
        return Err(Refusal::RelationUnknown { object_type: selected.object_type.clone(), relation: name.clone() });
    }
    Ok(())
}

/// Refuses a relationship that cannot be stored under any caveat or expiration.
pub fn check_relationship(schema: Option<&Schema>, relationship: &Relationship) -> Result<(), Refusal> {
    let tuple = Tuple { relationship: relationship.clone(), qualifier: Qualifier::default() };
    let Some(schema) = schema else { return schemaless::check_tuple(false, &tuple) };
    if allows_subject(schema, relationship) {
        return Ok(());
    }
    check_tuple(schema, &tuple)
}

/// Returns whether a relationship can be stored under some caveat or expiration.
pub fn allows_subject(schema: &Schema, relationship: &Relationship) -> bool {
    let relation = relation(schema, &relationship.resource.object_type, &relationship.relation);
    relation.is_ok_and(|relation| relation.subjects.iter().any(|allowed| is_subject(allowed, &relationship.subject)))
}

/// Refuses a lock on a userset that grants can add to. Only schemas of cluster version 9 have such usersets.
pub(crate) fn check_lock_ignores_grants(schema: &Schema, target: &LockTarget) -> Result<(), Refusal> {
    match target.as_subject() {
        Subject::Userset { object, relation } if schema.depends_on_grants(&object.object_type, relation.as_str()) => {
            Err(Refusal::LockOnGrants(target.clone()))
        }
        Subject::Userset { .. } | Subject::Object(_) | Subject::Wildcard(_) => Ok(()),
    }
}

/// Like [`check_tuple`], with the diagnostics of an edition.
pub(crate) fn check_tuple_in(edition: Edition, schema: &Schema, tuple: &Tuple) -> Result<(), Refusal> {
    let Tuple { relationship, qualifier } = tuple;
    let has_marks = edition >= Edition::of(since::KEPT_RELATIONSHIPS);
    let qualifier = &*if has_marks { qualifier.unmarked() } else { Cow::Borrowed(qualifier) };
    let relation = relation(schema, &relationship.resource.object_type, &relationship.relation)?;
    let allowed: Vec<&AllowedSubject> =
        relation.subjects.iter().filter(|allowed| is_subject(allowed, &relationship.subject)).collect();
    if !allowed.iter().any(|allowed| is_qualifier(allowed, qualifier)) {
        let names = relation.subjects.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | ");
        return Err(Refusal::SubjectNotAllowed { tuple: Box::new(tuple.clone()), allowed: names });
    }
    let Some(caveat) = &qualifier.caveat else { return Ok(()) };
    let known = schema.caveat(&caveat.name).expect("INVARIANT: a schema allows only caveats that it has");
    known.program().check_context_in(edition, &caveat.context).map_err(|error| Refusal::CaveatContext {
        relationship: Box::new(relationship.clone()),
        caveat: caveat.name.clone(),
        problem: error.message(edition),
    })
}

/// Refuses a subject that could never have a member.
pub(crate) fn check_subject(schema: &Schema, subject: &Subject) -> Result<(), Refusal> {
    let (object_type, member) = match subject {
        Subject::Object(_) | Subject::Wildcard(_) => return Ok(()),
        Subject::Userset { object, relation } => (&object.object_type, relation),
    };
    let definition = schema.definition(object_type).ok_or_else(|| Refusal::TypeUnknown(object_type.clone()))?;
    match definition.member(member.as_str()) {
        Some(_) => Ok(()),
        None => Err(Refusal::RelationUnknown { object_type: object_type.clone(), relation: member.clone() }),
    }
}

fn relation<'a>(schema: &'a Schema, object_type: &TypeName, name: &RelationName) -> Result<&'a Relation, Refusal> {
    if let Some(relation) = schema.relation_storing(object_type, name.as_str()) {
        return Ok(relation);
    }
    let definition = schema.definition(object_type).ok_or_else(|| Refusal::TypeUnknown(object_type.clone()))?;
    match definition.member(name.as_str()) {
        Some(Member::Permission(_)) => {
            Err(Refusal::NotARelation { object_type: object_type.clone(), permission: name.clone() })
        }
        Some(Member::Relation(_)) | None => {
            Err(Refusal::RelationUnknown { object_type: object_type.clone(), relation: name.clone() })
        }
    }
}

fn is_subject(allowed: &AllowedSubject, subject: &Subject) -> bool {
    match (&allowed.kind, subject) {
        (SubjectKind::Direct, Subject::Object(object)) => object.object_type == allowed.object_type,
        (SubjectKind::Userset(name), Subject::Userset { object, relation }) => {
            object.object_type == allowed.object_type && name == relation
        }
        (SubjectKind::Wildcard, Subject::Wildcard(object_type)) => *object_type == allowed.object_type,
        (SubjectKind::Direct | SubjectKind::Userset(_) | SubjectKind::Wildcard, _) => false,
    }
}

fn is_qualifier(allowed: &AllowedSubject, qualifier: &Qualifier) -> bool {
    let caveat = qualifier.caveat.as_ref().map(|caveat| &caveat.name);
    allowed.caveat.as_ref() == caveat && allowed.expiration == qualifier.expires.is_some()
}
