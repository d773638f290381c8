//! Translates a condition to a caveat.

use portcullis_caveat::Type;
use portcullis_model::CaveatName;
use portcullis_wire::openfga::v1::condition_param_type_ref::TypeName;
use portcullis_wire::openfga::v1::{Condition, ConditionParamTypeRef};

use super::invalid;
use crate::Error;

/// Prints a condition, which the model lists under `key`.
pub(super) fn text(name: &CaveatName, key: &str, condition: &Condition) -> Result<String, Error> {
    if key != condition.name {
        return Err(invalid(format!("the condition `{}` is listed as `{key}`: use one name", condition.name)));
    }
    let mut parameters = Vec::new();
    for (parameter, declared) in &condition.parameters {
        let is_identifier = !parameter.starts_with(|first: char| first.is_ascii_digit())
            && parameter.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let declared = if is_identifier { parameter_type(declared) } else { None };
        let declared = declared.ok_or_else(|| {
            invalid(format!("the parameter `{parameter}` of `{key}` needs a CEL identifier and a complete type"))
        })?;
        parameters.push((parameter.clone(), declared));
    }
    portcullis_caveat::compile(&parameters, &condition.expression).map_err(|problems| {
        let problems: Vec<String> = problems.iter().map(|problem| problem.kind.to_string()).collect();
        invalid(format!("the condition `{key}` does not compile: {}", problems.join("; ")))
    })?;
    let parameters: Vec<String> = parameters.iter().map(|(name, declared)| format!("{name} {declared}")).collect();
    Ok(format!("caveat {name}({}) {{\n\t{}\n}}", parameters.join(", "), condition.expression.trim()))
}

fn parameter_type(declared: &ConditionParamTypeRef) -> Option<Type> {
    Some(match (declared.type_name(), declared.generic_types.as_slice()) {
        (TypeName::Any, []) => Type::Any,
        (TypeName::Bool, []) => Type::Bool,
        (TypeName::String, []) => Type::String,
        (TypeName::Int, []) => Type::Int,
        (TypeName::Uint, []) => Type::Uint,
        (TypeName::Double, []) => Type::Double,
        (TypeName::Duration, []) => Type::Duration,
        (TypeName::Timestamp, []) => Type::Timestamp,
        (TypeName::Ipaddress, []) => Type::IpAddress,
        (TypeName::List, [element]) => Type::List(parameter_type(element)?.into()),
        (TypeName::Map, [value]) => Type::Map(parameter_type(value)?.into()),
        _ => return None,
    })
}
