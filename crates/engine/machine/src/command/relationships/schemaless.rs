//! Relations in a tenant without a schema: only `member`, for groups, and `parent`, for scopes.

use portcullis_model::{PARENT, Subject, Tuple, TupleFilter};

use crate::Refusal;

/// The group membership relation.
pub(crate) const MEMBER: &str = "member";

/// Refuses a subject that could never have a member.
pub(crate) fn check_subject(subject: &Subject) -> Result<(), Refusal> {
    match subject {
        Subject::Userset { relation, .. } if relation.as_str() != MEMBER => {
            Err(Refusal::UsersetNeedsSchema(subject.clone()))
        }
        Subject::Userset { .. } | Subject::Object(_) | Subject::Wildcard(_) => Ok(()),
    }
}

/// Refuses a tuple that has no meaning without a schema.
pub(crate) fn check_tuple(has_marks: bool, tuple: &Tuple) -> Result<(), Refusal> {
    if !(tuple.qualifier.is_none() || (has_marks && tuple.qualifier.unmarked().is_none())) {
        return Err(Refusal::QualifierNeedsSchema(Box::new(tuple.clone())));
    }
    let relationship = &tuple.relationship;
    match (relationship.relation.as_str(), &relationship.subject) {
        (MEMBER, subject) => check_subject(subject),
        (PARENT, Subject::Object(_)) => Ok(()),
        (PARENT, Subject::Userset { .. } | Subject::Wildcard(_)) => {
            Err(Refusal::ParentNotObject(Box::new(relationship.clone())))
        }
        _ => Err(Refusal::RelationNeedsSchema(relationship.relation.clone())),
    }
}

/// Refuses a filter that names a relation which needs a schema.
pub(crate) fn check_filter(filter: &TupleFilter) -> Result<(), Refusal> {
    let of_resource = filter.relation.iter().filter(|relation| relation.as_str() != PARENT);
    let of_subject = filter.subject.iter().filter_map(|subject| subject.relation.as_ref()?.as_ref());
    let unknown = of_resource.chain(of_subject).find(|relation| relation.as_str() != MEMBER);
    unknown.map_or(Ok(()), |relation| Err(Refusal::RelationNeedsSchema(relation.clone())))
}
