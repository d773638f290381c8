//! Counts how often each method and command succeeded, and each effect and refusal occurred.
//!
//! The names come from the descriptors and from the state machine's enums, so a new one must either occur or be listed,
//! with a reason, in `tests/sim/unreached.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Write};

use portcullis_machine::{Change, Command, Effect, Refusal, WebhookEffect, elevation, idp, import, openfga, witnessed};
use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Serialize};

use super::api::{METHODS, Method};
use super::call::Reply;

/// What histories do not reach, or reach only in long runs.
const UNREACHED: &str = include_str!("../../unreached.txt");
/// The variants that only wrap another enum.
const WRAPPERS: [&str; 7] = ["Elevation", "Elevation.AccessReview", "Witnessed", "Import", "Idp", "Webhook", "OpenFga"];
/// The length of the start of a value's debug text that holds the names of its variants.
const NAME_BYTES_MAX: usize = 64;

/// Counts by kind and name, such as `refusal RoleMissing`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Coverage(BTreeMap<String, u64>);

impl Coverage {
    /// Adds the counts of another history.
    pub fn add(&mut self, other: Self) {
        for (name, count) in other.0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// Returns the number of calls that were answered.
    pub fn calls(&self) -> u64 {
        self.0.iter().filter(|(name, _)| name.starts_with("reply ")).map(|(_, count)| count).sum()
    }

    /// Returns what is wrong with the coverage. What is listed as rare is required only if `is_long`.
    pub fn problems(&self, is_long: bool) -> Vec<String> {
        let (expected, mut problems) = (expected(), Vec::new());
        let mut listed = BTreeMap::new();
        for line in UNREACHED.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let mut words = line.split_whitespace();
            let (is_rare, kind) = (words.next() == Some("rare"), words.next().unwrap_or_default());
            listed.extend(words.map(|name| (format!("{kind} {name}"), is_rare)));
        }
        for name in &expected {
            if listed.remove(name).is_none_or(|is_rare| is_rare && is_long) && !self.0.contains_key(name) {
                problems.push(format!("{name} never occurred"));
            }
        }
        problems.extend(listed.keys().map(|name| format!("{name} is listed, but does not exist")));
        problems
    }

    /// Returns whether something that even a short run must reach has not occurred.
    pub fn lacks_any(&self) -> bool {
        self.problems(false).iter().any(|problem| problem.ends_with("never occurred"))
    }

    pub(super) fn count(&mut self, kind: &str, name: &str) {
        *self.0.entry(format!("{kind} {name}")).or_default() += 1;
    }

    pub(super) fn add_call(&mut self, method: &Method, reply: &Reply) {
        self.count("reply", reply.reason());
        if reply.error.is_none() {
            self.count("method", &method.path);
        }
    }

    /// Counts a change, and returns its description.
    pub(super) fn add_change(&mut self, change: &Change) -> String {
        let (command, effects) = (change.command.name(), change.effects.iter().map(effect_name).collect::<Vec<_>>());
        for effect in &effects {
            self.count("effect", effect);
        }
        let effects = Vec::from_iter(BTreeSet::from_iter(effects)).join(" ");
        match &change.result {
            Ok(_) => {
                self.count("command", command);
                format!("{command}: {effects}")
            }
            Err(refusal) => {
                let refusal = variant(refusal);
                self.count("refusal", &refusal);
                format!("{command} is refused, {refusal}: {effects}")
            }
        }
    }
}

/// One paragraph for each kind, with every count.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = "";
        let names = expected().into_iter().chain(self.0.keys().cloned()).collect::<BTreeSet<_>>();
        for full in &names {
            let (kind, name) = full.split_once(' ').unwrap_or_default();
            if std::mem::replace(&mut previous, kind) != kind {
                write!(f, "\n{kind}:")?;
            }
            write!(f, " {name}={}", self.0.get(full).unwrap_or(&0))?;
        }
        Ok(())
    }
}

fn expected() -> BTreeSet<String> {
    let refusals = [
        ("", variants::<Refusal>()),
        ("Elevation.", variants::<elevation::Refusal>()),
        ("Elevation.AccessReview.", variants::<elevation::access_review::Refusal>()),
        ("Witnessed.", variants::<witnessed::Refusal>()),
        ("Import.", variants::<import::Refusal>()),
        ("Idp.", variants::<idp::Refusal>()),
        ("OpenFga.", variants::<openfga::Refusal>()),
    ];
    let effects = [
        ("", variants::<Effect>()),
        ("Elevation.", variants::<elevation::Put>()),
        ("Webhook.", variants::<WebhookEffect>()),
        ("Idp.", variants::<idp::Put>()),
        ("OpenFga.", variants::<openfga::Put>()),
    ];
    let mut names = BTreeSet::from(
        [
            "Delivery",
            "Erasure",
            "Forwarding",
            "LockBounds",
            "LockReach",
            "Overtaking",
            "ReadsAcrossMove",
            "Reapply",
            "Restore",
        ]
        .map(|name| format!("check {name}")),
    );
    for (kind, enums) in [("refusal", &refusals[..]), ("effect", &effects[..])] {
        let all = enums
            .iter()
            .flat_map(|(prefix, variants)| variants.iter().map(move |variant| format!("{prefix}{variant}")));
        let is_wrapper = |name: &String| enums.iter().any(|(prefix, _)| prefix.strip_suffix('.') == Some(name));
        names.extend(all.filter(|name| !is_wrapper(name)).map(|name| format!("{kind} {name}")));
    }
    names.extend(Command::names().into_iter().map(|name| format!("command {name}")));
    names.extend(METHODS.iter().map(|method| format!("method {}", method.path)));
    names
}

fn effect_name(effect: &Effect) -> String {
    match effect {
        Effect::Elevation { put, .. } => format!("Elevation.{}", words(put)[0]),
        Effect::Webhook { effect, .. } => format!("Webhook.{}", words(effect)[0]),
        Effect::Idp { put, .. } => format!("Idp.{}", words(put)[0]),
        Effect::OpenFga { put, .. } => format!("OpenFga.{}", words(put)[0]),
        effect => words(effect).swap_remove(0),
    }
}

fn variant(refusal: &Refusal) -> String {
    let nest =
        |name: String, inner: String| if WRAPPERS.contains(&name.as_str()) { format!("{name}.{inner}") } else { name };
    words(refusal).into_iter().reduce(nest).unwrap_or_default()
}

/// Returns the first words of a value's debug text.
fn words(value: &dyn Debug) -> Vec<String> {
    struct Start(String);
    impl Write for Start {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.push_str(text);
            if self.0.len() < NAME_BYTES_MAX { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut start = Start(String::new());
    // An error only means that the text is long enough.
    let _ = write!(start, "{value:?}");
    start.0.split(['(', ')', ' ']).map(str::to_owned).collect()
}

/// Returns the names of an enum's variants, which its `Deserialize` passes to any deserializer.
fn variants<T: DeserializeOwned>() -> &'static [&'static str] {
    struct Names<'a>(&'a mut &'static [&'static str]);
    impl<'de> de::Deserializer<'de> for Names<'_> {
        type Error = de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(de::Error::custom("only names are read"))
        }

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            _: &'static str,
            names: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = names;
            self.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq
            tuple tuple_struct map struct identifier ignored_any
        }
    }
    let mut names: &[&str] = &[];
    assert!(T::deserialize(Names(&mut names)).is_err() && !names.is_empty(), "INVARIANT: the type is an enum");
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_never_occurred_is_a_problem_unless_it_is_listed() {
        let mut coverage = Coverage::default();
        let has =
            |coverage: &Coverage, text: &str| coverage.problems(false).iter().any(|problem| problem.starts_with(text));
        for name in ["command RevokeGrants", "effect Elevation.Terms", "refusal Elevation.AccessReview.OwnGrant"] {
            assert!(has(&coverage, name), "{name}");
        }
        assert!(!has(&coverage, "command RestoreCluster"));
        coverage.count("command", "RevokeGrants");
        assert!(!has(&coverage, "command RevokeGrants"));
        assert!(coverage.problems(true).len() > coverage.problems(false).len());
        assert!(
            coverage.problems(true).iter().all(|problem| problem.ends_with("never occurred")),
            "an unknown name is listed"
        );
    }
}
