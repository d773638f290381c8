//! Imports the records of an OpenFGA store.

use std::collections::BTreeMap;

use super::Defect;
use super::validate::Importer;
use crate::command::{Context, Stop, WriteSchema};
use crate::openfga::{Model, Put, Relations, Store, compile, require_store};
use crate::{Effect, State, StoredSchema, old_rules};

impl<S: State> Importer<'_, S> {
    pub(super) fn store(&mut self, store: &Store) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.store(tenant)?.is_none(), Defect::Repeated)?;
        let store = Store { exclusions: Relations::default(), conditional: Relations::default(), ..store.clone() };
        self.effects.push(Put::Store(Box::new(store)).in_tenant(tenant));
        Ok(())
    }

    /// Imports the schema of any tenant. That of a store is its newest model.
    pub(super) fn schema(&mut self, schema: &WriteSchema) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        if state.store(tenant)?.is_none() {
            self.effects.extend(schema.decide(self.context)?.1);
            return Ok(());
        }
        compile(self.context, &schema.text)?;
        let schema = Box::new(StoredSchema { text: schema.text.clone(), written: revision });
        self.effects.push(Effect::PutSchema { tenant: tenant.clone(), schema });
        Ok(())
    }

    pub(super) fn model(&mut self, model: &Model) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        let mut store = require_store(self.context)?;
        self.require(state.model(tenant, &model.id)?.is_none(), Defect::Repeated)?;
        let schema = compile(self.context, &model.schema)?;
        let is_newest = store.newest.as_ref() == Some(&model.id);
        self.require_consistent(!is_newest || state.schema(tenant)?.as_ref() == Some(&schema), Defect::Value)?;
        store.include(&schema);
        let puts = [Put::Model(Box::new(model.clone())), Put::Store(Box::new(store))];
        self.effects.extend(puts.map(|put| put.in_tenant(tenant)));
        Ok(())
    }

    /// Requires that the links from a complete store's newest model lead through all of its models, and end. Lists follow them.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only a store and its models link to models")]
    pub(super) fn check_model_order(&self) -> Result<(), Stop> {
        let Context { state, tenant, version, .. } = *self.context;
        if version < old_rules::OLDER_MODELS || self.progress.is_incomplete() {
            return Ok(());
        }
        let mut next = state.store(tenant)?.and_then(|store| store.newest);
        let mut links: BTreeMap<_, _> = state.models(tenant)?.into_iter().map(|it| (it.id, it.previous)).collect();
        for effect in &self.effects {
            match effect {
                Effect::OpenFga { put: Put::Model(model), .. } => {
                    links.insert(model.id.clone(), model.previous.clone());
                }
                Effect::OpenFga { put: Put::Store(store), .. } => next.clone_from(&store.newest),
                _ => {}
            }
        }
        while let Some(previous) = next.as_ref().and_then(|id| links.remove(id)) {
            next = previous;
        }
        self.require(next.is_none() && links.is_empty(), Defect::ModelOrder)
    }
}
