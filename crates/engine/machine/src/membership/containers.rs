//! Which of a tenant's relationships extend its locks.

use portcullis_model::{Relationship, TenantId};
use portcullis_schema::{Schema, is_container_link, may_extend_lock};

use super::GraphSource;
use crate::{LockSet, Read, State, old_rules};

/// The schemas under which a tenant's locks apply: its own, and a store's older models.
#[derive(Default)]
pub(crate) struct Containers {
    /// In an order that differs between nodes.
    schemas: Vec<Schema>,
    /// Whether the cluster's version honours the containers that they declare.
    is_honoured: bool,
}

impl Containers {
    /// Reads the schemas, unless there is no lock.
    pub(crate) fn for_locks<S: State>(state: &S, tenant: &TenantId, locks: &LockSet) -> Read<Self> {
        if locks.is_empty() {
            return Ok(Self::default());
        }
        let schemas = state.schemas_of(tenant)?;
        Ok(Self { schemas, is_honoured: state.active_version()? >= old_rules::DECLARED_CONTAINERS })
    }

    pub(crate) fn schemas(&self) -> &[Schema] {
        &self.schemas
    }

    /// Returns whether a relationship places its resource inside its subject.
    pub(crate) fn is_link(&self, relationship: &Relationship) -> bool {
        is_container_link(self.honoured(), relationship)
    }

    /// Returns whether adding a relationship may bring a member or a descendant under one of the locks.
    pub(crate) fn may_extend(&self, locks: &LockSet, relationship: &Relationship) -> bool {
        may_extend_lock(self.honoured(), locks.one_of_each_kind(), relationship)
    }

    fn honoured(&self) -> &[Schema] {
        if self.is_honoured { &self.schemas } else { &[] }
    }
}
