//! Relationship qualifiers (caveats and expirations). Few relationships have one, so they are stored separately from
//! the rows.

use std::num::NonZeroU32;
use std::sync::Arc;

use portcullis_eval::{NodeKey, QualifierKey};
use portcullis_model::Qualifier;

use super::Map;

/// Qualifiers by key. A key is reused after its qualifier is removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Qualifiers {
    /// The qualifier key of each relationship, by (userset, subject).
    of: Map<(NodeKey, NodeKey), QualifierKey>,
    slots: imbl::Vector<Option<Arc<Qualifier>>>,
    free: imbl::Vector<u32>,
}

impl Qualifiers {
    /// Stores the qualifier of a relationship that has none. Returns `false` for an empty qualifier, which gets no key.
    pub(super) fn add(&mut self, edge: (NodeKey, NodeKey), qualifier: &Qualifier) -> bool {
        if qualifier.is_none() {
            return false;
        }
        let slot = Some(Arc::new(qualifier.clone()));
        let position = self.free.pop_back().unwrap_or_else(|| {
            self.slots.push_back(None);
            u32::try_from(self.slots.len() - 1).expect("INVARIANT: fewer than 2^32 relationships in a tenant")
        });
        self.slots[position as usize] = slot;
        self.of.insert(edge, QualifierKey(NonZeroU32::MIN.saturating_add(position)));
        true
    }

    /// Removes the qualifier of a relationship, which must have one.
    pub(super) fn remove(&mut self, edge: (NodeKey, NodeKey)) {
        let key = self.of.remove(&edge).expect("INVARIANT: a removed qualifier was added exactly once");
        let position = key.0.get() - 1;
        assert!(self.slots[position as usize].take().is_some(), "INVARIANT: a number that is used has its qualifier");
        self.free.push_back(position);
    }

    /// Returns the qualifier key of a relationship, which must have one.
    pub(super) fn of(&self, edge: (NodeKey, NodeKey)) -> QualifierKey {
        *self.of.get(&edge).expect("INVARIANT: a row marked as qualified has a qualifier")
    }

    pub(super) fn get(&self, key: QualifierKey) -> &Qualifier {
        self.slots[key.0.get() as usize - 1].as_ref().expect("INVARIANT: a row's qualifier key is in use")
    }

    pub(super) fn len(&self) -> u64 {
        self.of.len() as u64
    }
}
