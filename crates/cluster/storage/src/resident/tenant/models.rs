//! The models of a tenant that is an OpenFGA store.

use std::sync::Arc;

use portcullis_eval::Program;
use portcullis_machine::openfga::Store;
use portcullis_model::Ulid;
use portcullis_schema::Schema;

use super::TenantIndex;
use crate::resident::Map;

/// The approximate memory used by a model's ID, and by a relation or permission of a compiled model.
const ID_BYTES: u64 = 120;
const MEMBER_BYTES: u64 = 1_200;

#[derive(Clone, Debug, Default)]
pub(super) struct Models {
    pub(super) store: Option<Arc<Store>>,
    by_id: Map<Ulid, Arc<Program>>,
    /// Many applications write the same model at every start, so equal models share their program.
    distinct: imbl::Vector<Arc<Program>>,
    pub(super) bytes: u64,
}

impl TenantIndex {
    /// Returns a model of the store, by default the newest.
    pub fn model<'a>(&'a self, id: Option<&'a Ulid>) -> Option<(&'a Ulid, &'a Arc<Program>)> {
        let models = self.models.as_ref()?;
        let id = id.or(models.store.as_ref()?.newest.as_ref())?;
        Some((id, models.by_id.get(id)?))
    }

    /// Returns the schema, and then a store's models.
    pub fn schemas(&self) -> impl Iterator<Item = &Schema> {
        self.program.as_deref().into_iter().chain(self.distinct_models()).map(Program::schema)
    }

    pub(crate) fn distinct_models(&self) -> impl Iterator<Item = &Program> {
        self.models.iter().flat_map(|models| &models.distinct).map(AsRef::as_ref)
    }

    /// Returns whether the schema is a model, so that the relationships may be evaluated only through an overlay, which filters them.
    #[inline]
    pub fn has_model(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.model_filter().is_some())
    }

    pub(crate) fn put_store(&mut self, store: Store) {
        self.models.get_or_insert_default().store = Some(Arc::new(store));
    }

    pub(crate) fn put_model(&mut self, id: &Ulid, schema: &Schema) {
        let program = self.shared_program(schema);
        let models = self.models.get_or_insert_default();
        models.by_id.insert(id.clone(), program);
        models.bytes += ID_BYTES;
    }

    pub(super) fn shared_program(&mut self, schema: &Schema) -> Arc<Program> {
        let models = self.models.get_or_insert_default();
        if let Some(known) = models.distinct.iter().rev().find(|known| known.schema() == schema) {
            return Arc::clone(known);
        }
        let program = Arc::new(Program::new(schema, &mut self.names));
        models.distinct.push_back(Arc::clone(&program));
        models.bytes +=
            schema.definitions().flat_map(portcullis_schema::Definition::members).count() as u64 * MEMBER_BYTES;
        program
    }
}
