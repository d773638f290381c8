//! Functions on optional values.

use super::{Applied, wrong_operands};
use crate::date_time::DateTime;
use crate::error::Error;
use crate::function::{Function, Optional};
use crate::meter::Meter;
use crate::value::Value;

pub(super) fn apply(operation: Optional, one: &Value, two: Option<&Value>, meter: &mut Meter) -> Applied {
    match (operation, one, two) {
        (Optional::Of, _, None) => Value::optional(Some(one.clone())),
        (Optional::OfNonZero, _, None) => Value::optional((!is_zero(one)).then(|| one.clone())),
        (Optional::HasValue, Value::Optional(content), None) => Ok(Value::Bool(content.first().is_some())),
        (Optional::Value, Value::Optional(content), None) => {
            content.first().cloned().ok_or_else(|| Box::new(Error::NoValue))
        }
        (Optional::Or, Value::Optional(_), Some(other @ Value::Optional(_)))
        | (Optional::OrValue, Value::Optional(_), Some(other)) => {
            Ok(without_fallback(Function::Optional(operation), one).unwrap_or_else(|| other.clone()))
        }
        (Optional::Index, _, Some(key)) => index(one, key, meter),
        (Optional::Compact, _, None) => compact(one, meter),
        _ => wrong_operands(Function::Optional(operation), &[one].into_iter().chain(two).collect::<Vec<_>>()),
    }
}

/// Returns the result of `or` or `orValue` if the receiver has a value, in which case the argument is not evaluated.
pub(crate) fn without_fallback(function: Function, receiver: &Value) -> Option<Value> {
    match (function, receiver) {
        (Function::Optional(Optional::Or), Value::Optional(content)) => content.first().map(|_| receiver.clone()),
        (Function::Optional(Optional::OrValue), Value::Optional(content)) => content.first().cloned(),
        _ => None,
    }
}

/// Returns the element or entry of a list or map, which may itself be optional. Other values have no entries.
pub(crate) fn index(within: &Value, key: &Value, meter: &mut Meter) -> Applied {
    let within = match within {
        Value::Optional(content) => content.first(),
        plain => Some(plain),
    };
    let Some(within @ (Value::List(_) | Value::Map(_))) = within else { return Value::optional(None) };
    match super::index(within, key, meter) {
        Ok(found) => Value::optional(Some(found)),
        Err(error) if matches!(*error, Error::NoSuchKey { .. } | Error::NoSuchElement { .. }) => Value::optional(None),
        Err(error) => Err(error),
    }
}

/// Unwraps the optional elements of a list or values of a map, and drops those that are empty.
fn compact(all: &Value, meter: &mut Meter) -> Applied {
    let mut content = |value: &Value| -> Result<Option<Value>, Box<Error>> {
        meter.charge(1)?;
        match value {
            Value::Optional(content) => Ok(content.first().cloned()),
            other => wrong_operands(Function::Optional(Optional::Compact), &[other]),
        }
    };
    match all {
        Value::List(list) => {
            Value::list(list.items().iter().filter_map(|item| content(item).transpose()).collect::<Result<_, _>>()?)
        }
        Value::Map(map) => {
            let mut entries = std::collections::BTreeMap::new();
            for (key, value) in map.entries() {
                entries.extend(content(value)?.map(|value| (key.clone(), value)));
            }
            Value::map(entries)
        }
        other => wrong_operands(Function::Optional(Optional::Compact), &[other]),
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Int(value) => *value == 0,
        Value::Uint(value) => *value == 0,
        Value::Double(value) => *value == 0.0,
        Value::Text(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Duration(span) => span.nanos() == 0,
        Value::Timestamp(date_time) => *date_time == DateTime::FIRST,
        Value::List(list) => list.items().is_empty(),
        Value::Map(map) => map.entries().is_empty(),
        Value::Address(_) | Value::Optional(_) | Value::Type(_) => false,
    }
}
