//! The rules of erasure before cluster version 10, by which older entries are still applied.
//!
//! They walk a value's serde representation, replace the name in every string, and recognize free text by the name of its field.
//!
//! INVARIANT: the result is hashed, so it never changes. Rename a field or type listed here only with `#[serde(rename)]`.

use std::borrow::Cow;

use portcullis_model::ObjectKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_content::{Data, Deserializer, Number, Serializer, Value};

use crate::erasure::Erasure;

/// The fields of objects and filters that hold a type and, below, an id.
const TYPES: [&str; 2] = ["object_type", "resource_type"];
const KEYS: [&str; 4] = ["key", "resource_key", "resource_prefix", "which"];
/// Free-text fields, and the attributes of provisioned users.
const TEXTS: [&str; 3] = ["reason", "ticket", "profile"];
/// Fields with caller metadata and identity provider claims.
const CONTEXTS: [&str; 2] = ["metadata", "identity"];
/// Commitment salts and request digests.
const DIGESTS: [&str; 2] = ["salt", "digest"];
/// Schemas and route rules, which are skipped: their text has semantics and names no subject.
const SCHEMAS: [&str; 3] = ["StoredSchema", "WriteSchema", "RouteSpec"];

/// How the strings of a value are searched for the name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Texts {
    All,
    /// Not those that could be a label or another object's ID, such as `profile:user:al`, which cannot hold a pseudonym.
    ExceptIds,
    /// Like `ExceptIds`, with letters in place of the name, for strings that the pseudonym would make too long.
    Masked,
    /// Not at all. Only objects and filters are renamed.
    None,
}

impl Erasure {
    /// Returns the value with the subject erased, or `None` if it does not contain the subject.
    pub(crate) fn of_v9<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<T> {
        let erase = |texts| {
            let mut content =
                Serializer::new().serialize(value).expect("INVARIANT: values of the model can be written");
            self.rename(&mut content, texts).then(|| {
                clear_identifying_fields(&mut content);
                Deserializer::new(content).deserialize::<T>()
            })
        };
        // A name that is part of another string may leave that string invalid, so each attempt changes less.
        for texts in [Texts::All, Texts::ExceptIds, Texts::Masked, Texts::None] {
            if let Ok(erased) = erase(texts)? {
                return Some(erased);
            }
        }
        None
    }

    /// Replaces the subject with the pseudonym, and returns whether it occurred.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the rules of version 9 never change")]
    fn rename(&self, value: &mut Value<'_>, texts: Texts) -> bool {
        match value {
            Value::String(_) if texts == Texts::None => false,
            Value::String(text) if texts != Texts::All && ObjectKey::new(text).is_ok() => false,
            Value::String(text) => match self.replace(text, &self.replacement(texts)) {
                Some(renamed) => {
                    *text = Cow::Owned(renamed);
                    true
                }
                None => false,
            },
            Value::Struct(of) if SCHEMAS.contains(&&*of.name) => false,
            _ => {
                let mut found = if let Value::Struct(of) = value { self.rename_key(&mut of.data) } else { false };
                each(value, &mut |_, inner| found |= self.rename(inner, texts));
                found
            }
        }
    }

    fn replacement(&self, texts: Texts) -> String {
        let (name, stand_in) = &self.texts;
        if texts == Texts::Masked { "x".repeat(name.len()) } else { stand_in.clone() }
    }

    /// Replaces the id in an object or filter whose type is the subject's or is unspecified.
    fn rename_key(&self, data: &mut Data<'_>) -> bool {
        let Data::Struct { fields } = data else { return false };
        let of_type = fields.iter_mut().find(|(name, _)| TYPES.contains(&&**name));
        let Some(of_type) = of_type.map(|(_, of_type)| text_of(of_type)) else { return false };
        if of_type.is_some_and(|of_type| of_type != self.subject().object_type.as_str()) {
            return false;
        }
        let keys = fields.iter_mut().filter(|(name, _)| KEYS.contains(&&**name)).filter_map(|(_, key)| text_of(key));
        let mut theirs = keys.filter(|key| **key == self.subject().key.as_str()).peekable();
        let found = theirs.peek().is_some();
        theirs.for_each(|key| *key = Cow::Owned(self.stand_in().key.as_str().to_owned()));
        found
    }
}

/// Returns the string inside any options and newtypes.
#[expect(clippy::wildcard_enum_match_arm, reason = "the rules of version 9 never change")]
fn text_of<'a, 'b>(value: &'a mut Value<'b>) -> Option<&'a mut Cow<'b, str>> {
    match value {
        Value::String(text) => Some(text),
        Value::Option(Some(inner)) => text_of(inner),
        Value::Struct(of) => match &mut of.data {
            Data::NewType { value } => text_of(value),
            Data::Unit | Data::Tuple { .. } | Data::Struct { .. } => None,
        },
        Value::Enum(of) => match &mut of.data {
            Data::NewType { value } => text_of(value),
            Data::Unit | Data::Tuple { .. } | Data::Struct { .. } => None,
        },
        _ => None,
    }
}

/// Clears the fields that could identify the subject indirectly.
#[expect(clippy::wildcard_enum_match_arm, reason = "the rules of version 9 never change")]
fn clear_identifying_fields(value: &mut Value<'_>) {
    each(value, &mut |field, inner| match inner {
        Value::Option(text) if TEXTS.contains(&field) => *text = None,
        Value::Struct(of) if CONTEXTS.contains(&field) => of.data = Data::NewType { value: Value::Map(Vec::new()) },
        Value::Tuple(bytes) if DIGESTS.contains(&field) => bytes.fill(Value::Number(Number::U8(0))),
        inner => clear_identifying_fields(inner),
    });
}

/// Visits each direct child of a value, with its field name if it has one.
fn each(value: &mut Value<'_>, show: &mut dyn FnMut(&str, &mut Value<'_>)) {
    match value {
        Value::Seq(values) | Value::Tuple(values) => values.iter_mut().for_each(|value| show("", value)),
        Value::Map(entries) => entries.iter_mut().for_each(|(key, value)| {
            show("", key);
            show("", value);
        }),
        Value::Option(inner) => inner.iter_mut().for_each(|value| show("", value)),
        Value::Struct(of) => each_of(&mut of.data, show),
        Value::Enum(of) => each_of(&mut of.data, show),
        Value::Unit | Value::Bool(_) | Value::Number(_) | Value::Char(_) | Value::String(_) | Value::Bytes(_) => {}
    }
}

fn each_of(data: &mut Data<'_>, show: &mut dyn FnMut(&str, &mut Value<'_>)) {
    match data {
        Data::Unit => {}
        Data::NewType { value } => show("", value),
        Data::Tuple { values } => values.iter_mut().for_each(|value| show("", value)),
        Data::Struct { fields } => fields.iter_mut().for_each(|(name, value)| show(name, value)),
    }
}
