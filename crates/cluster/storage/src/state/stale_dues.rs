//! Clears the entries that a deleted tenant has left in the due indexes of grants and relationships.
//!
//! Those indexes are ordered by time, so no range covers a tenant's entries. If they are many, the deletion only records a cursor, and
//! the leader proposes one slice after another. Neither the indexes nor the cursor are hashed, and no command's outcome depends on them.
//!
//! INVARIANT: an entry counts only while the row that it names has its deadline. A new tenant of the same name therefore neither
//! inherits a deadline nor loses one.

use portcullis_model::{GrantId, GrantState, Relationship, TenantId, Timestamp};

use super::batch::Batch;
use super::keys::{Key, suffix, tag, texts};
use super::reader::Reader;
use super::reads::{Reads, StoreError};
use super::source::Source;
use super::table::Global;
use super::tables::grants::{END_DUE, GRANT, START_DUE};
use super::tables::relationships::TUPLE_DUE;
use super::tables::tenants::{STALE_DUES, TENANT};

/// The most entries of a tenant that one step examines.
pub(super) const SLICE_ROWS: usize = 1_000;
/// The most entries that one step reads, including those of other tenants.
const SCANNED_ROWS_MAX: usize = 20_000;
/// The length of the time with which the suffix of an entry's key begins.
const TIME_BYTES: usize = size_of::<Timestamp>();

/// How far a deleted tenant's entries have been cleared.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct StaleDues {
    pub(super) tenant: TenantId,
    /// The tag of the index. Those with lower tags are done.
    pub(super) index: u8,
    /// The suffix of the last key that was read from it.
    pub(super) after: Vec<u8>,
}

impl Reader {
    /// Returns whether the leader must propose another slice.
    pub fn has_stale_dues(&self) -> Result<bool, StoreError> {
        Ok(self.reads().next_stale_dues()?.is_some())
    }
}

impl Reads {
    /// Returns whether an entry of a due index is left from a deleted tenant.
    pub(super) fn is_stale_due(&self, key: &[u8]) -> Result<bool, StoreError> {
        let Some(index) = tag(key).filter(|index| indexes().contains(index)) else { return Ok(false) };
        let malformed = || StoreError::malformed(key);
        let [tenant, id] = texts(suffix(key), TIME_BYTES)[..] else { return Err(malformed()) };
        let tenant: TenantId = tenant.parse().map_err(|_| malformed())?;
        if !self.has(&TENANT, Global, &tenant)? {
            return Ok(true);
        }
        let deadline = if index == TUPLE_DUE.info.tag {
            let relationship: Relationship = id.parse().map_err(|_| malformed())?;
            self.qualifier_of(&tenant, &relationship)?.and_then(|qualifier| qualifier.expires)
        } else {
            let id: GrantId = id.parse().map_err(|_| malformed())?;
            let grant = self.get(&GRANT, &tenant, &id)?;
            if index == START_DUE.info.tag {
                grant.filter(|grant| grant.state == GrantState::Scheduled).and_then(|grant| grant.window.start)
            } else {
                grant.filter(|grant| grant.state.is_live()).and_then(|grant| grant.window.end)
            }
        };
        Ok(deadline.is_none_or(|at| !key.starts_with(Key::new(self.keys.group, None, index).time(at).as_bytes())))
    }

    fn next_stale_dues(&self) -> Result<Option<StaleDues>, StoreError> {
        Ok(self.page(&STALE_DUES, Global, None, 1)?.items.pop())
    }

    /// Returns the stale keys of the next slice, and the cursor after it unless it is the last.
    fn stale_slice(&self, cursor: &StaleDues) -> Result<(Vec<Key>, Option<StaleDues>), StoreError> {
        let mut stale = Vec::new();
        let mut examined = 0;
        let mut scanned = 0;
        for index in indexes().into_iter().filter(|index| *index >= cursor.index) {
            let after = (index == cursor.index).then_some(cursor.after.as_slice());
            for row in self.rows_after(&Key::new(self.keys.group, None, index), after) {
                let (key, _) = row?;
                scanned += 1;
                if texts(suffix(&key), TIME_BYTES).first() == Some(&cursor.tenant.as_str()) {
                    examined += 1;
                    if self.is_stale_due(&key)? {
                        stale.push(Key::read(&key));
                    }
                }
                if examined == SLICE_ROWS || scanned == SCANNED_ROWS_MAX {
                    let next = StaleDues { tenant: cursor.tenant.clone(), index, after: suffix(&key).to_vec() };
                    return Ok((stale, Some(next)));
                }
            }
        }
        Ok((stale, None))
    }
}

impl Batch<'_> {
    /// Leaves a tenant's entries to later changes.
    pub(super) fn defer_dues(&mut self, tenant: &TenantId) -> Result<(), StoreError> {
        self.put(&STALE_DUES, Global, tenant, &StaleDues { tenant: tenant.clone(), index: 0, after: Vec::new() })
    }

    /// Clears the next slice, and returns whether there was one.
    pub(super) fn clear_stale_dues(&mut self) -> Result<bool, StoreError> {
        let Some(cursor) = self.reads.next_stale_dues()? else { return Ok(false) };
        let (stale, next) = self.reads.stale_slice(&cursor)?;
        for key in stale {
            self.index(key, false);
        }
        self.put_or_delete(&STALE_DUES, Global, &cursor.tenant, next.as_ref())?;
        Ok(true)
    }
}

/// Returns the tags of the indexes, in ascending order.
fn indexes() -> [u8; 3] {
    [START_DUE.info.tag, END_DUE.info.tag, TUPLE_DUE.info.tag]
}
