//! Erases a subject from stored history.
//!
//! Change records, ended grants and closed requests also concern other subjects, so they are kept, with a pseudonym in
//! place of the erased name. Names are found by walking each value's serde representation, so types added to the model
//! are covered automatically.
//!
//! Free text and identity provider claims may identify a subject without naming it. They are removed from every value
//! that contained the name, along with salts and digests against which a guessed name could be tested.

use std::borrow::Cow;

use portcullis_model::{Object, ObjectKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_content::{Data, Deserializer, Number, Serializer, Value};

use crate::since;

/// The fields of objects and filters that hold a type and, below, an id.
const TYPES: [&str; 2] = ["object_type", "resource_type"];
pub(crate) const KEYS: [&str; 4] = ["key", "resource_key", "resource_prefix", "which"];
/// Free-text fields, and the attributes of provisioned users.
const TEXTS: [&str; 3] = ["reason", "ticket", "profile"];
/// Fields with caller metadata and identity provider claims.
const CONTEXTS: [&str; 2] = ["metadata", "identity"];
/// Commitment salts and request digests.
const DIGESTS: [&str; 2] = ["salt", "digest"];
/// Schemas and route rules, which are skipped: their text has semantics and names no subject.
const SCHEMAS: [&str; 3] = ["StoredSchema", "WriteSchema", "RouteSpec"];

/// A subject to erase, and its pseudonym.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The subject.
    subject: Object,
    /// The pseudonym.
    stand_in: Object,
    /// The subject and the pseudonym as strings.
    texts: (String, String),
    /// The active cluster version.
    version: u32,
}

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
    /// Creates an erasure that replaces `subject` with `stand_in`, by the rules of the active cluster `version`.
    pub fn new(subject: Object, stand_in: Object, version: u32) -> Self {
        let texts = (subject.to_string(), stand_in.to_string());
        Self { subject, stand_in, texts, version }
    }

    /// Returns the erased subject.
    pub fn subject(&self) -> &Object {
        &self.subject
    }

    /// Returns the pseudonym.
    pub fn stand_in(&self) -> &Object {
        &self.stand_in
    }

    /// Returns the value with the subject erased, or `None` if it does not contain the subject.
    pub fn of<T: Serialize + DeserializeOwned>(&self, value: &T) -> Option<T> {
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
    fn rename(&self, value: &mut Value<'_>, texts: Texts) -> bool {
        match value {
            Value::String(_) if texts == Texts::None => false,
            Value::String(text) if texts != Texts::All && ObjectKey::new(text).is_ok() => false,
            Value::String(text) => match self.in_text(text, texts) {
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

    /// Replaces the id in an object or filter whose type is the subject's or is unspecified.
    fn rename_key(&self, data: &mut Data<'_>) -> bool {
        let Data::Struct { fields } = data else { return false };
        let of_type = fields.iter_mut().find(|(name, _)| TYPES.contains(&&**name));
        let Some(of_type) = of_type.map(|(_, of_type)| text_of(of_type)) else { return false };
        if of_type.is_some_and(|of_type| of_type != self.subject.object_type.as_str()) {
            return false;
        }
        let keys = fields.iter_mut().filter(|(name, _)| KEYS.contains(&&**name)).filter_map(|(_, key)| text_of(key));
        let mut theirs = keys.filter(|key| **key == self.subject.key.as_str()).peekable();
        let found = theirs.peek().is_some();
        theirs.for_each(|key| *key = Cow::Owned(self.stand_in.key.as_str().to_owned()));
        found
    }

    /// Replaces the name in a string, or returns `None` if it does not occur.
    fn in_text(&self, text: &str, texts: Texts) -> Option<String> {
        let (name, stand_in) = &self.texts;
        let stand_in = if texts == Texts::Masked { &"x".repeat(name.len()) } else { stand_in };
        let is_of_type = |last: char| last.is_ascii_alphanumeric() || "_/".contains(last);
        let continues = |next: char| next.is_ascii_alphanumeric() || "/_|-=+@".contains(next);
        // A dot after the name may end a sentence, or be part of a longer name.
        let goes_on = |after: &str| {
            let next = after.trim_start_matches(['.', ':']);
            next.starts_with(continues) || (self.version >= since::ESCAPED_IDS && starts_with_escape(next))
        };
        let (mut renamed, mut rest, mut found) = (String::new(), text, false);
        while let Some(at) = rest.find(name.as_str()) {
            let (before, after) = (&rest[..at], &rest[at + name.len()..]);
            let is_whole = !before.ends_with(is_of_type) && !goes_on(after);
            renamed.push_str(before);
            renamed.push_str(if is_whole { stand_in } else { name });
            (rest, found) = (after, found || is_whole);
        }
        renamed.push_str(rest);
        found.then_some(renamed)
    }
}

fn starts_with_escape(text: &str) -> bool {
    matches!(text.as_bytes(), [b'%', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
}

/// Returns the string inside any options and newtypes.
pub(crate) fn text_of<'a, 'b>(value: &'a mut Value<'b>) -> Option<&'a mut Cow<'b, str>> {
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
fn clear_identifying_fields(value: &mut Value<'_>) {
    each(value, &mut |field, inner| match inner {
        Value::Option(text) if TEXTS.contains(&field) => *text = None,
        Value::Struct(of) if CONTEXTS.contains(&field) => of.data = Data::NewType { value: Value::Map(Vec::new()) },
        Value::Tuple(bytes) if DIGESTS.contains(&field) => bytes.fill(Value::Number(Number::U8(0))),
        inner => clear_identifying_fields(inner),
    });
}

/// Visits each direct child of a value, with its field name if it has one.
pub(crate) fn each(value: &mut Value<'_>, show: &mut dyn FnMut(&str, &mut Value<'_>)) {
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

#[cfg(test)]
mod tests {
    use portcullis_model::{IdempotencyKey, Revision, Subject, TupleFilter, limit};

    use super::*;
    use crate::memory::Memory;
    use crate::script::{Machine, play};
    use crate::tests::scripts::scripts;
    use crate::{Applied, Envelope, Fault};

    fn erasure(subject: &str) -> Erasure {
        let subject: Object = subject.parse().unwrap();
        let stand_in = Object { key: ObjectKey::stand_in(&[0xab; 20]), ..subject.clone() };
        Erasure::new(subject, stand_in, crate::VERSION_SUPPORTED)
    }

    #[test]
    fn an_escape_continues_a_name_from_its_version_on() {
        let (new, text) = (erasure("user:o"), "user:o%27brien".to_owned());
        assert_eq!(new.of(&text), None);
        let old = Erasure::new(new.subject().clone(), new.stand_in().clone(), since::ESCAPED_IDS - 1);
        assert_eq!(old.of(&text), Some(format!("{}%27brien", old.stand_in())));
        assert_eq!(erasure(&text).of(&text), Some(old.stand_in().to_string()));
    }

    #[test]
    fn an_id_that_contains_the_name_belongs_to_another_object() {
        let (erasure, profile) = (erasure("user:al"), "profile:user:al".parse::<Object>().unwrap());
        assert_eq!(erasure.of(&profile), None);
        let both = (profile.clone(), erasure.subject().clone());
        assert_eq!(erasure.of(&both), Some((profile, erasure.stand_in().clone())));
    }

    #[test]
    fn a_string_that_cannot_hold_the_pseudonym_is_masked() {
        let key = |name: &str| format!("{}({name})", "k".repeat(limit::IDEMPOTENCY_KEY_BYTES_MAX - 9));
        let [before, after] = ["user:al", "xxxxxxx"].map(|name| key(name).parse::<IdempotencyKey>().unwrap());
        assert_eq!(erasure("user:al").of(&before), Some(after));
    }

    #[test]
    fn only_exact_names_are_replaced() {
        let (erasure, stand_in) = (erasure("user:al"), format!("user:~{}", "ab".repeat(20)));
        let text = |text: &str| erasure.of(&text.to_owned());
        assert_eq!(text("for user:al, user:al.").unwrap(), format!("for {stand_in}, {stand_in}."));
        assert_eq!(text("`group#member@user:al`").unwrap(), format!("`group#member@{stand_in}`"));
        assert_eq!(text("user:alice service/user:al auser:al user:al@example.com user:al.smith"), None);
        let subject = |name: &str| erasure.of(&name.parse::<Subject>().unwrap()).map(|subject| subject.to_string());
        assert_eq!(subject("user:al#friend"), Some(format!("{stand_in}#friend")));
        assert_eq!(["user:alice", "group:al", "user:*"].map(subject), [None, None, None]);
        let filter = |text: &str| erasure.of(&text.parse::<TupleFilter>().unwrap()).map(|filter| filter.to_string());
        assert_eq!(filter("group:al@user:al"), Some(format!("group:al@{stand_in}")));
        assert_eq!(filter("user:al"), Some(stand_in.clone()));
        assert_eq!(filter("group:al@user:*"), None);
    }

    /// A machine that also erases a subject from each change record.
    struct Forgetful(Memory, Erasure);

    impl Machine for Forgetful {
        type State = Memory;

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fault> {
            let applied = Machine::apply(&mut self.0, revision, envelope)?;
            let name = format!("{:?}", self.1.subject().key);
            let has = |text: String| text.contains(&name);
            let erased = self.1.of(&applied.change);
            assert!(erased.is_some() || !has(format!("{:?}", applied.change)), "{:?}", applied.change);
            if let Some(erased) = erased {
                assert!(!has(format!("{erased:?}")), "{erased:?}");
                assert_eq!((erased.reason.as_ref(), erased.salt), (None, [0; 16]));
                assert_eq!((erased.revision, erased.at), (applied.change.revision, applied.change.at));
                assert_eq!(self.1.of(&erased), None);
            }
            Ok(applied)
        }

        fn state(&self) -> &Memory {
            &self.0
        }
    }

    /// The scripts cover every command and every refusal.
    #[test]
    fn the_subject_is_erased_from_every_record() {
        for (name, script) in scripts() {
            let played = play(&script, || Forgetful(Memory::default(), erasure("user:alice")));
            assert!(played.unwrap() == script, "{name} plays differently");
        }
    }
}
