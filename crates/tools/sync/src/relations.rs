//! The relations that the table owns, and what the tenant's schema says about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use portcullis_client::{Client, v1};
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_model::{CaveatUse, Qualifier, RelationName, Relationship, Timestamp, Token, Tuple, TypeName};
use portcullis_schema::{AllowedSubject, Schema, SubjectKind};
use serde::Deserialize;

use crate::database::{array, literal};
use crate::order::classify;

/// The id in relationships that are classified, but never written. It has the form of a pseudonym, which no row may have.
const PROBE: &str = "~0000000000000000000000000000000000000000";

/// A relation of a type, such as `document#viewer`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct OwnedRelation {
    of: TypeName,
    name: RelationName,
}

pub(crate) struct Relations {
    pub(crate) schema: Schema,
    pub(crate) version: u64,
    /// What a new row does in each relation.
    pub(crate) impacts: BTreeMap<OwnedRelation, Impact>,
    /// The impacts are at least this recent. Grants and entitlements change them too, and are not watched.
    pub(crate) read_at: Token,
    /// The relations whose rows affect others than their subjects, through an arrow or as containers.
    followed: BTreeSet<OwnedRelation>,
}

impl Relations {
    pub(crate) async fn read(client: &Client, owned: Vec<OwnedRelation>) -> anyhow::Result<Self> {
        let read = client.read_schema(v1::ReadSchemaRequest::default()).await?;
        let schema = portcullis_schema::compile(&read.schema).ok();
        let schema = schema.context("cannot compile the tenant's schema: use the release that the nodes run")?;
        let arrows = schema.polarities(schema.access_members()).followed;
        let mut followed: BTreeSet<_> = arrows.into_iter().map(|(of, name)| OwnedRelation { of, name }).collect();
        // A store's older models may follow any relation.
        let may_be_followed =
            |one: &&OwnedRelation| schema.is_model() || schema.is_container(&one.of, one.name.as_str());
        followed.extend(owned.iter().filter(may_be_followed).cloned());
        let read_at = read.position.context("the node sent no position")?.token.parse()?;
        let mut relations = Self { schema, version: read.version, impacts: BTreeMap::new(), read_at, followed };
        // A relation that the schema has lost bans nobody, except under a store's older models.
        let lost = if relations.schema.is_model() { Impact::Both } else { Impact::Gives };
        let mut probes = Vec::new();
        for relation in owned {
            if let Some(allowed) = relations.subjects(&relation).first() {
                probes.push(relation.probe(allowed)?);
            }
            relations.impacts.insert(relation, lost);
        }
        for (probe, impact) in probes.iter().zip(classify(client, &probes).await?.0) {
            relations.impacts.insert(OwnedRelation::of(probe.relationship()), impact);
        }
        Ok(relations)
    }

    /// Returns those of the `new` relations that the table cannot own, each with the reason.
    pub(crate) async fn unownable(
        &self,
        client: &Client,
        new: &[OwnedRelation],
    ) -> anyhow::Result<BTreeMap<OwnedRelation, String>> {
        let mut unownable = BTreeMap::new();
        if new.is_empty() {
            return Ok(unownable);
        }
        let scim = client.get_scim(v1::GetScimRequest::default()).await?.settings.unwrap_or_default();
        for relation in new {
            let why = if self.subjects(relation).is_empty() {
                format!(
                    "the schema has no relation `{relation}`: give a relation that `schema read` shows, not a permission"
                )
            } else if relation.name.as_str() == scim.relation && scim.group.starts_with(&format!("{}:", relation.of)) {
                format!("SCIM writes `{relation}`: give the application a relation of its own")
            } else {
                continue;
            };
            unownable.insert(relation.clone(), why);
        }
        Ok(unownable)
    }

    /// Returns what a new row like this one does, or `None` if its relation is not owned.
    pub(crate) fn impact(&self, relationship: &Relationship) -> Option<Impact> {
        self.impacts.get(&OwnedRelation::of(relationship)).copied()
    }

    /// Returns an SQL array of the relations whose impact passes a test.
    pub(crate) fn array(&self, test: impl Fn(Impact) -> bool) -> String {
        array(self.impacts.iter().filter(|(_, impact)| test(**impact)).map(|(relation, _)| relation))
    }

    /// Returns an SQL array of the relations whose rows may take access.
    pub(crate) fn taking(&self) -> String {
        self.array(|impact| impact != Impact::Gives)
    }

    pub(crate) fn is_followed(&self, relationship: &Relationship) -> bool {
        self.followed.contains(&OwnedRelation::of(relationship))
    }

    /// Returns the statements that copy what the schema says into `portcullis.relations`.
    pub(crate) fn schema_sql(&self) -> String {
        let statement = |relation: &OwnedRelation| {
            let subjects = array(self.subjects(relation));
            format!(
                "UPDATE portcullis.relations SET subjects = {subjects}, is_followed = {} WHERE name = {};",
                self.followed.contains(relation),
                literal(&relation.to_string())
            )
        };
        self.impacts.keys().map(statement).collect()
    }

    /// Returns the filter for a relation, unless the tenant can have no such relationships.
    pub(crate) fn filter(&self, relation: &OwnedRelation) -> Option<v1::RelationshipFilter> {
        (self.schema.is_model() || !self.subjects(relation).is_empty()).then(|| v1::RelationshipFilter {
            resource_type: relation.of.to_string(),
            relation: relation.name.to_string(),
            ..Default::default()
        })
    }

    fn subjects(&self, relation: &OwnedRelation) -> &[AllowedSubject] {
        let found = self.schema.relation_storing(&relation.of, relation.name.as_str());
        found.map(|found| found.subjects.as_slice()).unwrap_or_default()
    }
}

impl OwnedRelation {
    fn of(relationship: &Relationship) -> Self {
        Self { of: relationship.resource.object_type.clone(), name: relationship.relation.clone() }
    }

    fn probe(&self, allowed: &AllowedSubject) -> anyhow::Result<Update> {
        let id = match &allowed.kind {
            SubjectKind::Direct => PROBE.to_owned(),
            SubjectKind::Userset(relation) => format!("{PROBE}#{relation}"),
            SubjectKind::Wildcard => "*".to_owned(),
        };
        let relationship = format!("{}:{PROBE}#{}@{}:{id}", self.of, self.name, allowed.object_type).parse()?;
        let caveat =
            allowed.caveat.clone().map(|name| CaveatUse { name, context: portcullis_model::Context::default() });
        let qualifier = Qualifier { caveat, expires: allowed.expiration.then_some(Timestamp::MAX) };
        Ok(Update::touch(Tuple { relationship, qualifier }))
    }
}

impl FromStr for OwnedRelation {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (of, name) = text.split_once('#').context("give `TYPE#RELATION`, such as `document#viewer`")?;
        Ok(Self { of: of.parse()?, name: name.parse()? })
    }
}

impl TryFrom<String> for OwnedRelation {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        text.parse()
    }
}

impl fmt::Display for OwnedRelation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.of, self.name)
    }
}
