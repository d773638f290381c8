//! The rules for the single fields of a model.

use portcullis_wire::openfga::v1::relation_reference::RelationOrWildcard;
use portcullis_wire::openfga::v1::userset::Userset;
use portcullis_wire::openfga::v1::{self, AuthorizationModel, Condition, TypeDefinition};

use super::{ends, invalid, operands};
use crate::{Code, Error, field};

const CONDITIONS_MAX: usize = 25;
const PARAMETERS_MAX: usize = 25;
const EXPRESSION_BYTES_MAX: usize = 512;
const RELATION_BYTES_MAX: usize = 50;
/// The deepest nesting of rewrites. It keeps a model within the nesting that JSON parsers accept.
const NESTING_MAX: usize = 30;

pub fn check_fields(model: &AuthorizationModel) -> Result<(), Error> {
    field::count("type_definitions", model.type_definitions.len(), 1..=usize::MAX)
        .map_err(|it| it.coded(Code::TooFewTypes))?;
    model.type_definitions.iter().try_for_each(check_type)?;
    let version = &model.schema_version;
    field::require(["1.0", "1.1", "1.2"].contains(&&**version), "schema_version", || {
        format!("`{version:.20}`: give `1.1` or `1.2`")
    })?;
    field::count("conditions", model.conditions.len(), 0..=CONDITIONS_MAX)?;
    model.conditions.iter().try_for_each(|(key, condition)| check_condition(key, condition))
}

fn check_type(definition: &TypeDefinition) -> Result<(), Error> {
    field::type_name("type", &definition.r#type)?;
    for (name, rewrite) in &definition.relations {
        field::name("relations", name).map_err(|error| error.coded(Code::RelationsPattern))?;
        check_rewrite(rewrite, 1)?;
    }
    let metadata = definition.metadata.iter().flat_map(|metadata| metadata.relations.values());
    for allowed in metadata.flat_map(|metadata| &metadata.directly_related_user_types) {
        field::type_name("directly_related_user_types.type", &allowed.r#type)?;
        if let Some(RelationOrWildcard::Relation(relation)) = &allowed.relation_or_wildcard {
            field::optional_name("directly_related_user_types.relation", relation)?;
        }
        field::optional_name("directly_related_user_types.condition", &allowed.condition)?;
    }
    Ok(())
}

fn check_rewrite(rewrite: &v1::Userset, depth: usize) -> Result<(), Error> {
    let required = |is_given: bool, name, code: Code| {
        is_given.then_some(()).ok_or_else(|| code.malformed(name, "a value is required"))
    };
    let relation = |name: &str| {
        let problem = || format!("`{name:.50}…` is longer than {RELATION_BYTES_MAX} bytes");
        field::require(name.len() <= RELATION_BYTES_MAX, "relation", problem)
            .map_err(|it| it.coded(Code::RelationTooLong))
    };
    match &rewrite.userset {
        _ if depth > NESTING_MAX => {
            return Err(invalid(format!("a relation is nested more than {NESTING_MAX} levels deep: split it")));
        }
        Some(Userset::ComputedUserset(computed)) => relation(&computed.relation)?,
        Some(Userset::TupleToUserset(arrow)) => {
            required(arrow.tupleset.is_some(), "tupleset", Code::Validation)?;
            required(arrow.computed_userset.is_some(), "computedUserset", Code::Validation)?;
            <[&str; 2]>::from(ends(arrow)).into_iter().try_for_each(relation)?;
        }
        Some(Userset::Difference(both)) => {
            required(both.base.is_some(), "base", Code::BaseMissing)?;
            required(both.subtract.is_some(), "subtract", Code::SubtractMissing)?;
        }
        Some(Userset::This(_) | Userset::Union(_) | Userset::Intersection(_)) | None => {}
    }
    operands(rewrite).into_iter().try_for_each(|operand| check_rewrite(operand, depth + 1))
}

fn check_condition(key: &str, condition: &Condition) -> Result<(), Error> {
    field::name("conditions", key)?;
    field::name("conditions.name", &condition.name)?;
    let problem = || format!("that of `{key}` is longer than {EXPRESSION_BYTES_MAX} bytes: shorten it");
    field::require(condition.expression.len() <= EXPRESSION_BYTES_MAX, "expression", problem)?;
    field::count("parameters", condition.parameters.len(), 0..=PARAMETERS_MAX)?;
    condition.parameters.keys().try_for_each(|name| field::name("parameters", name))
}
