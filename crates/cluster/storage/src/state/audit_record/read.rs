//! Reads a command back from its [description](super::describe), which is all that a tenant's auditor gets.
//!
//! A description loses two things: secrets, which are read as blank, and the difference between `None` and `Some(None)`.

use std::str::FromStr;

use portcullis_machine::Command;
use portcullis_model::{
    ClusterId, Context, Fingerprint, LockTarget, Object, PermissionPattern, Relationship, Subject, Timestamp, Tuple,
};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeSeed, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};
use serde_content::{Serializer, Value as Content};
use serde_json::{Error, Value};

use super::describe::camel_case;

/// Returns the command in the field `request` of an audit record.
pub fn described_command(request: &Value) -> Result<Command, Error> {
    Command::deserialize(Described(request.pointer("/Annotated/command").unwrap_or(request)))
}

#[derive(Clone, Copy)]
struct Described<'a>(&'a Value);

impl Described<'_> {
    /// Returns the value of a type that is described by its usual spelling.
    fn spelled(self, name: &str) -> Option<serde_content::Deserializer<'static>> {
        fn content(value: &impl Serialize) -> Option<Content<'static>> {
            Serializer::new().serialize(value).ok()
        }
        fn parsed<T: FromStr + Serialize>(text: &str) -> Option<Content<'static>> {
            content(&text.parse::<T>().ok()?)
        }
        let content = match (name, self.0.as_str()) {
            ("Context", _) => parsed::<Context>(&self.0.to_string()),
            ("ClusterId", Some(text)) => parsed::<ClusterId>(text),
            ("Fingerprint", Some(text)) => parsed::<Fingerprint>(text),
            ("LockTarget", Some(text)) => parsed::<LockTarget>(text),
            ("Object", Some(text)) => parsed::<Object>(text),
            ("Permission", Some(text)) => match text.parse().ok()? {
                PermissionPattern::One(permission) => content(&permission),
                PermissionPattern::All(_) => None,
            },
            ("PermissionPattern", Some(text)) => parsed::<PermissionPattern>(text),
            ("Relationship", Some(text)) => parsed::<Relationship>(text),
            ("Subject", Some(text)) => parsed::<Subject>(text),
            ("Timestamp", Some(text)) => match text.strip_suffix(" ms") {
                Some(number) => content(&Timestamp(number.parse().ok()?)),
                None => parsed::<Timestamp>(text),
            },
            ("Tuple", Some(text)) => parsed::<Tuple>(text),
            _ => None,
        };
        content.map(serde_content::Deserializer::new)
    }
}

impl<'de> Deserializer<'de> for Described<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(0, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(values) => visitor.visit_seq(SeqDeserializer::new(values.iter().map(Described))),
            Value::String(hex) => {
                let byte = |at| hex.get(at..at + 2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
                visitor.visit_seq(SeqDeserializer::new((0..hex.len()).step_by(2).map_while(byte)))
            }
            Value::Null => visitor.visit_seq(SeqDeserializer::new(std::iter::repeat_n(0_u8, len))),
            Value::Bool(_) | Value::Number(_) | Value::Object(_) => self.deserialize_any(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Object(entries) = self.0 else { return self.deserialize_any(visitor) };
        visitor.visit_map(MapDeserializer::new(entries.iter().map(|(key, value)| (key.as_str(), Described(value)))))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        match self.spelled(name) {
            Some(value) => value.deserialize_newtype_struct(name, visitor).map_err(Error::custom),
            None => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.spelled(name) {
            Some(value) => value.deserialize_struct(name, fields, visitor).map_err(Error::custom),
            None => visitor.visit_seq(SeqDeserializer::new(fields.iter().map(|it| Described(&self.0[camel_case(it)])))),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if let Some(value) = self.spelled(name) {
            return value.deserialize_enum(name, variants, visitor).map_err(Error::custom);
        }
        match self.0.as_object().and_then(|fields| fields.iter().next()) {
            Some((variant, data)) => visitor.visit_enum(Variant(variant, Described(data))),
            None => self.0.deserialize_enum(name, variants, visitor),
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct
        identifier ignored_any
    }
}

/// The name and the data of an enum's value.
struct Variant<'a>(&'a str, Described<'a>);

impl<'de> serde::de::EnumAccess<'de> for Variant<'de> {
    type Error = Error;
    type Variant = Described<'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Described<'de>), Error> {
        Ok((seed.deserialize(IntoDeserializer::<Error>::into_deserializer(self.0))?, self.1))
    }
}

impl<'de> serde::de::VariantAccess<'de> for Described<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}

impl<'de> IntoDeserializer<'de, Error> for Described<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
