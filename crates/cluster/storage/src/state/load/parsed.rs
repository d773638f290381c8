//! A batch of stored relationships, parsed as far as is possible without the index.

use portcullis_eval::PREFETCH;
use portcullis_model::Qualifier;

use crate::resident::{BulkLoad, TenantIndex};
use crate::state::keys::suffix;
use crate::state::reads::StoreError;
use crate::state::tables::relationships::qualifier;

/// The relationships of one tenant, in a few allocations.
#[derive(Default)]
pub(super) struct Parsed {
    /// The start that all keys share.
    prefix: Vec<u8>,
    /// The rest of each key: the resource's type and ID, the relation and the subject, each followed by NUL.
    text: String,
    /// The positions in `text` where the four parts and the next key begin.
    rows: Vec<([usize; 5], Qualifier)>,
}

impl Parsed {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds a row of the relationship table.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let malformed = || StoreError::malformed(key);
        let rest = str::from_utf8(suffix(key)).map_err(|_| malformed())?;
        let start = self.text.len();
        let mut starts = [start; 5];
        for field in 1..starts.len() {
            let part = rest.as_bytes()[starts[field - 1] - start..].iter().position(|byte| *byte == 0);
            starts[field] = starts[field - 1] + part.ok_or_else(malformed)? + 1;
        }
        if starts[4] != start + rest.len() {
            return Err(malformed());
        }
        if self.rows.is_empty() {
            self.prefix = key[..key.len() - rest.len()].to_vec();
        }
        self.rows.push((starts, qualifier(key, value)?));
        self.text.push_str(rest);
        Ok(())
    }

    pub(super) fn add_to(&self, index: &mut TenantIndex, load: &mut BulkLoad) -> Result<(), StoreError> {
        let parts = |starts: &[usize; 5]| std::array::from_fn(|field| &self.text[starts[field]..starts[field + 1] - 1]);
        let mut relationships = Vec::new();
        for rows in self.rows.chunks(PREFETCH / 2) {
            relationships.extend(rows.iter().map(|(starts, _)| parts(starts)));
            BulkLoad::prefetch(index, &relationships);
            for (([first, .., end], qualifier), parts) in rows.iter().zip(relationships.drain(..)) {
                let key = || [&self.prefix, &self.text.as_bytes()[*first..*end]].concat();
                load.add(index, parts, qualifier).ok_or_else(|| StoreError::malformed(&key()))?;
            }
        }
        Ok(())
    }
}
