//! Scans of the due indexes, which are keyed by deadline.

use std::str::FromStr;

use portcullis_model::{TenantId, Timestamp};

use super::keys::{Table, texts};
use super::reads::{Reads, StoreError};
use crate::codec::DecodeError;

impl Reads {
    /// Returns the items due at or before `by` among the first `most` rows of a table keyed by time, tenant and item
    /// ID. `find` looks up the current state of each item, because another batch may have ended it since the rows were
    /// listed.
    pub(super) fn due<I: FromStr, T>(
        &self,
        family: Table,
        by: Timestamp,
        most: usize,
        find: impl Fn(TenantId, I) -> Result<Option<T>, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        let prefix = self.keys.global(family);
        let times_end = prefix.as_bytes().len() + size_of::<u64>();
        let last = prefix.clone().time(by);
        let mut due = Vec::new();
        for row in self.rows(&prefix).take(most) {
            let (key, _) = row?;
            if key[..times_end] > *last.as_bytes() {
                break;
            }
            let damaged = || StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty };
            let [tenant, id] = texts(&key, times_end)[..] else { return Err(damaged()) };
            let (Ok(tenant), Ok(id)) = (tenant.parse(), id.parse()) else { return Err(damaged()) };
            due.extend(find(tenant, id)?);
        }
        Ok(due)
    }
}
