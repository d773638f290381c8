//! Divides an import into phases, so that its bans are in force before the access that they restrict.
//!
//! The node applies the messages of one call in any order, so each phase is a call of its own.

use std::collections::{BTreeMap, BTreeSet};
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Relationships that only take access.
    Bans,
    /// Relationships that may do both, and whose subject stands for others, as in a nested group.
    Links,
    /// The others that may do both. Those of one subject are written together if they fit in a batch.
    Members,
    /// Relationships that only give access.
    Access,
}

/// The phase of each kind of relationship, which is its text without IDs and qualifier.
#[derive(Clone, Default)]
pub(super) struct Order(Arc<BTreeMap<String, Phase>>);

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
        let phase = |sample: &Tuple, impact| match (impact, &sample.relationship.subject) {
            (Impact::Takes, _) => Phase::Bans,
            (Impact::Gives, _) => Phase::Access,
            (Impact::Both | Impact::None, Subject::Object(it)) if !resources.contains(&it.object_type) => {
                Phase::Members
            }
            (Impact::Both | Impact::None, _) => Phase::Links,
        };
        let phases =
            samples.iter().zip(&impacts).map(|((kind, sample), impact)| (kind.clone(), phase(sample, *impact)));
        Ok(Self(Arc::new(phases.collect())))
    }

    /// Returns the phases that have relationships, in their order.
    pub(super) fn phases(&self) -> BTreeSet<Phase> {
        if self.0.is_empty() { BTreeSet::from([Phase::Access]) } else { self.0.values().copied().collect() }
    }

    pub(super) fn batches(&self, spool: &Spool, phase: Phase) -> Batches {
        if matches!(phase, Phase::Bans | Phase::Access) {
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
        let (phases, is_only_phase) = (Arc::clone(&self.0), self.phases().len() == 1);
        let is_selected = move |text: &String| is_only_phase || phases.get(&kind(text)) == Some(&phase);
        let texts = spool.relationships().map(|record| record.map(|(_, text)| text));
        texts.filter(move |text| text.as_ref().map_or(true, &is_selected))
    }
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
