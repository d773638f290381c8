//! Deterministic benchmark datasets, defined by a shape and a size.

mod docs;
mod grants;
pub(super) mod load;
mod plain;
mod rng;

use clap::ValueEnum;
use portcullis_client::v1;

use docs::Docs;
use grants::Grants;
use plain::{Deep, Flat, Wide};

/// Maximum number of relationships.
pub(super) const SIZE_MAX: u32 = 20_000_000;
/// Number of check requests, which are sent round-robin.
const QUESTIONS: u32 = 20_000;

/// The schema of every dataset that has one.
pub(super) const SCHEMA: &str = "\
definition user {}

definition group {
\trelation member: user | group#member
}

definition folder {
\trelation parent: folder
\trelation viewer: user | group#member
\tpermission view = viewer + parent->view
}

definition document {
\trelation parent: folder
\trelation viewer: user | group#member
\trelation banned: user
\tpermission view = (viewer + parent->view) - banned
}
";

/// The shape of a dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Shape {
    /// Documents in a folder tree 8 levels deep, each with a viewer and every tenth with a banned user; every fifth
    /// folder is shared with a group of 20, and 90% of the groups are nested.
    Docs,
    /// Documents with one viewer each.
    Flat,
    /// Chains of 30 folders, each with a document at the bottom and a viewer at the top.
    Deep,
    /// Documents shared with 1,000 groups each, one of which has 10,000 members.
    Wide,
    /// Documents in a folder tree with nested groups, using grants instead of a schema.
    Grants,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct ExpectedCheck {
    pub(super) subject: String,
    pub(super) resource: String,
    pub(super) allowed: bool,
}

/// The number of objects of each kind in a dataset.
pub(super) type Parts = std::collections::BTreeMap<&'static str, u32>;

#[derive(Clone, Debug)]
pub(super) struct Dataset {
    shape: Shape,
    size: u32,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    Docs(Docs),
    Flat(Flat),
    Deep(Deep),
    Wide(Wide),
    Grants(Grants),
}

impl Dataset {
    /// Creates a dataset of about `size` relationships, including grants.
    pub(super) fn new(shape: Shape, size: u32) -> Self {
        let kind = match shape {
            Shape::Docs => Kind::Docs(Docs::new(size)),
            Shape::Flat => Kind::Flat(Flat::new(size)),
            Shape::Deep => Kind::Deep(Deep::new(size)),
            Shape::Wide => Kind::Wide(Wide::new(size)),
            Shape::Grants => Kind::Grants(Grants::new(size)),
        };
        Self { shape, size, kind }
    }

    /// Returns whether the dataset has a schema. Otherwise it has a role and grants.
    pub(super) fn has_schema(&self) -> bool {
        !matches!(self.kind, Kind::Grants(_))
    }

    pub(super) fn relationships(&self) -> Box<dyn Iterator<Item = String> + Send + '_> {
        match &self.kind {
            Kind::Docs(dataset) => Box::new(dataset.relationships()),
            Kind::Flat(dataset) => Box::new(dataset.relationships()),
            Kind::Deep(dataset) => Box::new(dataset.relationships()),
            Kind::Wide(dataset) => Box::new(dataset.relationships()),
            Kind::Grants(dataset) => Box::new(dataset.relationships()),
        }
    }

    /// Counts the objects of each kind.
    pub(super) fn parts(&self) -> Parts {
        match &self.kind {
            Kind::Docs(dataset) => dataset.parts(),
            Kind::Flat(dataset) => dataset.parts(),
            Kind::Deep(dataset) => dataset.parts(),
            Kind::Wide(dataset) => dataset.parts(),
            Kind::Grants(dataset) => dataset.parts(),
        }
    }

    /// Returns check requests, half of which are allowed.
    pub(super) fn asks(&self) -> impl Iterator<Item = ExpectedCheck> {
        (0..QUESTIONS).map(|index| match &self.kind {
            Kind::Docs(dataset) => dataset.question(index),
            Kind::Flat(dataset) => dataset.question(index),
            Kind::Deep(dataset) => dataset.question(index),
            Kind::Wide(dataset) => dataset.question(index),
            Kind::Grants(dataset) => dataset.question(index),
        })
    }

    /// Returns the check requests in wire format.
    pub(super) fn questions(&self) -> Vec<v1::CheckItem> {
        let question = |ask: ExpectedCheck| v1::CheckItem {
            subject: ask.subject,
            permission: "view".to_owned(),
            resource: ask.resource,
            context: String::new(),
        };
        self.asks().map(question).collect()
    }
}

pub(super) fn touch(relationship: String) -> v1::RelationshipUpdate {
    v1::RelationshipUpdate { operation: v1::relationship_update::Operation::Touch.into(), relationship }
}

#[cfg(test)]
mod tests;
