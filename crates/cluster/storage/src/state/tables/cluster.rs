//! Cluster-wide state, change records, history, and this replica's own metadata.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_lease::Configuration;
use portcullis_machine::{Change, Read, State, since};
use portcullis_model::{ClusterId, NodeId, Object, Region, Revision, TenantId, Timestamp, TrustBundle};

use super::InUse;
use crate::state::batch::Batch;
use crate::state::erasure::{self, ErasureAction, Row};
use crate::state::keys::{HISTORY_TAG, suffix};
use crate::state::lineage::Lineage;
use crate::state::reader::Reader;
use crate::state::reads::{RawRow, Reads, StoreError, decode};
use crate::state::review_reasons;
use crate::state::table::{Erase, Global, Kind, Single, Table, tables};
use crate::state::time_position::TimeResets;

tables! {
    /// This replica's position and local metadata, by name. These are the only rows that differ between nodes.
    #[kept(Live)]
    META: Table<Global, String, ()> = Table::new(0x01, Kind::Unhashed, Erase::Skip);
    /// Retired node IDs, which cannot be reused.
    #[kept(Forever("node IDs are not reused"))]
    RETIRED_NODE: Table<Global, NodeId, ()> = Table::new(0x03, Kind::Hashed, Erase::Skip);
    #[kept(Limit("change-retention-s"))]
    CHANGE: Table<Global, Revision, Change> =
        Table::new(0x04, Kind::Hashed, Erase::With(review_reasons::erase_change)).written_once();
    /// Replicated single values for the cluster or for a tenant, by name.
    #[kept(Live)]
    CLUSTER: Table<Global, String, ()> = Table::new(0x05, Kind::Hashed, Erase::Skip).cached();
    #[kept(Forever("node IDs are not reused"))]
    ADMITTED_NODE: Table<Global, NodeId, ()> = Table::new(0x08, Kind::Hashed, Erase::Skip);
    /// Not-before times, which invalidate earlier credentials, by caller.
    #[kept(Forever("older credentials must stay invalid"))]
    NOT_BEFORE: Table<Global, Object, Timestamp> = Table::new(0x0a, Kind::Hashed, Erase::With(erase_not_before));
    /// Earlier versions of the rows of other tables, under the keys that `Key::version` returns. They are not hashed,
    /// because the change records and the history floor determine them.
    #[kept(Limit("history-retention-s"))]
    HISTORY: Table<TenantId, (), ()> = Table::new(HISTORY_TAG, Kind::Unhashed, Erase::With(erasure::erase_version));
    /// The keys of the rows whose compacted versions have yet to be deleted, by history floor and slice.
    #[kept(Live)]
    COMPACTION_BACKLOG: Table<Global, (Revision, u64), Vec<Vec<u8>>> = Table::opaque(0x1a, Kind::Unhashed, Erase::Skip);
}

/// The term and index of the last applied entry.
pub(crate) static APPLIED: Single<(u64, u64)> = META.single("applied");
pub(crate) static MEMBERSHIP: Single<Vec<u8>> = META.single("membership");
pub(crate) static STATE_HASH: Single<[u8; 32]> = META.single("sum");
/// The last erasure after which this replica's files were rewritten.
pub(crate) static PURGED: Single<Revision> = META.single("clean");

pub(crate) static ID: Single<ClusterId> = CLUSTER.single("id");
pub(crate) static VERSION: Single<u32> = CLUSTER.single("version");
/// The revision from which checks follow the rules of [`since::BANS_AND_LOCKS`]. Checks at earlier ones do not.
pub(crate) static RULES_SINCE: Single<Revision> = CLUSTER.single("rules-since");
/// The time of the last command, in milliseconds.
pub(crate) static STAMP: Single<i64> = CLUSTER.single("stamp");
pub(crate) static LEASES: Single<Configuration> = CLUSTER.single("leases");
pub(crate) static TRUST: Single<TrustBundle> = CLUSTER.single("trust");
pub(crate) static LEADER_PREFERENCE: Single<Vec<Region>> = CLUSTER.single("leader-preference");
pub(crate) static HISTORY_RETENTION_S: Single<u64> = CLUSTER.single("history-retention");
pub(crate) static HISTORY_FLOOR: Single<Revision> = CLUSTER.single("history");
/// The revision up to which change records have been pruned.
pub(crate) static PRUNED: Single<Revision> = CLUSTER.single("pruned");
pub(crate) static TIME_RESETS: Single<TimeResets> = CLUSTER.single("time-resets");
pub(crate) static LINEAGE: Single<Lineage> = CLUSTER.single("restores");
pub(crate) static RIGHTS_REDUCED: Single<Revision> = CLUSTER.single("rights");
pub(crate) static HOLDINGS_REDUCED: Table<TenantId, (), Revision> = CLUSTER.single("holdings");
/// The revision at which the last erasure completed. The erased data must not remain on disk.
pub(crate) static ERASED: Single<Revision> = CLUSTER.single("erased");
/// The pseudonyms of the subjects whose erasure has begun and is not complete.
pub(crate) static ERASING: Single<BTreeSet<Object>> = CLUSTER.single("erasing");
/// When each of those erasures last found its subject unused, by pseudonym. A leader resumes only these.
pub(crate) static ERASURES_BEGUN: Single<BTreeMap<Object, (Revision, Timestamp)>> = CLUSTER.single("erasures-begun");

impl Reader {
    /// Returns the nodes that have been admitted and not retired.
    pub fn members(&self) -> Read<BTreeSet<NodeId>> {
        let reads = self.reads();
        let mut members = BTreeSet::new();
        for row in reads.rows(&ADMITTED_NODE.prefix(reads.keys, Global)) {
            let (key, _) = row?;
            let node = NodeId(u64::from_be_bytes(suffix(&key).try_into().map_err(|_| StoreError::malformed(&key))?));
            if !reads.is_retired(node)? {
                members.insert(node);
            }
        }
        Ok(members)
    }
}

impl Batch<'_> {
    pub(super) fn put_version(&mut self, version: u32) -> Result<(), StoreError> {
        if version >= since::BANS_AND_LOCKS && !self.reads.has(&RULES_SINCE, Global, ())? {
            let revision = self.revision;
            self.set(&RULES_SINCE, &revision)?;
        }
        self.set(&VERSION, &version)
    }
}

impl Reads {
    /// Returns the rows of the change records after a revision, in order.
    pub(crate) fn change_rows(&self, after: Revision) -> impl Iterator<Item = Result<RawRow, StoreError>> {
        self.rows_after(&CHANGE.prefix(self.keys, Global), Some(&after.0.to_be_bytes()))
    }

    /// Returns the change records after a revision, in order.
    pub(crate) fn changes_after(&self, after: Revision) -> impl Iterator<Item = Result<Change, StoreError>> {
        self.change_rows(after).map(|row| row.and_then(|(key, value)| decode(&key, &value)))
    }
}

fn erase_not_before(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    if row.first_text().as_ref() != Some(row.erasure.subject()) {
        return Ok(ErasureAction::Stays);
    }
    Ok(ErasureAction::InUse(InUse::NotBefore(decode(row.key, row.value)?)))
}
