//! Reads change records in order, in bounded batches.
//!
//! Only a command [prunes](super::pruning) records, and a snapshot includes all others, so the changes between two revisions are
//! the same on every replica.

use portcullis_machine::Change;
use portcullis_model::Revision;

use super::reader::Reader;
use super::reads::{StoreError, decode};
use super::table::Global;
use super::tables::cluster::CHANGE;

#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    pub records: usize,
    /// The approximate maximum stored size in bytes. One record always fits.
    pub bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub change: Change,
    pub bytes: usize,
}

/// A contiguous run of change records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    /// The records, in log order.
    pub records: Vec<Record>,
    /// The revision up to which `records` is complete.
    pub reached: Revision,
}

impl Reader {
    /// Returns the records after `after`, up to `upto` or the limits in `max`. `upto` must not exceed the published
    /// revision, because later changes must not be exposed. Blocks on disk I/O.
    pub fn changes(&self, after: Revision, upto: Revision, max: ReadLimits) -> Result<Records, StoreError> {
        let reads = self.reads();
        let last = CHANGE.key(reads.keys, Global, upto);
        let mut records: Vec<Record> = Vec::new();
        let mut bytes: usize = 0;
        let mut reached = upto;
        for row in reads.change_rows(after) {
            let (key, value) = row?;
            if *key > *last.as_bytes() {
                break;
            }
            bytes += value.len();
            if let Some(before) = records.last()
                && (records.len() == max.records || bytes > max.bytes)
            {
                reached = before.change.revision;
                break;
            }
            records.push(Record { change: decode(&key, &value)?, bytes: value.len() });
        }
        reads.check_not_pruned(after)?;
        Ok(Records { records, reached })
    }
}
