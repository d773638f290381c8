//! A tenant's deactivated subjects. They are kept by name, so they need no object keys, and a check costs one hash lookup
//! however many there are.

use portcullis_model::Object;

use super::Map;

/// The memory used by a deactivation with a short name, in bytes, including map overhead.
const ENTRY_BYTES: u64 = 280;

#[derive(Clone, Debug, Default)]
pub(crate) struct Deactivations(Map<Object, ()>);

impl Deactivations {
    pub(crate) fn insert(&mut self, subject: &Object) {
        self.0.insert(subject.clone(), ());
    }

    pub(crate) fn remove(&mut self, subject: &Object) {
        self.0.remove(subject);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, subject: &Object) -> bool {
        !self.0.is_empty() && self.0.contains_key(subject)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Object> {
        self.0.keys()
    }

    pub(super) fn bytes_estimate(&self) -> u64 {
        self.0.len() as u64 * ENTRY_BYTES
    }
}
