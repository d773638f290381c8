//! What in a tenant's index can take access away.

use portcullis_eval::Snapshot;
use portcullis_model::{Permission, Relationship};
use portcullis_schema::{Schema, may_extend_lock};

use super::TenantIndex;
use crate::resident::Map;
use crate::resident::deactivations::Deactivations;
use crate::resident::locks::Locks;

impl TenantIndex {
    /// Whether adding a relationship may remove access, because a permission may exclude it, it may extend the reach of a lock, or it
    /// may put a ban in the way of a role's holders.
    pub fn takes_away(&self, relationship: &Relationship) -> bool {
        let (of, name) = (&relationship.resource.object_type, relationship.relation.as_str());
        let bans_holders = |schema: &Schema| {
            schema.links_holders_to_bans(of, name) && !self.has_old_rules && self.lists_any(schema.banning_holders())
        };
        may_extend_lock(self.schemas(), self.lock_set().one_of_each_kind(), relationship)
            || self.program.as_ref().is_some_and(|program| program.schema().takes_away(of, name))
            || self.models.iter().flat_map(|models| &models.store).any(|store| store.takes_away(relationship))
            || self.schemas().any(bans_holders)
    }

    /// Whether a role lists one of the permissions, by name or by its wildcard.
    pub fn lists_any(&self, permissions: &[Permission]) -> bool {
        permissions
            .iter()
            .any(|one| self.names_all(&one.object_type) || self.names_permission(&one.object_type, &one.name))
    }

    /// Removes every lock, deactivation and contract. Their names stay interned.
    pub(crate) fn clear_locks(&mut self) {
        self.locks = Locks::default();
        self.deactivations = Deactivations::default();
        self.contracts = Map::default();
    }
}
