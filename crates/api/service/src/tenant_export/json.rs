//! The JSON form of values in a tenant export. Fields keep their order, absent ones are omitted, and unknown ones are refused.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::num::NonZeroU64;
use std::str::FromStr;

use portcullis_model::{
    AccessReviewId, Context, EntitlementId, EventKind, GrantId, Label, LockId, LockTarget, Object, PermissionPattern,
    Reason, RelationName, RiskScore, RoleId, Schedule, SeparationId, Subject, Timestamp, Tuple, WebhookId, WebhookUrl,
};
use serde_json::{Map, Value};

/// Why a line is not a valid record.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("this is not JSON: {0}")]
    Syntax(serde_json::Error),
    #[error("`{name}`: {problem}")]
    Field { name: String, problem: Box<Self> },
    #[error("{0} is required")]
    Missing(&'static str),
    #[error("expected {expected}, found `{found:.80}`")]
    WrongType { expected: &'static str, found: String },
    #[error("`{found}` is not {expected}")]
    Unknown { found: String, expected: String },
    /// The value's own type rejects it, with this message.
    #[error("{0}")]
    Invalid(String),
}

impl RecordError {
    pub(super) fn invalid(problem: impl Display) -> Self {
        Self::Invalid(format!("{problem}"))
    }

    pub(super) fn unknown(found: &str, expected: &str) -> Self {
        Self::Unknown { found: found.to_owned(), expected: expected.to_owned() }
    }

    pub(super) fn within(self, name: &str) -> Self {
        Self::Field { name: name.to_owned(), problem: Box::new(self) }
    }
}

/// A value with a JSON form. An absent field is read as `null`. Errors describe the value.
pub(super) trait Json: Sized {
    fn write(&self, out: &mut String);
    fn read(value: Value) -> Result<Self, RecordError>;
    fn is_absent(&self) -> bool {
        false
    }
}

pub(super) trait Fields: Sized {
    fn write_fields(&self, out: &mut Writer<'_>);
    fn read_fields(fields: &mut Reader) -> Result<Self, RecordError>;
}

pub(super) struct Writer<'a> {
    out: &'a mut String,
    is_empty: bool,
}

/// The fields of an object that have not been read yet.
pub(super) struct Reader(Map<String, Value>);

impl Writer<'_> {
    pub(super) fn object(out: &mut String, fields: &dyn Fn(&mut Writer<'_>)) {
        out.push('{');
        fields(&mut Writer { out: &mut *out, is_empty: true });
        out.push('}');
    }

    pub(super) fn field(&mut self, name: &str, value: &impl Json) {
        if !value.is_absent() {
            value.write(self.name(name));
        }
    }

    pub(super) fn text(&mut self, name: &str, text: &str) {
        write_text(text, self.name(name));
    }

    fn name(&mut self, name: &str) -> &mut String {
        self.out.extend([if std::mem::take(&mut self.is_empty) { "\"" } else { ",\"" }, name, "\":"]);
        self.out
    }
}

impl Reader {
    pub(super) fn new(value: Value) -> Result<Self, RecordError> {
        match value {
            Value::Object(fields) => Ok(Self(fields)),
            other => Err(expected("an object", &other)),
        }
    }

    pub(super) fn field<T: Json>(&mut self, name: &str) -> Result<T, RecordError> {
        T::read(self.0.remove(name).unwrap_or_default()).map_err(|problem| problem.within(name))
    }

    /// Refuses a field that was not read, because a misspelt `end` would make a grant permanent.
    pub(super) fn finish(self) -> Result<(), RecordError> {
        self.0.keys().next().map_or(Ok(()), |name| Err(RecordError::unknown(name, "a known field")))
    }
}

fn expected(expected: &'static str, found: &Value) -> RecordError {
    match found {
        Value::Null => RecordError::Missing(expected),
        found => RecordError::WrongType { expected, found: found.to_string() },
    }
}

pub(super) fn write_text(text: &str, out: &mut String) {
    out.push_str(&Value::from(text).to_string());
}

fn parsed<T: FromStr<Err: Display>>(value: Value) -> Result<T, RecordError> {
    String::read(value)?.parse::<T>().map_err(RecordError::invalid)
}

/// Implements [`Json`] for types with a text form.
macro_rules! texts {
    ($($type:ty),+) => {$(
        impl Json for $type {
            fn write(&self, out: &mut String) {
                write_text(&self.to_string(), out);
            }

            fn read(value: Value) -> Result<Self, RecordError> {
                parsed(value)
            }
        }
    )+};
}

texts!(AccessReviewId, EntitlementId, EventKind, GrantId, Label, LockId, LockTarget, Object, PermissionPattern);
texts!(Reason, RelationName, RoleId, Schedule, SeparationId, Subject, Timestamp, Tuple, WebhookId, WebhookUrl);
texts!(portcullis_model::Relationship, portcullis_model::Ulid);

/// Implements [`Json`] for types that convert to and from a whole number.
macro_rules! numbers {
    ($($type:ty: $base:ty),+) => {$(
        impl Json for $type {
            fn write(&self, out: &mut String) {
                out.push_str(&self.to_string());
            }

            fn read(value: Value) -> Result<Self, RecordError> {
                Self::try_from(<$base>::read(value)?).map_err(RecordError::invalid)
            }
        }
    )+};
}

numbers!(u32: u64, NonZeroU64: u64, RiskScore: u32);

impl Json for u64 {
    fn write(&self, out: &mut String) {
        out.push_str(&self.to_string());
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        value.as_u64().ok_or_else(|| expected("a whole number", &value))
    }
}

impl Json for bool {
    fn write(&self, out: &mut String) {
        out.push_str(if *self { "true" } else { "false" });
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        value.as_bool().ok_or_else(|| expected("`true` or `false`", &value))
    }
}

impl Json for String {
    fn write(&self, out: &mut String) {
        write_text(self, out);
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        match value {
            Value::String(text) => Ok(text),
            other => Err(expected("a string", &other)),
        }
    }
}

impl Json for Context {
    fn write(&self, out: &mut String) {
        out.push_str(&self.to_string());
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        value.to_string().parse::<Self>().map_err(RecordError::invalid)
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, out: &mut String) {
        match self {
            Some(value) => value.write(out),
            None => out.push_str("null"),
        }
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        if value.is_null() { Ok(None) } else { T::read(value).map(Some) }
    }

    fn is_absent(&self) -> bool {
        self.is_none()
    }
}

fn write_list<'a, T: Json + 'a>(items: impl Iterator<Item = &'a T>, out: &mut String) {
    out.push('[');
    for (index, item) in items.enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        item.write(out);
    }
    out.push(']');
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, out: &mut String) {
        write_list(self.iter(), out);
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        match value {
            Value::Array(items) => items.into_iter().map(T::read).collect(),
            other => Err(expected("a list", &other)),
        }
    }
}

impl<T: Json + Ord> Json for BTreeSet<T> {
    fn write(&self, out: &mut String) {
        write_list(self.iter(), out);
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        Ok(Vec::<T>::read(value)?.into_iter().collect())
    }
}

impl<T: Fields> Json for T {
    fn write(&self, out: &mut String) {
        Writer::object(out, &|fields| self.write_fields(fields));
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        let mut fields = Reader::new(value)?;
        let read = Self::read_fields(&mut fields)?;
        fields.finish().map(|()| read)
    }
}

/// Implements [`Fields`] for structs. Each lists its fields with their names, then those that are `flat`, whose own fields are
/// inlined, and those that are `reset` to their defaults. A field that is not listed is a compile error.
macro_rules! objects {
    ($($type:ident { $($field:ident: $name:literal),* $(; flat $($flat:ident),+)? } $(reset($($reset:ident),+))?;)+) => {$(
        impl Fields for $type {
            fn write_fields(&self, out: &mut Writer<'_>) {
                $(out.field($name, &self.$field);)*
                $($(self.$flat.write_fields(out);)+)?
            }

            fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
                Ok(Self {
                    $($field: fields.field($name)?,)*
                    $($($flat: Fields::read_fields(fields)?,)+)?
                    $($($reset: Default::default(),)+)?
                })
            }
        }
    )+};
}
pub(super) use objects;

/// Implements [`Fields`] for enums. The field `$tag` names the variant, and the variant's fields follow it.
macro_rules! variants {
    ($($type:ident by $tag:literal { $($variant:ident: $label:literal $({ $($field:ident: $name:literal),+ })?),+ $(,)? })+) => {$(
        impl Fields for $type {
            fn write_fields(&self, out: &mut Writer<'_>) {
                match self {
                    $(Self::$variant $({ $($field),+ })? => {
                        out.text($tag, $label);
                        $($(out.field($name, $field);)+)?
                    })+
                }
            }

            fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
                match fields.field::<String>($tag)?.as_str() {
                    $($label => Ok(Self::$variant $({ $($field: fields.field($name)?),+ })?),)+
                    other => Err(super::json::unknown($tag, other, &[$($label),+])),
                }
            }
        }
    )+};
}
pub(super) use variants;

pub(super) fn unknown(field: &str, found: &str, known: &[&str]) -> RecordError {
    RecordError::unknown(found, &format!("one of {}", known.join(", "))).within(field)
}
