//! Converts context values to the declared types of parameters.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_model as model;

use crate::address::Address;
use crate::date_time::DateTime;
use crate::edition::Edition;
use crate::error::{Error, shortened};
use crate::span::Span;
use crate::types::Type;
use crate::value::number::whole;
use crate::value::{Key, Value};

/// The first integer that a double cannot distinguish from the next one (2^53).
const EXACT_END: i64 = 9_007_199_254_740_992;

/// Converts a context value to the type of a parameter.
pub(crate) fn convert(
    edition: Edition,
    parameter: &Arc<str>,
    expected: &Type,
    given: &model::Value,
) -> Result<Value, Box<Error>> {
    match read(edition, expected, given) {
        Ok(value) => Ok(value),
        Err(ConversionError::Nesting(error)) => Err(error),
        Err(ConversionError::Type { given, form }) => {
            let parameter = Arc::clone(parameter);
            let expected = expected.clone();
            Err(Box::new(Error::WrongType { parameter, expected, given: shortened(&given), form }))
        }
    }
}

/// The reason that a value does not convert to a type.
enum ConversionError {
    /// The value, or a part of it, has the wrong type.
    Type { given: String, form: &'static str },
    /// The value is nested too deeply.
    Nesting(Box<Error>),
}

fn read(edition: Edition, expected: &Type, given: &model::Value) -> Result<Value, ConversionError> {
    let value = match (expected, given) {
        (Type::Any, given) => Some(any(given)?),
        (Type::Bool, model::Value::Bool(value)) => Some(Value::Bool(*value)),
        (Type::String, model::Value::Text(text)) => Some(Value::Text(Arc::clone(text))),
        (Type::Int, given) => integer(given).and_then(|whole| i64::try_from(whole).ok()).map(Value::Int),
        (Type::Uint, given) => integer(given).and_then(|whole| u64::try_from(whole).ok()).map(Value::Uint),
        (Type::Double, given) => double(given).map(Value::Double),
        (Type::Bytes, model::Value::Text(text)) => {
            STANDARD.decode(text.as_bytes()).ok().map(|bytes| Value::Bytes(bytes.into()))
        }
        (Type::Duration, model::Value::Text(text)) => duration(edition, text).map(Value::Duration),
        (Type::Timestamp, model::Value::Text(text)) => {
            let date_time =
                timestamp(edition, text).map_err(|form| ConversionError::Type { given: display(given), form });
            Some(Value::Timestamp(date_time?))
        }
        (Type::IpAddress, model::Value::Text(text)) => Address::parse(edition, text).map(Value::Address),
        (Type::List(element), model::Value::List(items)) => {
            let items: Result<Vec<Value>, ConversionError> =
                items.iter().map(|item| read(edition, element, item)).collect();
            Some(Value::list(items?).map_err(ConversionError::Nesting)?)
        }
        (Type::Map(element), model::Value::Map(fields)) => Some(map(fields, |value| read(edition, element, value))?),
        (
            Type::Bool
            | Type::String
            | Type::Bytes
            | Type::Duration
            | Type::Timestamp
            | Type::IpAddress
            | Type::List(_)
            | Type::Map(_),
            _,
        ) => None,
    };
    value.ok_or_else(|| ConversionError::Type { given: display(given), form: expected.form() })
}

/// Parses CEL's form of a duration or, after version 8, any form that a flag takes.
fn duration(edition: Edition, text: &str) -> Option<Span> {
    Span::parse(text).or_else(|| {
        if !edition.has_flag_forms() {
            return None;
        }
        let duration = model::parse::duration(text).ok()?;
        i64::try_from(duration.as_nanos()).ok().map(Span::new)
    })
}

/// Parses CEL's form of a timestamp or, after version 8, any absolute time that a flag takes. The error is the form to ask for.
fn timestamp(edition: Edition, text: &str) -> Result<DateTime, &'static str> {
    if let Some(date_time) = DateTime::parse_in(edition, text) {
        return Ok(date_time);
    }
    let form = Type::Timestamp.form();
    if !edition.has_flag_forms() {
        return Err(form);
    }
    match model::parse::time(text, model::parse::TimeDefaults::default()) {
        Ok(time) => DateTime::from_seconds(time.seconds)
            .and_then(|date_time| date_time.plus(Span::new(time.nanos.into())))
            .ok_or(form),
        Err(model::NameError::Malformed { expected, .. }) => Err(expected),
        Err(_) => Err(form),
    }
}

/// Converts a value for a parameter of type `any`. Numbers become doubles where that is exact, as is usual for JSON.
fn any(given: &model::Value) -> Result<Value, ConversionError> {
    Ok(match given {
        model::Value::Null => Value::Null,
        model::Value::Bool(value) => Value::Bool(*value),
        #[expect(clippy::cast_precision_loss, reason = "it was looked at whether it is exact")]
        model::Value::Int(value) if (-EXACT_END..=EXACT_END).contains(value) => Value::Double(*value as f64),
        model::Value::Int(value) => Value::Int(*value),
        model::Value::Uint(value) => Value::Uint(*value),
        model::Value::Double(value) => Value::Double(value.get()),
        model::Value::Text(text) => Value::Text(Arc::clone(text)),
        model::Value::List(items) => {
            let items: Result<Vec<Value>, ConversionError> = items.iter().map(any).collect();
            Value::list(items?).map_err(ConversionError::Nesting)?
        }
        model::Value::Map(fields) => map(fields, any)?,
    })
}

fn map(
    fields: &BTreeMap<Arc<str>, model::Value>,
    read: impl Fn(&model::Value) -> Result<Value, ConversionError>,
) -> Result<Value, ConversionError> {
    let entries = fields.iter().map(|(name, value)| Ok((Key::Text(Arc::clone(name)), read(value)?)));
    let entries: Result<BTreeMap<Key, Value>, ConversionError> = entries.collect();
    Value::map(entries?).map_err(ConversionError::Nesting)
}

/// Reads an integer from a number or a string.
fn integer(given: &model::Value) -> Option<i128> {
    match given {
        model::Value::Int(value) => Some(i128::from(*value)),
        model::Value::Uint(value) => Some(i128::from(*value)),
        model::Value::Double(value) => whole(value.get()),
        model::Value::Text(text) => match text.parse() {
            Ok(whole) => Some(whole),
            // Accepts forms such as `42.0`, but only in the range where a double is exact.
            Err(_) => number(text).filter(|number| number.abs() < 9_007_199_254_740_992.0).and_then(whole),
        },
        model::Value::Null | model::Value::Bool(_) | model::Value::List(_) | model::Value::Map(_) => None,
    }
}

fn double(given: &model::Value) -> Option<f64> {
    #[expect(clippy::cast_precision_loss, reason = "the nearest double is what is asked for")]
    match given {
        model::Value::Int(value) => Some(*value as f64),
        model::Value::Uint(value) => Some(*value as f64),
        model::Value::Double(value) => Some(value.get()),
        model::Value::Text(text) => number(text),
        model::Value::Null | model::Value::Bool(_) | model::Value::List(_) | model::Value::Map(_) => None,
    }
}

/// Parses a finite number. Infinity and NaN are rejected.
fn number(text: &str) -> Option<f64> {
    let is_plain = text.bytes().all(|letter| letter.is_ascii_digit() || b"+-.eE".contains(&letter));
    text.parse().ok().filter(|number: &f64| is_plain && number.is_finite())
}

/// Formats a value for an error message. Lists and maps are only named, because they may be large.
fn display(given: &model::Value) -> String {
    match given {
        model::Value::List(_) => "a list".to_owned(),
        model::Value::Map(_) => "an object".to_owned(),
        simple => simple.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Context;

    use crate::{Edition, Type, Verdict, compile_in};

    #[test]
    fn ordinary_spellings_are_read_from_version_9_on() {
        let parameters = [("at".to_owned(), Type::Timestamp), ("span".to_owned(), Type::Duration)];
        let expression = r#"at == timestamp("2026-12-01T00:00:00Z") && span == duration("24h")"#;
        let program = |version| compile_in(Edition::of(version), &parameters, expression).unwrap();
        for (at, span) in [("2026-12-01", "24h"), ("2026-12-01 01:00:00 +0100", "24h"), ("2026-12-01T00:00:00Z", "P1D")]
        {
            let context: Context = format!(r#"{{"at":"{at}","span":"{span}"}}"#).parse().unwrap();
            assert_eq!(program(9).evaluate(&context, &Context::default()).ok(), Some(Verdict::Holds), "{context}");
            assert!(program(8).evaluate(&context, &Context::default()).is_err(), "{context}");
            assert!(program(9).check_context_in(Edition::V8, &context).is_err(), "{context}");
        }
        for relative in ["now", "7d ago"] {
            assert!(program(9).check_context(&format!(r#"{{"at":"{relative}"}}"#).parse().unwrap()).is_err());
        }
    }
}
