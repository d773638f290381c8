//! Reads the evidence of a recovery, each part from one snapshot.

use portcullis_machine::shard::Records;
use portcullis_machine::shard::copy::Row;
use portcullis_machine::shard::recovery::{Evidence, Gap, Ownership, Report, RootRecovery, Round};
use portcullis_machine::{Read, Unreadable};
use portcullis_model::{GroupId, Revision, TenantId};

use super::latest::LatestReader;
use super::reader::Reader;
use super::reads::StoreError;
use super::source::Source;
use super::table::Global;
use super::tables::cluster::LINEAGE;
use super::tables::shards::{PROGRESS, RECOVERY, unreadable};

impl Reader {
    pub fn root_recovery(&self) -> Result<Option<RootRecovery>, StoreError> {
        self.reads().get(&RECOVERY, Global, ())
    }

    pub fn ownership(&self, tenant: &TenantId) -> Read<Ownership> {
        Ownership::read(&**self.reads(), tenant)
    }

    /// Returns whether the root has yet to decide who owns a tenant, or any tenant.
    pub fn is_disputed(&self, tenant: Option<&TenantId>) -> Read<bool> {
        let disputes = self.reads().recoveries()?.disputes;
        Ok(tenant.map_or(!disputes.is_empty(), |tenant| disputes.contains_key(tenant)))
    }

    /// Adds the grants that were created after `first`, the revision at which the root was restored.
    pub fn add_fresh(&self, evidence: &mut Evidence, first: Revision) -> Result<(), StoreError> {
        let reads = self.reads();
        let changes = reads.changes_after(first).map(|change| change.map_err(Unreadable::from));
        evidence.add_fresh(changes).map_err(unreadable)
    }

    /// Adds the root's changes after `position`, that of the newest copy. Records are not pruned during a recovery.
    pub fn add_own(&self, evidence: &mut Evidence, position: Revision) -> Result<(), StoreError> {
        let reads = self.reads();
        let changes = reads.changes_after(position).map(|change| change.map_err(Unreadable::from));
        evidence.add_own(&**reads, position, changes).map_err(unreadable)
    }
}

impl LatestReader {
    /// Returns `None` if the root has no unfinished recovery.
    pub fn round(&self) -> Result<Option<Round>, StoreError> {
        Round::begin(&self.rows).map_err(unreadable)
    }

    pub fn report(&self) -> Result<Report, StoreError> {
        let shard = self.rows.keys().group;
        let lineage = self.rows.get(&LINEAGE, Global, ())?.unwrap_or_default();
        let gaps = lineage.successions().iter().map(|it| Gap { shard, after: it.committed, before: it.first });
        Report::read(&self.rows, self.revision(), gaps.collect()).map_err(unreadable)
    }

    /// Returns a shard's copy of `system` without its blocks, and its position.
    pub fn rights(&self, shard: GroupId) -> Result<(Revision, Vec<Row>), StoreError> {
        let mut rows = self.dump(shard)?.into_vec();
        rows.retain(Row::is_evidence);
        Ok((self.rows.get(&PROGRESS, Global, ())?.map_or_default(|it| it.position), rows))
    }
}
