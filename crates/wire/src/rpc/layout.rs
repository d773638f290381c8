//! Finds fields in an encoded request: those that this build does not know, and those that an older node would ignore.
//!
//! prost skips unknown fields, and keeps any number as an enum's value. Comparing a request's length with its `encoded_len` would
//! miss the second, and could miss the first: a negative `int32` or a lone unpacked number may grow when it is encoded again, by as
//! much as an unknown field takes. So the tags are always read. That allocates nothing, and skips each string in one step.

use prost::encoding::{WireType, decode_key, decode_varint};

use crate::FieldError;

/// The fields of a message that can occur in a native request.
pub struct Layout {
    pub(super) name: &'static str,
    /// Whether the message can contain a field with the option `since`, at any depth.
    pub(super) has_recent_field: bool,
    pub(super) fields: &'static [Field],
}

pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: &'static str,
    pub(super) is_repeated: bool,
    /// Whether it has the option `since`.
    pub(super) is_recent: bool,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    Scalar,
    Enum { name: &'static str, values: &'static [i32] },
    Message(&'static Layout),
}

impl Layout {
    /// Fails if a message has an unknown field or enum value at any depth.
    ///
    /// The message must have been decoded before, which shows that it is well formed and limits its depth.
    pub fn refuse_unknown(&self, message: &[u8]) -> Result<(), FieldError> {
        for (position, (number, value)) in Values(message).enumerate() {
            let Some(field) = self.field(number) else {
                let problem =
                    format!("`{}` has no field {number} on this node: omit it, or upgrade the nodes", self.name);
                return Err(FieldError::new(number.to_string(), problem));
            };
            match (&field.kind, value) {
                (Kind::Message(inner), Value::Delimited(bytes)) => {
                    inner.refuse_unknown(bytes).map_err(|error| error.within(&field.label(message, position)))?;
                }
                (Kind::Enum { name, values }, Value::Varint(value)) => field.require_value(name, values, value)?,
                (Kind::Enum { name, values }, Value::Delimited(mut packed)) => {
                    while let Ok(value) = decode_varint(&mut packed) {
                        field.require_value(name, values, value)?;
                    }
                }
                (Kind::Scalar | Kind::Enum { .. } | Kind::Message(_), _) => {}
            }
        }
        Ok(())
    }

    /// Returns the full name of a field with the option `since` that an encoded message sets.
    pub fn recent_field(&self, message: &[u8]) -> Option<String> {
        if !self.has_recent_field {
            return None;
        }
        Values(message).find_map(|(number, value)| match (self.field(number)?, value) {
            (Field { is_recent: true, name, .. }, _) => Some(format!("{}.{name}", self.name)),
            (Field { kind: Kind::Message(inner), .. }, Value::Delimited(bytes)) => inner.recent_field(bytes),
            _ => None,
        })
    }

    fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.number == number)
    }
}

impl Field {
    fn require_value(&self, name: &str, values: &[i32], value: u64) -> Result<(), FieldError> {
        let value = value.cast_signed();
        if values.iter().any(|known| i64::from(*known) == value) {
            return Ok(());
        }
        Err(FieldError::new(
            self.name,
            format!("`{value}` is not a value of `{name}`: correct it, or upgrade the nodes"),
        ))
    }

    /// Returns the field's name, with an index if it is repeated. `position` counts all values of the message.
    fn label(&self, message: &[u8], position: usize) -> String {
        if !self.is_repeated {
            return self.name.to_owned();
        }
        let index = Values(message).take(position).filter(|(number, _)| *number == self.number).count();
        format!("{}[{index}]", self.name)
    }
}

/// The values of a well-formed message, with their field numbers.
struct Values<'a>(&'a [u8]);

#[derive(Clone, Copy)]
enum Value<'a> {
    Varint(u64),
    Delimited(&'a [u8]),
    Other,
}

impl<'a> Iterator for Values<'a> {
    type Item = (u32, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        // Decoding at the end would allocate an error.
        if self.0.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(&mut self.0).ok()?;
        let value = match wire_type {
            WireType::Varint => Value::Varint(decode_varint(&mut self.0).ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut self.0).ok()?).ok()?;
                Value::Delimited(self.0.split_off(..length)?)
            }
            WireType::ThirtyTwoBit => self.0.split_off(..4).map(|_| Value::Other)?,
            WireType::SixtyFourBit => self.0.split_off(..8).map(|_| Value::Other)?,
            // No known field is a group, so its number is refused before its contents matter.
            WireType::StartGroup | WireType::EndGroup => Value::Other,
        };
        Some((number, value))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::rpc::{Authorization, Method, One, Relationships, Watch};
    use crate::v1;

    fn refusal<T: Message + Default, R>(method: Method<One<T>, R>, message: &[u8]) -> Option<String> {
        T::decode(message).unwrap();
        method.layout.unwrap().refuse_unknown(message).err().map(|error| error.to_string())
    }

    /// Wraps bytes as a field of a message.
    fn nested(number: u8, message: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(message.len()).unwrap()], message].concat()
    }

    #[test]
    fn an_unknown_field_of_any_wire_type_is_refused_at_any_depth() {
        let unknown: [&[u8]; 5] =
            [b"\xf8\x01\x00", b"\xf9\x0112345678", b"\xfa\x01\x00", b"\xfb\x01\xfc\x01", b"\xfd\x011234"];
        for field in unknown {
            let top = refusal(Authorization::check(), field).unwrap();
            assert!(top.starts_with("31: `portcullis.v1.CheckRequest` has no field 31"), "{top}");
            let updates = [nested(2, b""), nested(1, b"acme"), nested(2, field)].concat();
            let inner = refusal(Relationships::write_relationships(), &updates).unwrap();
            assert!(inner.starts_with("updates[1].31: `portcullis.v1.RelationshipUpdate` has no field 31"), "{inner}");
        }
    }

    #[test]
    fn an_unusual_encoding_of_known_fields_is_accepted() {
        // An explicit default, a field that is sent twice, and a padded length.
        for message in [&b"\x0a\x00"[..], b"\x0a\x01a\x0a\x01b", b"\x0a\x81\x00a"] {
            assert_eq!(refusal(Authorization::check(), message), None);
        }
    }

    #[test]
    fn an_unknown_enum_value_is_refused_whether_packed_or_not() {
        let packed = |kinds| v1::WatchRequest { kinds, ..Default::default() }.encode_to_vec();
        let unpacked = |kind| vec![packed(vec![1])[0] & !7, kind];
        for (message, is_known) in
            [(packed(vec![1, 2]), true), (unpacked(1), true), (packed(vec![1, -1]), false), (unpacked(99), false)]
        {
            assert_eq!(refusal(Watch::watch(), &message).is_none(), is_known, "{message:?}");
        }
    }

    #[test]
    fn an_unknown_field_is_refused_if_the_length_does_not_show_it() {
        // These nanoseconds take five bytes more once they are sign-extended, and the unknown field takes five.
        let time = b"\x10\xff\xff\xff\xff\x0f\x7d1234";
        assert_eq!(crate::Timestamp::decode(&time[..]).unwrap().encoded_len(), time.len());
        assert!(super::super::GOOGLE_PROTOBUF_TIMESTAMP.refuse_unknown(time).is_err());
    }

    #[test]
    fn a_recent_field_is_found_at_any_depth_only_if_it_is_set() {
        const fn field(number: u32, is_recent: bool, kind: Kind) -> Field {
            Field { number, name: "f", is_repeated: false, is_recent, kind }
        }
        static FIELDS: [Field; 3] =
            [field(1, false, Kind::Scalar), field(2, true, Kind::Scalar), field(3, false, Kind::Message(&TREE))];
        static TREE: Layout = Layout { name: "Tree", has_recent_field: true, fields: &FIELDS };
        assert_eq!(TREE.recent_field(&nested(3, b"\x08\x01")), None);
        assert_eq!(TREE.recent_field(&nested(3, b"\x08\x01\x10\x01")).as_deref(), Some("Tree.f"));
    }
}
