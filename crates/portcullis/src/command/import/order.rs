//! Divides an import into phases, so that its bans are in force before the access that they restrict.
//!
//! The node applies the messages of one call in any order, so each phase is a call of its own.
//!
//! A relationship that may both give and take access is written twice: first [marked](portcullis_model::KEPT), so that it only takes, and
//! then as it is in the file. Where marks are refused, it is written once, and a ban may come too late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::Arc;

use anyhow::Context;
use portcullis_client::Client;
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_model::{Subject, Tuple, limit};
use portcullis_sync::order::classify;

use super::spool::Spool;
use super::{BATCH_BYTES_MAX, batches};

/// About the most relationships that are held in memory to group them by subject.
const GROUPED_MAX: u64 = 1_000_000;
/// The ID of a resource that stands for any other, and so has no stored relationships to be compared with.
const ANY_RESOURCE: &str = "portcullis-any-resource";

/// Each batch is one atomic write.
pub(super) type Batches = Box<dyn Iterator<Item = io::Result<Vec<String>>> + Send>;

/// What a kind of relationship does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Takes,
    /// It may do both, for one user.
    Member,
    /// It may do both, for the members of a userset or a wildcard.
    Nesting,
    /// It may do both, and leads to another resource, as a parent does.
    Link,
    Gives,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Bans,
    MarkedMembers,
    /// These follow the members, because even a marked link opens a way for a role's holder, unless she is banned on it.
    MarkedLinks,
    /// Nested groups and links, without marks.
    Links,
    /// Without marks. Those of one subject are written together if they fit in a batch.
    Members,
    /// All that has not been written as it is in the file.
    Rest,
}

impl Phase {
    pub(super) fn is_marked(self) -> bool {
        matches!(self, Self::MarkedMembers | Self::MarkedLinks)
    }
}

#[derive(Clone, Default)]
pub(super) struct Order {
    /// By the text of a relationship without its IDs and qualifier. Empty if the order does not matter.
    classes: Arc<BTreeMap<String, Class>>,
    uses_marks: bool,
}

impl Order {
    pub(super) async fn new(client: &Client, spool: &Spool) -> anyhow::Result<Self> {
        if spool.count <= limit::UPDATES_MAX as u64 && spool.bytes <= BATCH_BYTES_MAX as u64 {
            // One write is atomic.
            return Ok(Self::default());
        }
        let mut samples = BTreeMap::<String, Tuple>::new();
        for record in spool.relationships() {
            let (_, text) = record?;
            if let std::collections::btree_map::Entry::Vacant(new) = samples.entry(kind(&text)) {
                new.insert(text.parse()?).relationship.resource.key = ANY_RESOURCE.parse()?;
            }
        }
        let probes: Vec<Update> = samples.values().cloned().map(Update::touch).collect();
        let impacts =
            classify(client, &probes).await.context("cannot tell which relationships are bans; nothing was written")?;
        let restricting = samples.values().zip(&impacts).filter(|(_, impact)| **impact != Impact::Gives);
        let resources: BTreeSet<_> = restricting.map(|(it, _)| &it.relationship.resource.object_type).collect();
        let class = |sample: &Tuple, impact| match (impact, &sample.relationship.subject) {
            (Impact::Takes, _) => Class::Takes,
            (Impact::Gives, _) => Class::Gives,
            (_, Subject::Object(it)) if resources.contains(&it.object_type) => Class::Link,
            (_, Subject::Object(_)) => Class::Member,
            (_, Subject::Userset { .. } | Subject::Wildcard(_)) => Class::Nesting,
        };
        let classes =
            samples.iter().zip(&impacts).map(|((kind, sample), impact)| (kind.clone(), class(sample, *impact)));
        Ok(Self { classes: Arc::new(classes.collect()), uses_marks: true })
    }

    /// Returns the order for the tenant `system`, and for cluster version 13.
    pub(super) fn without_marks(&self) -> Self {
        Self { uses_marks: false, ..self.clone() }
    }

    /// Returns the phases that have relationships, in their order.
    pub(super) fn phases(&self) -> VecDeque<Phase> {
        use Phase::{Bans, Links, MarkedLinks, MarkedMembers, Members, Rest};
        if self.classes.is_empty() {
            return [Rest].into();
        }
        let all = if self.uses_marks { [Bans, MarkedMembers, MarkedLinks, Rest] } else { [Bans, Links, Members, Rest] };
        all.into_iter().filter(|phase| self.classes.values().any(|class| self.includes(*phase, *class))).collect()
    }

    fn includes(&self, phase: Phase, class: Class) -> bool {
        match phase {
            Phase::Bans => class == Class::Takes,
            Phase::MarkedMembers => matches!(class, Class::Member | Class::Nesting),
            Phase::MarkedLinks => class == Class::Link,
            Phase::Links => matches!(class, Class::Nesting | Class::Link),
            Phase::Members => class == Class::Member,
            Phase::Rest if self.uses_marks => class != Class::Takes,
            Phase::Rest => class == Class::Gives,
        }
    }

    pub(super) fn batches(&self, spool: &Spool, phase: Phase) -> Batches {
        if phase.is_marked() {
            return Box::new(batches(self.select(spool, phase).map(|text| Ok(vec![marked(&text?)?]))));
        }
        if matches!(phase, Phase::Bans | Phase::Rest) {
            return Box::new(batches(self.select(spool, phase).map(|text| Ok(vec![text?]))));
        }
        // The spool is read once for each part of the subjects. A retry must form the same batches, so the hash has no random key.
        let parts = spool.count.div_ceil(GROUPED_MAX);
        let (order, spool) = (self.clone(), spool.clone());
        let of_part = move |part| {
            let mut groups = BTreeMap::<String, Vec<String>>::new();
            for text in order.select(&spool, phase) {
                let text = text?;
                let subject = sides(&text).1;
                if BuildHasherDefault::<DefaultHasher>::default().hash_one(subject) % parts == part {
                    groups.entry(subject.to_owned()).or_default().push(text);
                }
            }
            // No write takes more than a batch.
            let fitting = |own: Vec<String>| {
                super::groups(own.into_iter(), limit::UPDATES_MAX, BATCH_BYTES_MAX, |it| (1, it.len()))
            };
            io::Result::Ok(groups.into_values().flat_map(fitting))
        };
        let groups = (0..parts).map(of_part).flat_map(|groups| match groups {
            Ok(groups) => groups.map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        Box::new(batches(groups))
    }

    fn select(&self, spool: &Spool, phase: Phase) -> impl Iterator<Item = io::Result<String>> + Send + use<> {
        let order = self.clone();
        let takes_all = self.classes.values().all(|class| self.includes(phase, *class));
        let is_selected = move |text: &String| {
            takes_all || order.classes.get(&kind(text)).is_some_and(|class| order.includes(phase, *class))
        };
        let texts = spool.relationships().map(|record| record.map(|(_, text)| text));
        texts.filter(move |text| text.as_ref().map_or(true, &is_selected))
    }
}

fn marked(text: &str) -> io::Result<String> {
    let Tuple { relationship, qualifier } = text.parse().map_err(io::Error::other)?;
    Ok(Tuple { relationship, qualifier: qualifier.marked() }.to_string())
}

/// Returns the text of a relationship without its IDs and qualifier.
fn kind(text: &str) -> String {
    let without_id = |node: &str| {
        let (object, relation) = node.split_once('#').unwrap_or((node, ""));
        let (object_type, id) = object.split_once(':').unwrap_or((object, ""));
        format!("{object_type}{}#{relation}", if id == "*" { ":*" } else { "" })
    };
    let (userset, subject) = sides(text);
    format!("{}@{}", without_id(userset), without_id(subject))
}

/// Returns the two sides of a relationship. An ID may contain `@`, but no `#` or `[`.
fn sides(text: &str) -> (&str, &str) {
    let text = text.split('[').next().unwrap_or(text);
    let relation = text.find('#').unwrap_or_default();
    let separator = text[relation..].find('@').map_or(text.len(), |at| relation + at);
    (&text[..separator], text.get(separator + 1..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_kind_has_no_ids() {
        for (text, kind) in [
            ("doc:a@b#viewer@user:k@x.org[c:{\"k\":\"#@\"}]", "doc#viewer@user#"),
            ("acme/doc:a#viewer@group:eng#member", "acme/doc#viewer@group#member"),
            ("doc:a#viewer@user:*", "doc#viewer@user:*#"),
        ] {
            assert_eq!(super::kind(text), kind);
        }
    }
}
