//! OpenFGA's stores: tenants that have immutable models instead of one schema.
//!
//! The machine does not know OpenFGA's protocol. A model arrives as a [schema](portcullis_schema::Schema::is_model), with its
//! original definition as opaque text. Tuples are ordinary relationships.
//!
//! INVARIANT: the schema of a store is its newest model, so every other feature sees that one.
//!
//! INVARIANT: a store's [`Store::exclusions`] and [`Store::conditional`] cover all of its models.

mod create_store;
mod refusal;
mod write_assertions;
mod write_model;
mod write_tuples;

use std::collections::BTreeSet;

use portcullis_model::{RelationName, Relationship, TenantId, Timestamp, TypeName, Ulid};
use portcullis_schema::{Edition, Schema, Shared};
use serde::{Deserialize, Serialize};

pub use create_store::CreateStore;
pub use refusal::Refusal;
pub use write_assertions::{Assertion, WriteAssertions};
pub use write_model::WriteModel;
pub(crate) use write_model::compile;
pub use write_tuples::WriteTuples;

use crate::command::{Context, Stop};
use crate::{Effect, Read, State, old_rules};

/// What a store has beyond its tenant, whose ID is the store's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// A label, which need not be unique.
    pub name: String,
    pub created_at: Timestamp,
    pub newest: Option<Ulid>,
    /// The relations that some model subtracts.
    pub exclusions: Relations,
    /// The relations on which some model allows a condition.
    pub conditional: Relations,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relations(BTreeSet<(TypeName, RelationName)>);

/// An authorization model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Model {
    pub id: Ulid,
    /// The model that was the newest before. IDs come from the clocks of several nodes, so they do not give the order.
    pub previous: Option<Ulid>,
    pub schema: String,
    /// The model as the caller wrote it, in JSON.
    pub definition: String,
}

/// A change to the records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    Store(Box<Store>),
    Model(Box<Model>),
    Assertions(Box<WriteAssertions>),
}

/// The reads of these records.
pub trait Records {
    fn store(&self, tenant: &TenantId) -> Read<Option<Store>>;
    fn model(&self, tenant: &TenantId, id: &Ulid) -> Read<Option<Model>>;
    fn models(&self, tenant: &TenantId) -> Read<Vec<Model>>;
    /// Returns the distinct schemas of a store's models in any order, if they are known without reading every model.
    fn known_models(&self, _tenant: &TenantId) -> Option<Vec<Schema>> {
        None
    }
}

/// The relations in which a tenant's schema, or any of its models, lets a relationship remove access.
pub(crate) struct Exclusions {
    schema: Option<Schema>,
    store: Option<Store>,
    older: Vec<Schema>,
}

impl Store {
    /// Returns whether writing a relationship may remove access under some model. Besides being excluded, it may replace a
    /// condition that a model requires, and then that model ignores it.
    pub fn takes_away(&self, relationship: &Relationship) -> bool {
        self.exclusions.contains(relationship) || self.conditional.contains(relationship)
    }

    pub(crate) fn include(&mut self, model: &Schema) {
        for (object_type, name, relation) in model.stored_relations() {
            if model.takes_away(object_type, name.as_str()) {
                self.exclusions.0.insert((object_type.clone(), name.clone()));
            }
            if relation.subjects.iter().any(|subject| subject.caveat.is_some()) {
                self.conditional.0.insert((object_type.clone(), name));
            }
        }
    }
}

impl Relations {
    fn contains(&self, Relationship { resource, relation, .. }: &Relationship) -> bool {
        !self.0.is_empty() && self.0.contains(&(resource.object_type.clone(), relation.clone()))
    }
}

impl Model {
    pub fn compiled(&self) -> Schema {
        Shared::compile(Edition::LATEST, &self.schema).schema().expect("INVARIANT: only valid models are stored")
    }
}

impl Put {
    pub fn in_tenant(self, tenant: &TenantId) -> Effect {
        Effect::OpenFga { tenant: tenant.clone(), put: self }
    }

    /// Returns the text of the audit leaf, which must never change.
    pub fn text(&self) -> String {
        match self {
            Self::Store(_) => "store".to_owned(),
            Self::Model(model) => format!("model {}", model.id),
            Self::Assertions(assertions) => format!("assertions of model {}", assertions.model),
        }
    }
}

impl Exclusions {
    pub(crate) fn of<S: State>(state: &S, tenant: &TenantId) -> Read<Self> {
        let schema = state.schema(tenant)?;
        let store = if schema.as_ref().is_some_and(Schema::is_model) { state.store(tenant)? } else { None };
        let older = if store.is_some() { older_models(state, tenant)? } else { Vec::new() };
        Ok(Self { schema, store, older })
    }

    pub(crate) fn has_schema(&self) -> bool {
        self.schema.is_some()
    }

    /// Returns whether a permission subtracts the relationship.
    pub(crate) fn contains(&self, relationship: &Relationship) -> bool {
        let Relationship { resource, relation, .. } = relationship;
        self.schema.as_ref().is_some_and(|schema| schema.takes_away(&resource.object_type, relation.as_str()))
            || self.store.as_ref().is_some_and(|store| store.exclusions.contains(relationship))
    }

    /// Returns the relations of the schema, and of a store's older models, that no permission subtracts.
    pub(crate) fn other_relations<S: State>(
        &self,
        state: &S,
        tenant: &TenantId,
    ) -> Read<BTreeSet<(TypeName, RelationName)>> {
        let mut others = BTreeSet::new();
        let mut subtracted = BTreeSet::new();
        for model in self.schema.iter().chain(&older_models(state, tenant)?) {
            for (object_type, name, _) in model.stored_relations() {
                let set = if model.takes_away(object_type, name.as_str()) { &mut subtracted } else { &mut others };
                set.insert((object_type.clone(), name));
            }
        }
        Ok(&others - &subtracted)
    }

    /// Returns whether writing the relationship may remove access.
    pub(crate) fn takes_away<S: State>(&self, state: &S, tenant: &TenantId, written: &Relationship) -> Read<bool> {
        if self.contains(written) || self.store.as_ref().is_some_and(|store| store.takes_away(written)) {
            return Ok(true);
        }
        let (of, name) = (&written.resource.object_type, written.relation.as_str());
        for schema in self.schema.iter().chain(&self.older).filter(|it| it.links_holders_to_bans(of, name)) {
            if crate::impact::bans_holders(state, tenant, schema)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the distinct models of a store that differ from its newest one. Other tenants have none.
///
/// INVARIANT: no result depends on their order, which differs between nodes.
pub(crate) fn older_models<S: State>(state: &S, tenant: &TenantId) -> Read<Vec<Schema>> {
    if state.active_version()? < old_rules::OLDER_MODELS {
        return Ok(Vec::new());
    }
    replaced_models(state, tenant)
}

/// Like [`older_models`], at any cluster version.
pub(crate) fn replaced_models<S: State>(state: &S, tenant: &TenantId) -> Read<Vec<Schema>> {
    let mut models = state.known_models(tenant).unwrap_or_default();
    if models.is_empty() && state.store(tenant)?.is_some() {
        // The links between models are not followed, because those of an imported store may be broken or form a cycle.
        let mut seen = BTreeSet::new();
        for model in state.models(tenant)? {
            if seen.insert(model.schema.clone()) {
                models.push(model.compiled());
            }
        }
    }
    let newest = state.schema(tenant)?;
    models.retain(|model| Some(model) != newest.as_ref());
    Ok(models)
}

pub(crate) fn require_store<S: State>(context: &Context<'_, S>) -> Result<Store, Stop> {
    Ok(context.state.store(context.tenant)?.ok_or_else(|| Refusal::NotAStore(context.tenant.clone()))?)
}
