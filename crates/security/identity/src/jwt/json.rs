//! Parses JSON objects and rejects duplicate names.
//!
//! RFC 8259 leaves the meaning of a duplicate name undefined, and parsers differ: the one that verifies a token and the
//! one that uses it could read different claims. Duplicates are therefore rejected at any depth.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use portcullis_model::Value;
use serde::Deserializer;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use crate::Sanitized;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The input is not JSON, or is nested too deeply.
    #[error("it is not valid JSON")]
    Malformed,
    #[error("it is not a JSON object")]
    NoObject,
    #[error("`{name}` is given twice")]
    Twice { name: Sanitized },
}

/// The members of an object.
pub(super) type Members = BTreeMap<Arc<str>, Value>;

pub(super) fn object(bytes: &[u8]) -> Result<Members, JsonError> {
    let (members, defect) = object_with_gaps(bytes)?;
    defect.map_or(Ok(members), Err)
}

/// Like [`object`], but an inner object with a duplicate name becomes `null`, and the first such name is returned as a defect.
pub(super) fn object_with_gaps(bytes: &[u8]) -> Result<(Members, Option<JsonError>), JsonError> {
    let twice = RefCell::new(None);
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = Once(&twice).deserialize(&mut deserializer).and_then(|value| deserializer.end().map(|()| value));
    match (value, twice.into_inner().map(|name| JsonError::Twice { name })) {
        (Ok(Value::Map(members)), defect) => Ok((members, defect)),
        (_, Some(defect)) => Err(defect),
        (Ok(_), None) => Err(JsonError::NoObject),
        (Err(_), None) => Err(JsonError::Malformed),
    }
}

/// Deserializes any value, and records the name if it finds a duplicate.
#[derive(Clone, Copy)]
struct Once<'a>(&'a RefCell<Option<Sanitized>>);

impl<'de> DeserializeSeed<'de> for Once<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Once<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Int(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or(Value::Uint(value), Value::Int))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
        Value::number(value).map_err(E::custom)
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut map = Members::new();
        let mut is_ambiguous = false;
        while let Some(name) = members.next_key::<String>()? {
            let value = members.next_value_seed(self)?;
            if map.contains_key(name.as_str()) {
                self.0.borrow_mut().get_or_insert_with(|| Sanitized::new(&name));
                is_ambiguous = true;
            }
            map.insert(name.into(), value);
        }
        Ok(if is_ambiguous { Value::Null } else { Value::Map(map) })
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Context;

    use super::*;

    #[test]
    fn objects_are_parsed_like_contexts() {
        for text in
            [r#"{"b":[1,2.5,null,{"x":-0.0}],"a":{"y":"\u00e4","x":true},"n":42.0,"u":18446744073709551615}"#, "{}"]
        {
            let context: Context = text.parse().unwrap();
            assert_eq!(&object(text.as_bytes()).unwrap(), context.fields());
        }
    }

    #[test]
    fn malformed_json_and_duplicate_names_are_rejected() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(1_000), "]".repeat(1_000));
        for (text, expected) in [
            (r#"{"a":1,"a":1}"#, "`a` is given twice"),
            (r#"{"a":1,"\u0061":2}"#, "`a` is given twice"),
            (r#"{"x":[{"b\n":1,"b\n":2}]}"#, r"`b\n` is given twice"),
            ("[]", "it is not a JSON object"),
            ("null", "it is not a JSON object"),
            ("", "it is not valid JSON"),
            ("{} {}", "it is not valid JSON"),
            ("{}x", "it is not valid JSON"),
            (r#"{"a":1e999}"#, "it is not valid JSON"),
            (&deep, "it is not valid JSON"),
        ] {
            assert_eq!(object(text.as_bytes()).unwrap_err().to_string(), expected, "{text}");
        }
        assert_eq!(object(b"{\"a\":\"\xff\"}"), Err(JsonError::Malformed));
    }
}
