//! Translates an authorization model to a schema.
//!
//! INVARIANT: the text of a model reaches the schema only as escaped names and as expressions that compile on their own, so it
//! cannot declare anything else there.

mod condition;
mod fields;
mod rules;

use std::collections::BTreeSet;

use portcullis_model::{CaveatName, RelationName, TypeName};
use portcullis_schema::{DIRECT_SUFFIX, Edition, Shared};
use portcullis_wire::openfga::v1::relation_reference::RelationOrWildcard;
use portcullis_wire::openfga::v1::userset::Userset;
use portcullis_wire::openfga::v1::{self, AuthorizationModel, RelationReference, TypeDefinition};

use crate::{Code, Error, name};

pub use fields::check_fields;

/// A model as a schema.
pub struct Translation {
    pub text: String,
    pub schema: portcullis_schema::Schema,
}

/// Checks a model by OpenFGA's rules, and translates it. [`check_fields`] must have accepted it.
pub fn translate(model: &AuthorizationModel) -> Result<Translation, Error> {
    rules::check(model)?;
    let mut blocks = vec!["use openfga".to_owned()];
    for definition in &model.type_definitions {
        blocks.push(type_text(definition)?);
    }
    for (key, condition) in &model.conditions {
        blocks.push(condition::text(&ours::<CaveatName>(key)?, key, condition)?);
    }
    let text = blocks.join("\n\n") + "\n";
    let compiled = Shared::compile(Edition::LATEST, &text);
    let schema = compiled.schema().map_err(|problems| {
        let problems: Vec<String> = problems.iter().map(|problem| problem.kind.to_string()).collect();
        invalid(problems.join("; "))
    })?;
    let written = model.conditions.values().map(|condition| condition.expression.trim());
    if !schema.caveats().map(|caveat| caveat.expression.as_str()).eq(written) {
        return Err(invalid("a condition has unbalanced braces: remove them from its comments"));
    }
    Ok(Translation { text, schema })
}

fn type_text(definition: &TypeDefinition) -> Result<String, Error> {
    let mut relations = Vec::new();
    let mut permissions = Vec::new();
    for (relation, rewrite) in &definition.relations {
        let name = ours::<RelationName>(relation)?;
        let is_plain = matches!(rewrite.userset, Some(Userset::This(_)));
        let stored = if is_plain { name.to_string() } else { format!("{name}{DIRECT_SUFFIX}") };
        let mut seen = BTreeSet::new();
        let mut subjects =
            restrictions(definition, relation).iter().map(subject_text).collect::<Result<Vec<_>, _>>()?;
        subjects.retain(|subject| seen.insert(subject.clone()));
        if !subjects.is_empty() {
            RelationName::new(&stored).map_err(|_| too_long(relation))?;
            relations.push(format!("\n\trelation {stored}: {}", subjects.join(" | ")));
        }
        if !is_plain {
            permissions.push(format!("\n\tpermission {name} = {}", expression(rewrite, &stored, false)?));
        }
    }
    let members = [relations, permissions].concat().concat();
    let end = if members.is_empty() { "" } else { "\n" };
    Ok(format!("definition {} {{{members}{end}}}", ours::<TypeName>(&definition.r#type)?))
}

fn subject_text(allowed: &RelationReference) -> Result<String, Error> {
    let object_type = ours::<TypeName>(&allowed.r#type)?;
    let subject = match &allowed.relation_or_wildcard {
        None => object_type.to_string(),
        Some(RelationOrWildcard::Wildcard(_)) => format!("{object_type}:*"),
        Some(RelationOrWildcard::Relation(relation)) => format!("{object_type}#{}", ours::<RelationName>(relation)?),
    };
    Ok(match allowed.condition.as_str() {
        "" => subject,
        condition => format!("{subject} with {}", ours::<CaveatName>(condition)?),
    })
}

/// Prints a rewrite, in which `this` is the relation `stored`.
fn expression(rewrite: &v1::Userset, stored: &str, is_operand: bool) -> Result<String, Error> {
    let relation = |name: &str| ours::<RelationName>(name);
    let sign = match &rewrite.userset {
        Some(Userset::This(_)) | None => return Ok(stored.to_owned()),
        Some(Userset::ComputedUserset(computed)) => return Ok(relation(&computed.relation)?.to_string()),
        Some(Userset::TupleToUserset(arrow)) => {
            let (tupleset, target) = ends(arrow);
            return Ok(format!("{}->{}", relation(tupleset)?, relation(target)?));
        }
        Some(Userset::Union(_)) => " + ",
        Some(Userset::Intersection(_)) => " & ",
        Some(Userset::Difference(_)) => " - ",
    };
    let operands: Result<Vec<_>, _> = operands(rewrite).into_iter().map(|it| expression(it, stored, true)).collect();
    let joined = operands?.join(sign);
    Ok(if is_operand { format!("({joined})") } else { joined })
}

/// Returns the kinds of user that a relation allows in its tuples.
fn restrictions<'a>(definition: &'a TypeDefinition, relation: &str) -> &'a [RelationReference] {
    let metadata = definition.metadata.as_ref().and_then(|metadata| metadata.relations.get(relation));
    metadata.map_or(&[], |metadata| &metadata.directly_related_user_types)
}

/// Returns the operands of a union, an intersection or a difference.
pub fn operands(rewrite: &v1::Userset) -> Vec<&v1::Userset> {
    match &rewrite.userset {
        Some(Userset::Union(all) | Userset::Intersection(all)) => all.child.iter().collect(),
        Some(Userset::Difference(both)) => both.base.iter().chain(&both.subtract).map(AsRef::as_ref).collect(),
        Some(Userset::This(_) | Userset::ComputedUserset(_) | Userset::TupleToUserset(_)) | None => Vec::new(),
    }
}

/// Returns the relation that `TARGET from TUPLESET` follows, and its target.
pub fn ends(arrow: &v1::TupleToUserset) -> (&str, &str) {
    let [tupleset, target] =
        [&arrow.tupleset, &arrow.computed_userset].map(|end| end.as_ref().map_or("", |end| &end.relation));
    (tupleset, target)
}

fn ours<T: std::str::FromStr>(theirs: &str) -> Result<T, Error> {
    name::native(theirs).ok_or_else(|| too_long(theirs))
}

fn too_long(name: &str) -> Error {
    invalid(format!(
        "the name `{name}` is too long once escaped: shorten it, or use only lower-case letters, digits and `_`"
    ))
}

fn invalid(problem: impl std::fmt::Display) -> Error {
    Code::InvalidModel.error(format!("invalid authorization model: {problem}"))
}

#[cfg(test)]
mod tests;
