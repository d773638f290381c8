//! Whether a difference between two schemas may give access. It is assumed to, unless it clearly cannot.

use portcullis_model::TypeName;

use crate::containers::CONTAINERS;
use crate::diff::ChangeKind;
use crate::expression::{Expression, Mode};
use crate::schema::{Definition, Permission, Schema};

/// The most pairs of operands that are compared for one permission.
const STEPS_MAX: usize = 10_000;

pub(crate) fn gives_access(kind: &ChangeKind, old: &Schema, new: &Schema) -> bool {
    match kind {
        // No relationship names the type yet.
        ChangeKind::DefinitionAdded(name) => new.definition(name).is_some_and(|added| {
            let mut leaves = added.permissions().iter().flat_map(|it| it.expression.leaves());
            leaves.any(|(leaf, _)| matches!(leaf, Expression::SelfObject | Expression::Granted))
        }),
        ChangeKind::DefinitionRemoved(name) => {
            old.definition(name).is_some_and(|gone| gone.members().any(|member| restricts(old, gone, member.name())))
        }
        ChangeKind::RelationAdded(_, name) => is_target_of_all(new, name.as_str()),
        // A role may list the relation's name, which then becomes a permission of its own.
        ChangeKind::RelationRemoved(..)
        | ChangeKind::PermissionAdded(..)
        | ChangeKind::CaveatExpressionChanged(_)
        | ChangeKind::ParameterRemoved(..)
        | ChangeKind::ParameterTypeChanged { .. } => true,
        // A model ignores the stored tuples that it does not allow.
        ChangeKind::SubjectAdded(..) | ChangeKind::SubjectRemoved(..) => new.is_model(),
        ChangeKind::PermissionRemoved(of, name) => {
            old.definition(of).is_some_and(|of| restricts(old, of, name.as_str()))
        }
        ChangeKind::PermissionExpressionChanged(of, name) => {
            let name = name.as_str();
            let both = permission(old, of, name).zip(permission(new, of, name));
            let is_narrower = both.is_some_and(|(before, after)| narrows(old, of, before, after));
            !is_narrower || name == CONTAINERS || old.takes_away(of, name) || new.takes_away(of, name)
        }
        ChangeKind::DefinitionDocChanged(_)
        | ChangeKind::RelationDocChanged(..)
        | ChangeKind::PermissionTypesChanged(..)
        | ChangeKind::PermissionDocChanged(..)
        | ChangeKind::CaveatAdded(_)
        | ChangeKind::CaveatRemoved(_)
        | ChangeKind::CaveatDocChanged(_)
        | ChangeKind::ParameterAdded(..) => false,
    }
}

fn permission<'a>(schema: &'a Schema, of: &TypeName, name: &str) -> Option<&'a Permission> {
    schema.definition(of)?.permission(name)
}

/// Returns whether a member can deny a subject access.
fn restricts(schema: &Schema, of: &Definition, name: &str) -> bool {
    name == CONTAINERS
        || schema.takes_away(of.name(), name)
        || is_target_of_all(schema, name)
        || of.permission(name).is_some_and(|it| schema.restriction_of_holders(of.name(), it).is_some())
}

fn is_target_of_all(schema: &Schema, name: &str) -> bool {
    let mut leaves = schema.definitions().flat_map(Definition::permissions).flat_map(|it| it.expression.leaves());
    leaves.any(|(leaf, _)| {
        matches!(leaf, Expression::Arrow(arrow)
            if arrow.target.as_str() == name && arrow.steps.iter().any(|step| step.mode == Mode::All))
    })
}

fn narrows(old: &Schema, of: &TypeName, before: &Permission, after: &Permission) -> bool {
    let name = before.name.as_str();
    // A permission that does not name `granted` counts every grant, and one that does passes its grants on to others.
    let keeps_grants = match (before.expression.names_granted(), after.expression.names_granted()) {
        (false, true) => false,
        (true, false) => old.restriction_of_holders(of, before).is_none(),
        (false, false) | (true, true) => true,
    };
    // Without one of its ways, a holder may no longer meet the ban on it, here or in a permission that uses this one.
    let may_free_holders = old.has_bans(of, name) && !old.banning_holders().is_empty();
    let only_subtracts = matches!(&after.expression, Expression::Exclusion(base, _) if **base == before.expression);
    keeps_grants
        && (only_subtracts || !may_free_holders)
        && implies(&after.expression, &before.expression, &mut { STEPS_MAX })
}

/// Returns whether `wide` clearly holds wherever `narrow` does.
fn implies(narrow: &Expression, wide: &Expression, steps: &mut usize) -> bool {
    let Some(left) = steps.checked_sub(1) else { return false };
    *steps = left;
    match (narrow, wide) {
        _ if narrow == wide => true,
        (Expression::Nil, _) => true,
        (Expression::Union(all), _) => all.iter().all(|one| implies(one, wide, steps)),
        (_, Expression::Intersection(all)) => all.iter().all(|one| implies(narrow, one, steps)),
        (_, Expression::Union(any)) if any.iter().any(|one| implies(narrow, one, steps)) => true,
        (Expression::Intersection(any), _) => any.iter().any(|one| implies(one, wide, steps)),
        (Expression::Exclusion(base, taken), Expression::Exclusion(wide_base, wide_taken))
            if implies(base, wide_base, steps) && implies(wide_taken, taken, steps) =>
        {
            true
        }
        (Expression::Exclusion(base, _), _) => implies(base, wide, steps),
        _ => false,
    }
}
