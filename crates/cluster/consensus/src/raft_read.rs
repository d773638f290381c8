//! Mutants that replace the Confirm round with openraft's own reads, which are not safe over our network.
//!
//! openraft's read index is stale with pipelined appends: the acknowledgement of one request is also credited to a
//! later request that ends at the same entry.

use openraft::ReadPolicy;
use portcullis_lease::{Fault, Faults};

use crate::error::ReadError;
use crate::state_machine::Raft;

/// Returns the openraft read policy that an enabled mutant selects; `None` on a correct node.
pub(crate) fn policy(faults: Faults) -> Option<ReadPolicy> {
    if faults.has(Fault::ReadIndexOfRaft) {
        Some(ReadPolicy::ReadIndex)
    } else {
        faults.has(Fault::LeaseReadOfRaft).then_some(ReadPolicy::LeaseRead)
    }
}

/// Returns an index that openraft claims covers all writes acknowledged before the call.
pub(crate) async fn read_index(raft: &Raft, policy: ReadPolicy) -> Result<u64, ReadError> {
    let linearizer = raft.get_read_linearizer(policy).await.map_err(|_| ReadError::NotLeader)?;
    Ok(linearizer.read_log_id().index())
}
