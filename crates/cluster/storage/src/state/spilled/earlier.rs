//! The relationships changed in a tenant since an earlier revision, so that the revision can be read from a later
//! database snapshot.

use std::collections::BTreeMap;

use portcullis_model::Revision;

use crate::state::tables::relationships::by_subject;

/// The relationships that existed at a revision and have since been changed or deleted.
#[derive(Clone, Debug)]
pub(crate) struct Earlier {
    pub(super) revision: Revision,
    /// Their old values, by the key suffix of the by-resource table.
    gone: BTreeMap<Box<[u8]>, Box<[u8]>>,
    /// The same values, by the key suffix of the by-subject table.
    by_subject: BTreeMap<Box<[u8]>, Box<[u8]>>,
}

impl Earlier {
    pub(in crate::state) fn new(revision: Revision) -> Self {
        Self { revision, gone: BTreeMap::new(), by_subject: BTreeMap::new() }
    }

    /// Adds a relationship's row under its by-resource key suffix.
    pub(in crate::state) fn add(&mut self, suffix: &[u8], value: &[u8]) {
        if let Some(by_subject) = by_subject(suffix) {
            self.by_subject.insert(by_subject.into(), value.into());
        }
        self.gone.insert(suffix.into(), value.into());
    }

    pub(super) fn get(&self, suffix: &[u8]) -> Option<&[u8]> {
        self.gone.get(suffix).map(|value| &**value)
    }

    /// Returns the rows with a by-resource or by-subject key suffix that starts with `prefix`.
    pub(super) fn beginning(
        &self,
        by_subject: bool,
        prefix: Vec<u8>,
    ) -> impl Iterator<Item = (&[u8], &[u8])> + use<'_> {
        let rows = if by_subject { &self.by_subject } else { &self.gone };
        let from = rows.range::<[u8], _>((std::ops::Bound::Included(&*prefix), std::ops::Bound::Unbounded));
        from.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(key, value)| (&**key, &**value))
    }
}
