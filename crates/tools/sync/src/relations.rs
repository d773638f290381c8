//! The relations that the table owns, and what the tenant's schema says about them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use portcullis_client::{Client, v1};
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_model::{
    CaveatUse, ConsistencyToken, Qualifier, RelationName, Relationship, Subject, Timestamp, Tuple, TypeName,
};
use portcullis_schema::{AllowedSubject, Schema, SubjectKind};
use serde::Deserialize;

use crate::database::{Connection, array, literal};
use crate::order::classify;
use crate::{Synchronizer, remote};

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
    /// The tenant's schema, followed by a store's older models.
    pub(crate) schemas: Vec<Schema>,
    pub(crate) version: u64,
    /// What a new row does in each relation.
    pub(crate) impacts: BTreeMap<OwnedRelation, Impact>,
    /// The impacts are at least this recent. Grants and entitlements change them too, and are not watched.
    pub(crate) read_at: ConsistencyToken,
    /// The relations whose rows affect others than their subjects, through an arrow or as containers.
    followed: BTreeSet<OwnedRelation>,
    /// Those that a permission subtracts.
    subtracted: BTreeSet<OwnedRelation>,
    /// The types that can contain others.
    containers: BTreeSet<TypeName>,
}

impl Relations {
    /// `new` are those of the `owned` relations that no process has accepted.
    pub(crate) async fn read(
        Synchronizer { client, tenant, .. }: &Synchronizer,
        owned: Vec<OwnedRelation>,
        new: &[OwnedRelation],
        earlier: Option<&Self>,
    ) -> anyhow::Result<Self> {
        let read = client.read_schema(v1::ReadSchemaRequest::default()).await?;
        let schemas = if let Some(earlier) = earlier.filter(|earlier| earlier.version == read.version) {
            earlier.schemas.clone()
        } else {
            let schema = portcullis_schema::compile(&read.schema).ok();
            let schema = schema.context("cannot compile the tenant's schema: use the release that the nodes run")?;
            remote::schemas(client, tenant.as_str(), schema).await?
        };
        let [mut followed, mut subtracted] = [BTreeSet::new(), BTreeSet::new()];
        let mut containers = BTreeSet::new();
        for schema in &schemas {
            subtracted.extend(schema.polarities(schema.access_members()).negative.into_iter().map(OwnedRelation::from));
            for (of, name, relation) in schema.stored_relations() {
                let is_container = schema.is_container(of, name.as_str());
                if is_container {
                    containers.extend(relation.subjects.iter().map(|above| above.object_type.clone()));
                }
                if is_container || schema.is_followed(of, name.as_str()) {
                    followed.insert((of.clone(), name).into());
                }
            }
        }
        let read_at = read.position.context("the node sent no position")?.token.parse()?;
        let impacts = BTreeMap::new();
        let mut relations = Self { schemas, version: read.version, impacts, read_at, followed, subtracted, containers };
        let mut probes = Vec::new();
        for relation in owned {
            if let Some(allowed) = relations.subjects(&relation).first() {
                probes.push(relation.probe(allowed)?);
            }
            // A relation that the schema lacks bans nobody, unless it is misspelt, or one of a store's older models.
            let may_ban = new.contains(&relation) || relations.schema().is_model();
            relations.impacts.insert(relation, if may_ban { Impact::Both } else { Impact::Gives });
        }
        for (probe, impact) in probes.iter().zip(classify(client, &probes).await?) {
            relations.impacts.insert(probe.relationship().into(), impact);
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
        let scim = written_by_scim(client).await?;
        for relation in new {
            let why = if self.subjects(relation).is_empty() {
                format!(
                    "the schema has no relation `{relation}`: give a relation that `schema read` shows, not a permission"
                )
            } else if scim.as_ref() == Some(relation) {
                format!("SCIM writes `{relation}`: give the application a relation of its own")
            } else {
                continue;
            };
            unownable.insert(relation.clone(), why);
        }
        Ok(unownable)
    }

    /// Returns the first reason of those in `unownable` that matters. A relation that the schema lacks does not while it has no rows: a
    /// new database replays the migrations of relations that have since been renamed.
    pub(crate) async fn first_conflict<'a>(
        &self,
        database: &Connection,
        unownable: &'a BTreeMap<OwnedRelation, String>,
    ) -> anyhow::Result<Option<&'a String>> {
        for (relation, why) in unownable {
            let has_rows =
                format!("SELECT to_json(EXISTS (SELECT FROM portcullis.desired WHERE {}))", relation.condition());
            if !self.subjects(relation).is_empty() || database.query(&has_rows).await? {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }

    pub(crate) fn schema(&self) -> &Schema {
        &self.schemas[0]
    }

    /// Returns what a new row like this one does, or `None` if its relation is not owned.
    pub(crate) fn impact(&self, relationship: &Relationship) -> Option<Impact> {
        self.impacts.get(&relationship.into()).copied()
    }

    /// Returns an SQL array of the relations whose impact passes a test.
    pub(crate) fn array(&self, test: impl Fn(Impact) -> bool) -> String {
        array(self.impacts.iter().filter(|(_, impact)| test(**impact)).map(|(relation, _)| relation))
    }

    /// Returns an SQL array of the relations whose rows may take access.
    pub(crate) fn taking(&self) -> String {
        self.array(|impact| impact != Impact::Gives)
    }

    /// Returns an SQL array of the relations whose rows only take access.
    pub(crate) fn banning(&self) -> String {
        self.array(|impact| impact == Impact::Takes)
    }

    pub(crate) fn is_personal(&self, row: &Relationship) -> bool {
        matches!(row.subject, Subject::Object(_)) && !self.followed.contains(&row.into())
    }

    pub(crate) fn is_subtracted(&self, row: &Relationship) -> bool {
        self.subtracted.contains(&row.into())
    }

    pub(crate) fn can_contain(&self, of: &TypeName) -> bool {
        self.containers.contains(of)
    }

    /// Returns whether a lock on the target may pass through a row.
    pub(crate) fn may_cover_links(&self, target: &Subject) -> bool {
        match target {
            Subject::Object(object) => self.can_contain(&object.object_type),
            Subject::Userset { .. } | Subject::Wildcard(_) => true,
        }
    }

    /// Returns the relations that decide who is in the usersets among `subjects`.
    pub(crate) fn read_by<'a>(&self, subjects: impl IntoIterator<Item = &'a Subject>) -> BTreeSet<OwnedRelation> {
        let mut usersets = BTreeSet::new();
        for subject in subjects {
            if let Subject::Userset { object, relation } = subject {
                usersets.insert((&object.object_type, relation.as_str()));
            }
        }
        let read = self.schemas.iter().map(|schema| schema.polarities(usersets.iter().copied()));
        read.flat_map(|read| read.positive.into_iter().chain(read.negative)).map(OwnedRelation::from).collect()
    }

    /// Returns the statements that copy what the schema says into `portcullis.relations`. A relation that the schema has just gained
    /// can have no relationships of others, so it is accepted.
    pub(crate) fn schema_sql(&self) -> String {
        let statement = |relation: &OwnedRelation| {
            let subjects = array(self.subjects(relation));
            format!(
                "UPDATE portcullis.relations SET subjects = {subjects}, is_followed = {}, is_subtracted = {}, \
                 is_new = is_new AND (subjects = '{{}}' AND {subjects} <> '{{}}') IS NOT TRUE WHERE name = {};",
                self.followed.contains(relation),
                self.subtracted.contains(relation),
                literal(&relation.to_string())
            )
        };
        self.impacts.keys().map(statement).collect()
    }

    /// Returns the filter for a relation, unless the tenant can have no such relationships.
    pub(crate) fn filter(&self, relation: &OwnedRelation) -> Option<v1::RelationshipFilter> {
        (self.schema().is_model() || !self.subjects(relation).is_empty()).then(|| v1::RelationshipFilter {
            resource_type: relation.of.to_string(),
            relation: relation.name.to_string(),
            ..Default::default()
        })
    }

    fn subjects(&self, relation: &OwnedRelation) -> &[AllowedSubject] {
        let found = self.schema().relation_storing(&relation.of, relation.name.as_str());
        found.map_or_default(|found| found.subjects.as_slice())
    }
}

/// Returns the relation that holds the members of provisioned groups, if SCIM is enabled.
pub(crate) async fn written_by_scim(client: &Client) -> anyhow::Result<Option<OwnedRelation>> {
    let scim = client.get_scim(v1::GetScimRequest::default()).await?.settings.unwrap_or_default();
    Ok(scim.group.split_once(':').and_then(|(of, _)| format!("{of}#{}", scim.relation).parse().ok()))
}

impl From<&Relationship> for OwnedRelation {
    fn from(relationship: &Relationship) -> Self {
        Self { of: relationship.resource.object_type.clone(), name: relationship.relation.clone() }
    }
}

impl From<(TypeName, RelationName)> for OwnedRelation {
    fn from((of, name): (TypeName, RelationName)) -> Self {
        Self { of, name }
    }
}

impl OwnedRelation {
    /// Returns the SQL condition that selects the relation's rows.
    pub(crate) fn condition(&self) -> String {
        format!(
            "starts_with(resource, {}) AND relation = {}",
            literal(&format!("{}:", self.of)),
            literal(self.name.as_str())
        )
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
