//! Tests how refusals are stored, before and from the version that omits diagnostic text.

use std::collections::BTreeSet;

use portcullis_model::Revision;
use serde_content::{Data, Serializer, Value};

use super::scripts::scripts;
use crate::memory::Memory;
use crate::script::{Machine, play};
use crate::{Applied, Effect, Envelope, Fatal, Refusal, old_rules};

/// A machine that keeps the version and the result of every command.
struct Recording<'a>(Memory, &'a mut Vec<(u32, Applied)>);

impl Machine for Recording<'_> {
    type State = Memory;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let version = envelope.version;
        let applied = Machine::apply(&mut self.0, revision, envelope)?;
        if applied.result.is_err() {
            self.1.push((version, applied.clone()));
        }
        Ok(applied)
    }

    fn state(&self) -> &Memory {
        &self.0
    }
}

fn refusals(script: &str) -> Vec<(u32, Applied)> {
    let mut refusals = Vec::new();
    play(script, || Recording(Memory::default(), &mut refusals)).unwrap();
    refusals
}

/// Returns the refusal in the change record, and that in the idempotency record if there is one.
fn stored(applied: &Applied) -> Vec<&Refusal> {
    let idempotency_record = applied.change.effects.iter().filter_map(|effect| match effect {
        Effect::Remember { idempotency_record, .. } => Some(&idempotency_record.result),
        _ => None,
    });
    idempotency_record.chain([&applied.change.result]).map(|result| result.as_ref().unwrap_err()).collect()
}

/// Collects the variants that directly hold a string of several words.
fn with_prose(value: &Value<'_>, found: &mut BTreeSet<String>) {
    let Value::Enum(of) = value else { return };
    let fields: Vec<&Value<'_>> = match &of.data {
        Data::Unit => Vec::new(),
        Data::NewType { value } => vec![value],
        Data::Tuple { values } => values.iter().collect(),
        // Conditions and schedules are the caller's input.
        Data::Struct { fields } => {
            let own = fields.iter().filter(|(name, _)| !["condition", "schedule"].contains(&&**name));
            own.map(|(_, value)| value).collect()
        }
    };
    for field in fields {
        match field {
            Value::String(text) if text.contains(' ') => drop(found.insert(of.variant.to_string())),
            field => with_prose(field, found),
        }
    }
}

/// The scripts show every reason for a refusal, so this also finds prose in a refusal that is added later.
#[test]
fn callers_receive_prose_and_the_state_does_not() {
    let (mut replied, mut kept) = (BTreeSet::new(), BTreeSet::new());
    let content = |refusal: &Refusal| Serializer::new().serialize(refusal).unwrap();
    // This script repeats a refusal that was stored under version 8.
    for (_, script) in scripts().iter().filter(|(name, _)| !name.ends_with("diagnostics.txt")) {
        // What follows in `limits.txt` takes seconds, and has no prose.
        let script = script.split("# Relationships that one filter deletes.").next().unwrap();
        for (_, applied) in refusals(script).iter().filter(|(version, _)| *version >= old_rules::UNSTORED_DIAGNOSTICS) {
            with_prose(&content(applied.result.as_ref().unwrap_err()), &mut replied);
            for refusal in stored(applied) {
                with_prose(&content(refusal), &mut kept);
            }
        }
    }
    assert!(replied.len() >= 10 && replied.contains("SchemaInvalid"), "{replied:?}");
    assert_eq!(kept, BTreeSet::new());
}

#[test]
fn the_version_of_the_entry_decides_what_is_stored() {
    let script = "in system\ninitialise 00112233445566778899aabbccddeeff 1\nin default\n\
                  version 8\nkey a\nwrite-schema nonsense\nversion 9\nkey b\nwrite-schema nonsense\n";
    let [(_, old), (_, new)] = &refusals(script)[..] else { panic!("two commands are refused") };
    for applied in [old, new] {
        assert!(matches!(&applied.result, Err(Refusal::SchemaInvalid(text)) if text.contains("line 1, column 1")));
    }
    assert_eq!(stored(old), [old.result.as_ref().unwrap_err(); 2]);
    assert_eq!(stored(new), [&Refusal::SchemaInvalid(String::new()); 2]);
}
