//! Validates, assigns and prunes the values of attributes.

use serde_json::Value;

use crate::path::Segment;
use crate::schema::{Access, Type};
use crate::{DOCUMENT_BYTES_MAX, Error, ErrorType, Object, VALUES_MAX, field, items, spelling};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Add,
    Replace,
    Remove,
}

pub(crate) fn depth(value: &Value) -> usize {
    match value {
        Value::Array(values) => 1 + values.iter().map(depth).max().unwrap_or(0),
        Value::Object(parts) => 1 + parts.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

#[expect(clippy::disallowed_methods, reason = "the node that takes a request converts it, and `apply` does not")]
pub(crate) fn lower_case(text: &str) -> String {
    text.to_lowercase()
}

pub(crate) fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(invalid(format!("the attributes exceed the limit of {DOCUMENT_BYTES_MAX} bytes: send fewer")));
    }
    Ok(())
}

/// Adds or replaces one member of an object. A null removes it.
pub(crate) fn assign(object: &mut Object, segment: &Segment, verb: Verb, value: &Value) -> Result<(), Error> {
    let is_ignored = |access| matches!(access, Access::ReadOnly | Access::WriteOnly);
    if segment.attribute.is_some_and(|attribute| is_ignored(attribute.access)) || is_password(&segment.name) {
        return Ok(());
    }
    let name = spelling(object, &segment.name).to_owned();
    let old = object.remove(&name).unwrap_or_default();
    let new = match segment.attribute {
        _ if value.is_null() => Value::Null,
        Some(attribute) if !attribute.is_multi => single(segment, old, verb, value)?,
        None if segment.is_extension() => single(segment, old, verb, value)?,
        None if !value.is_array() => without_passwords(value),
        Some(_) | None => list(segment, if verb == Verb::Add { items(&old) } else { &[] }, items(value))?,
    };
    object.insert(name, new);
    Ok(())
}

/// Returns the values of a multi-valued attribute after an addition.
fn list(segment: &Segment, old: &[Value], added: &[Value]) -> Result<Value, Error> {
    let mut all = old.to_vec();
    for value in added {
        let new = if segment.attribute.is_some() {
            single(segment, Value::Null, Verb::Replace, value)?
        } else {
            without_passwords(value)
        };
        if !all.contains(&new) {
            all.push(new);
            let last = all.len() - 1;
            keep_one_primary(&mut all, last);
        }
        check_count(segment, all.len())?;
    }
    Ok(Value::Array(all))
}

pub(crate) fn check_count(segment: &Segment, count: usize) -> Result<(), Error> {
    if count > VALUES_MAX {
        return Err(invalid(format!("`{:.100}` has more than {VALUES_MAX} values: send fewer", segment.name)));
    }
    Ok(())
}

/// Makes the value at `changed` the only primary one, if it is primary.
pub(crate) fn keep_one_primary(values: &mut [Value], changed: usize) {
    if is_primary(&values[changed]) {
        for (_, other) in values.iter_mut().enumerate().filter(|(index, other)| *index != changed && is_primary(other))
        {
            other["primary"] = false.into();
        }
    }
}

pub(crate) fn is_primary(value: &Value) -> bool {
    value["primary"] == true
}

/// Converts one value to the type of its attribute. The parts of a complex value are merged into `old`.
pub(crate) fn single(segment: &Segment, old: Value, verb: Verb, value: &Value) -> Result<Value, Error> {
    let of = segment.attribute.map_or(Type::Complex(&[]), |attribute| attribute.of);
    let converted = match (of, value) {
        (_, Value::Null) => Some(Value::Null),
        // Entra wraps single values as `[{"$ref":null,"value":…}]`.
        (_, Value::Array(values)) if values.len() == 1 && !values[0].is_array() => {
            let inner = if matches!(of, Type::Complex(_)) { None } else { values[0].get("value") };
            return single(segment, Value::Null, verb, inner.unwrap_or(&values[0]));
        }
        (Type::Complex(_), Value::Object(parts)) => {
            let mut merged = if let Value::Object(old) = old { old } else { Object::new() };
            check_count(segment, parts.len())?;
            let packed = packed_role(segment, parts);
            for (name, value) in parts.iter().chain(packed.iter().flatten()) {
                match segment.part(name) {
                    // Some clients repeat an extension's URN inside it.
                    _ if segment.is_extension() && name == "schemas" => {}
                    Some(part) => assign(&mut merged, &part, verb, value)?,
                    None if name.eq_ignore_ascii_case("active") && !value.is_null() => {
                        return Err(unknown(&format!("{}.{name}", segment.name)));
                    }
                    None => {}
                }
            }
            Some(Value::Object(merged))
        }
        // Entra sends a manager's ID in place of the manager, and an empty one to remove it.
        (Type::Complex(parts), Value::String(id)) if parts.first().is_some_and(|first| first.name == "value") => {
            Some(if id.is_empty() { Value::Null } else { serde_json::json!({ "value": id }) })
        }
        (Type::Boolean, value) => boolean(value).map(Value::Bool),
        (Type::Complex(_), _) | (_, Value::Bool(_) | Value::Array(_) | Value::Object(_)) => None,
        (_, Value::String(_)) => Some(value.clone()),
        (_, Value::Number(number)) => Some(number.to_string().into()),
    };
    converted.ok_or_else(|| {
        let expected = match of {
            Type::Boolean => "`true` or `false`",
            Type::Complex(_) => "an object",
            Type::Text | Type::Choice(_) | Type::Time | Type::Binary | Type::Reference(_) => "a string",
        };
        invalid(format!("`{:.100}` has a value of the wrong type: send {expected}", segment.name))
    })
}

/// Returns the parts of a role that Entra has written as JSON text into its `value`.
fn packed_role(segment: &Segment, parts: &Object) -> Option<Object> {
    if segment.attribute.is_none() || segment.name != "roles" {
        return None;
    }
    let text = field(parts, "value")?.as_str()?;
    let mut packed: Object = serde_json::from_str(text).ok()?;
    packed.retain(|name, value| ["value", "displayName"].contains(&name.as_str()) && value.is_string());
    packed.contains_key("value").then_some(packed)
}

/// Reads a boolean, which Entra spells as the string `"True"` or `"False"`.
pub(crate) fn boolean(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_str()?.to_ascii_lowercase().parse().ok())
}

fn is_password(name: &str) -> bool {
    name.eq_ignore_ascii_case("password")
}

pub(crate) fn without_passwords(value: &Value) -> Value {
    match value {
        Value::Array(values) => values.iter().map(without_passwords).collect(),
        Value::Object(parts) => {
            let kept = parts.iter().filter(|(name, _)| !is_password(name));
            Value::Object(kept.map(|(name, value)| (name.clone(), without_passwords(value))).collect())
        }
        simple => simple.clone(),
    }
}

/// Removes nulls, empty lists and empty objects, which all mean that an attribute has no value. Returns whether a value is left.
pub(crate) fn prune(value: &mut Value) -> bool {
    match value {
        Value::Array(values) => {
            values.retain_mut(prune);
            !values.is_empty()
        }
        Value::Object(parts) => {
            parts.retain(|_, part| prune(part));
            !parts.is_empty()
        }
        simple => !simple.is_null(),
    }
}

/// Returns whether a stored value is one that a `remove` operation lists.
pub(crate) fn is_listed(segment: &Segment, stored: &Value, listed: &Value) -> bool {
    let value = |one: &Value| {
        let packed = one.as_object().and_then(|parts| packed_role(segment, parts));
        packed.as_ref().or(one.as_object()).and_then(|parts| field(parts, "value")).unwrap_or(one).clone()
    };
    items(listed).iter().any(|one| value(one) == value(stored))
}

pub(crate) fn unknown(name: &str) -> Error {
    let detail = format!("`{name:.200}` is not an attribute: see `/Schemas`, or put it in an extension of your own");
    ErrorType::InvalidSyntax.with(detail)
}

pub(crate) fn invalid(detail: String) -> Error {
    ErrorType::InvalidValue.with(detail)
}
