//! Tells whether a shard has copied `system` from the history that the root has now (S7).
//!
//! Snapshot the root's folders at revision 10. Create `acme` in a shard at 20. Put the folders back, and revoke a key at 11. By
//! its position alone, the shard would confirm that revocation without copying it. At 21 it would take a dump, and delete `acme`.

use portcullis_model::Revision;
use serde::{Deserialize, Serialize};

use crate::command::Succession;

/// Identifies the root's history up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryHash {
    pub position: Revision,
    /// The hash of the root's audit log at that position. Neither pruning nor an erasure changes it.
    pub hash: [u8; 32],
}

/// What a shard tells the root about the history of its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedHistory {
    pub last: HistoryHash,
    /// False from the shard's recovery until its next dump.
    pub is_serving: bool,
}

impl CopiedHistory {
    /// Returns whether the shard may follow a root that has the hash `own` at the same position, and has had these recoveries.
    pub fn may_follow(&self, own: HistoryHash, recoveries: &[Succession]) -> bool {
        let position = self.last.position;
        let mut later = recoveries.iter().filter(|recovery| position < recovery.first);
        // A recovery that lost the position takes the shard's copy into account (V3). An operator who recovers both the root and
        // the shard has chosen the root's history, which is the only way out if no earlier state of the root is left.
        self.last == own || later.any(|recovery| recovery.committed < position || !self.is_serving)
    }
}
