//! Erases a subject from stored history.
//!
//! Change records, ended grants and closed requests also concern other subjects, so they are kept, with a pseudonym in
//! place of the erased name. Each stored type [declares](Personal) where it holds names and free text.
//!
//! Free text and identity provider claims may identify a subject without naming it. They are removed from every value
//! that names it, along with salts and digests against which a guessed name could be tested.
//!
//! INVARIANT: nothing changes that a decision about another subject depends on.

mod declared;
mod field;

use std::collections::BTreeSet;

use portcullis_model::{Context, Object, ObjectKey, TypeName, Value, unicode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::idp::Owner;
use crate::{VERSION_SUPPORTED, old_rules};
pub use field::{Field, Personal, Visitor};

/// The idempotency key in a record from which the real one was erased.
const ERASED_KEY: &str = "erased";

/// A subject to erase, and its pseudonym.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    subject: Object,
    /// The pseudonym.
    stand_in: Object,
    /// The subject and the pseudonym as strings.
    pub(crate) texts: (String, String),
    /// The active cluster version.
    version: u32,
}

/// How a value refers to the subject.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reference {
    None,
    /// Only in an idempotency key or an evicted idempotency record, so the free text is about another subject.
    Incidental,
    Named,
}

impl Erasure {
    /// Creates an erasure that replaces `subject` with `stand_in`, by the rules of the active cluster `version`.
    pub fn new(subject: Object, stand_in: Object, version: u32) -> Self {
        let texts = (subject.to_string(), stand_in.to_string());
        Self { subject, stand_in, texts, version }
    }

    /// Creates an erasure for text that is only shown. Its pseudonym is all zeros.
    pub fn masking(subject: Object) -> Self {
        let stand_in = Object { key: ObjectKey::pseudonym(&[0; 20]), ..subject.clone() };
        Self::new(subject, stand_in, VERSION_SUPPORTED)
    }

    pub fn subject(&self) -> &Object {
        &self.subject
    }

    pub fn stand_in(&self) -> &Object {
        &self.stand_in
    }

    /// Returns the cluster version whose rules apply.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the value with the subject erased, or `None` if it does not contain the subject.
    pub fn of<T: Personal + Clone + Serialize + DeserializeOwned>(&self, value: &T) -> Option<T> {
        if self.version < old_rules::DECLARED_ERASURE {
            return self.of_v9(value);
        }
        let mut erased = value.clone();
        let mut reference = Reference::None;
        erased.visit(&mut |field| reference = reference.max(self.rename_field(field)));
        if reference == Reference::None {
            return None;
        }
        erased.visit(&mut |field| clear(field, reference));
        Some(erased)
    }

    /// Replaces the name in a text, or returns `None` if it does not occur.
    pub fn in_text(&self, text: &str) -> Option<String> {
        self.replace(text, &self.texts.1)
    }

    /// Removes the free text of a value that names the subject elsewhere, such as in the values that it replaced.
    pub fn clear_text(value: &mut impl Personal) {
        value.visit(&mut |field| clear(field, Reference::Named));
    }

    /// Returns whether free text has the name. Unlike in a condition, a slash ends a name here, as it does in a URL.
    pub fn is_mentioned(&self, text: &str) -> bool {
        let name = self.texts.0.as_str();
        text.match_indices(name).any(|(at, _)| {
            let after = &text[at + name.len()..];
            let after = after.strip_prefix(['.', ':', '-', '_', '@', '|', '=', '+', '%']).unwrap_or(after);
            !text[..at].ends_with(|last: char| unicode::is_alphanumeric(last) || last == '_')
                && !after.starts_with(|next: char| next.is_ascii_alphanumeric())
        })
    }

    /// Keys are joined with any punctuation, as when an import appends the number of a batch.
    fn is_in_key(&self, key: &str) -> bool {
        let name = self.texts.0.as_str();
        key.match_indices(name).any(|(at, _)| !key[at + name.len()..].starts_with(unicode::is_alphanumeric))
    }

    fn is_in_value(&self, value: &Value) -> bool {
        match value {
            Value::Text(text) => self.is_mentioned(text),
            Value::List(items) => items.iter().any(|item| self.is_in_value(item)),
            Value::Map(fields) => fields.iter().any(|(name, item)| self.is_mentioned(name) || self.is_in_value(item)),
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) => false,
        }
    }

    fn rename_field(&self, field: Field<'_>) -> Reference {
        let named = |is_named| if is_named { Reference::Named } else { Reference::None };
        let mentions = |text: &str| named(self.is_mentioned(text));
        match field {
            Field::Name(object_type, key) => {
                let is_named = self.is(object_type, key);
                if is_named {
                    key.clone_from(&self.stand_in.key);
                }
                named(is_named)
            }
            Field::Incidental(subject) => {
                let mut reference = Reference::None;
                subject.visit(&mut |field| reference = self.rename_field(field));
                reference.min(Reference::Incidental)
            }
            Field::Quoted(text) => named(self.in_text(text).map(|renamed| *text = renamed).is_some()),
            Field::Text(text) => text.as_ref().map_or(Reference::None, |text| mentions(text.as_str())),
            Field::Claims(claims) => named(self.is_in_value(&Value::Map(claims.fields().clone()))),
            Field::Profile(profile) => profile.as_ref().map_or(Reference::None, |one| mentions(&one.attributes)),
            Field::Key(key) if self.is_in_key(key.as_str()) => Reference::Incidental,
            Field::Key(_) | Field::Digest(_) => Reference::None,
        }
    }

    fn is(&self, object_type: Option<&TypeName>, key: &ObjectKey) -> bool {
        *key == self.subject.key && object_type.is_none_or(|object_type| *object_type == self.subject.object_type)
    }

    pub(crate) fn replace(&self, text: &str, stand_in: &str) -> Option<String> {
        let name = &self.texts.0;
        let is_of_type = |last: char| last.is_ascii_alphanumeric() || "_/".contains(last);
        let continues = |next: char| next.is_ascii_alphanumeric() || "/_|-=+@".contains(next);
        // A dot after the name may end a sentence, or be part of a longer name.
        let goes_on = |after: &str| {
            let next = after.trim_start_matches(['.', ':']);
            next.starts_with(continues) || (self.version >= old_rules::ESCAPED_IDS && starts_with_escape(next))
        };
        let mut renamed = String::new();
        let mut rest = text;
        let mut found = false;
        while let Some(at) = rest.find(name.as_str()) {
            let before = &rest[..at];
            let after = &rest[at + name.len()..];
            let is_whole = !before.ends_with(is_of_type) && !goes_on(after);
            renamed.push_str(before);
            renamed.push_str(if is_whole { stand_in } else { name });
            rest = after;
            found = found || is_whole;
        }
        renamed.push_str(rest);
        found.then_some(renamed)
    }
}

fn starts_with_escape(text: &str) -> bool {
    matches!(text.as_bytes(), [b'%', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit())
}

/// Removes what could identify the subject indirectly.
fn clear(field: Field<'_>, reference: Reference) {
    match field {
        Field::Digest(bytes) => bytes.fill(0),
        Field::Key(key) => *key = ERASED_KEY.parse().expect("INVARIANT: the key matches the grammar"),
        Field::Name(..) | Field::Incidental(_) | Field::Quoted(_) => {}
        Field::Text(_) | Field::Claims(_) | Field::Profile(_) if reference < Reference::Named => {}
        // The fixed reasons are kept, because they decide what lifts a restriction.
        Field::Text(text) => *text = text.take().filter(|text| Owner::by_reason(Some(text)) != Owner::Caller),
        Field::Claims(claims) => *claims = Context::default(),
        Field::Profile(profile) => *profile = None,
    }
}

/// Returns the objects that a value is about.
pub fn names(mut value: impl Personal) -> BTreeSet<Object> {
    let mut names = BTreeSet::new();
    value.visit(&mut |field| {
        if let Field::Name(Some(object_type), key) = field {
            names.insert(Object { object_type: object_type.clone(), key: key.clone() });
        }
    });
    names
}

#[cfg(test)]
mod tests {
    use portcullis_model::{IdempotencyKey, Reason, Revision, Subject, TenantId, Tuple, TupleFilter, limit};

    use super::*;
    use crate::memory::Memory;
    use crate::script::{Machine, play};
    use crate::tests::scripts::scripts;
    use crate::{Applied, Effect, Envelope, Fatal};

    fn erasure(subject: &str) -> Erasure {
        let subject: Object = subject.parse().unwrap();
        let stand_in = Object { key: ObjectKey::pseudonym(&[0xab; 20]), ..subject.clone() };
        Erasure::new(subject, stand_in, crate::VERSION_SUPPORTED)
    }

    fn at(version: u32, subject: &str) -> Erasure {
        Erasure { version, ..erasure(subject) }
    }

    #[test]
    fn an_escape_continues_a_name_from_its_version_on() {
        let (new, text) = (erasure("user:o"), "user:o%27brien");
        assert_eq!(new.in_text(text), None);
        assert_eq!(at(old_rules::ESCAPED_IDS - 1, "user:o").in_text(text), Some(format!("{}%27brien", new.stand_in())));
        assert_eq!(erasure(text).in_text(text), Some(new.stand_in().to_string()));
    }

    #[test]
    fn the_context_of_a_caveat_is_kept_from_version_10_on() {
        let tuple: Tuple = r#"doc:a#viewer@user:bob[unless:{"with":"user:al"}]"#.parse().unwrap();
        assert_eq!(erasure("user:al").of(&tuple), None);
        assert!(at(9, "user:al").of(&tuple).is_some_and(|erased| erased != tuple));
    }

    #[test]
    fn a_group_in_the_token_of_its_author_does_not_make_a_change_about_it() {
        let reason: Option<Reason> = "ticket 7".parse().ok();
        let written = |group: Object| {
            let authors = vec![crate::AuthorGroups { author: "user:cy".parse().unwrap(), groups: vec![group] }];
            (reason.clone(), Effect::TokenGroups { tenant: TenantId::system(), authors })
        };
        let erasure = erasure("group:club");
        assert_eq!(erasure.of(&written(erasure.subject().clone())), Some(written(erasure.stand_in().clone())));
    }

    #[test]
    fn evicting_the_record_of_a_subject_does_not_make_a_change_about_it() {
        let reason: Option<Reason> = "about bob".parse().ok();
        let evicts = |caller: &str, key: &str| {
            let (caller, key) = (caller.parse().unwrap(), key.parse().unwrap());
            (reason.clone(), Effect::Forget { tenant: TenantId::system(), caller, key, revision: Revision(1) })
        };
        let erasure = erasure("user:al");
        assert_eq!(erasure.of(&evicts("user:al", "k")), Some(evicts(&erasure.stand_in().to_string(), ERASED_KEY)));
        for key in ["1/user:al/2", "user:al-0", "revoke_user:al_now"] {
            assert_eq!(erasure.of(&evicts("user:cy", key)), Some(evicts("user:cy", ERASED_KEY)), "{key}");
        }
        assert_eq!(erasure.of(&evicts("user:cy", "1/user:alice")), None);
    }

    #[test]
    fn free_text_mentions_the_name_but_no_longer_one() {
        let is_mentioned = |text| erasure("user:al").is_mentioned(text);
        assert_eq!(
            ["https://hr/user:al", "user:al/user:bob", "user:al--left", "for user:al."].map(is_mentioned),
            [true; 4]
        );
        assert_eq!(["user:al.smith", "user:al-x", "user:al@example.com", "superuser:al"].map(is_mentioned), [false; 4]);
        let claims: Context = r#"{"note":["left:\nuser:al"]}"#.parse().unwrap();
        assert!(erasure("user:al").is_in_value(&Value::Map(claims.fields().clone())));
    }

    #[test]
    fn a_letter_that_is_newer_than_unicode_17_ends_a_name() {
        let erasure = erasure("user:al");
        assert!(erasure.is_mentioned("\u{558}user:al") && erasure.is_in_key("user:al\u{558}"));
        assert!(!erasure.is_mentioned("éuser:al") && !erasure.is_in_key("user:alé"));
    }

    #[test]
    fn an_id_that_contains_the_name_belongs_to_another_object() {
        let (erasure, profile) = (erasure("user:al"), "profile:user:al".parse::<Object>().unwrap());
        assert_eq!(erasure.of(&profile), None);
        let both = (profile.clone(), erasure.subject().clone());
        assert_eq!(erasure.of(&both), Some((profile, erasure.stand_in().clone())));
    }

    #[test]
    fn before_version_10_a_string_that_cannot_hold_the_pseudonym_is_masked() {
        let key = |name: &str| format!("{}({name})", "k".repeat(limit::IDEMPOTENCY_KEY_BYTES_MAX - 9));
        let [before, after] = ["user:al", "xxxxxxx"].map(|name| key(name).parse::<IdempotencyKey>().unwrap());
        assert_eq!(at(9, "user:al").of(&before), Some(after));
    }

    #[test]
    fn only_exact_names_are_replaced() {
        let (erasure, stand_in) = (erasure("user:al"), format!("user:~{}", "ab".repeat(20)));
        let text = |text: &str| erasure.in_text(text);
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

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
            let applied = Machine::apply(&mut self.0, revision, envelope)?;
            let name = format!("{:?}", self.1.subject().key);
            let has = |text: String| text.contains(&name);
            let erased = self.1.of(&applied.change);
            assert!(erased.is_some() || !has(format!("{:?}", applied.change)), "{:?}", applied.change);
            if let Some(erased) = erased {
                assert!(!has(format!("{erased:?}")), "{erased:?}");
                assert_eq!(erased.salt, [0; 16]);
                // From version 10, evicting the subject's idempotency record does not cost a change its reason.
                let mut own = applied.change.clone();
                own.effects.retain(|effect| !matches!(effect, Effect::Forget { .. } | Effect::TokenGroups { .. }));
                let keeps_reason = self.1.version >= old_rules::DECLARED_ERASURE && !has(format!("{own:?}"));
                assert_eq!(erased.reason, if keeps_reason { own.reason } else { None });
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
            for version in [9, VERSION_SUPPORTED] {
                let played = play(&script, || Forgetful(Memory::default(), at(version, "user:alice")));
                assert!(played.unwrap() == script, "{name} plays differently");
            }
        }
    }
}
