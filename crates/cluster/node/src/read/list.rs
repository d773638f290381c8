//! List and single-record reads.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_lease::Configuration;
use portcullis_machine::{Observed, StoredSchema};
use portcullis_model::{
    ConsistencyToken, Grant, GrantFilter, GrantId, Lock, LockId, Object, Relationship, Revision, Risk, Role, RoleId,
    Tenant, TenantId, Timestamp, Tuple, TupleFilter,
};
use portcullis_storage::state::{
    GrantSelection, HistoricalReader, HistoryError, LatestReader, Page, StoreError, place,
};
use tokio::time::Instant;

use crate::facets::Reads;
use crate::read::view::{Freshness, ViewError};
use crate::type_erased::TypeErased;

/// A consistent snapshot from which lists and records are read.
pub struct Source {
    revision: Revision,
    /// The time that was requested, if any. Something may have expired between the revision and then.
    pub(crate) time: Option<Timestamp>,
    rows: TypeErased<Rows>,
}

enum Rows {
    Past(HistoricalReader),
    Present(LatestReader),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed<T> {
    /// The result, which reflects every change up to `revision` and none after it.
    pub found: T,
    pub revision: Revision,
}

impl From<LatestReader> for Source {
    fn from(present: LatestReader) -> Self {
        Self { revision: present.revision(), time: None, rows: Rows::Present(present).into() }
    }
}

impl Source {
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns whether the source is of an exact revision or time.
    pub fn is_historical(&self) -> bool {
        matches!(&*self.rows, Rows::Past(_))
    }

    /// Reads data that has no history. The source must not be of an exact revision or time.
    pub fn read_latest<T>(&self, read: impl FnOnce(&LatestReader) -> Result<T, StoreError>) -> Result<T, ViewError> {
        let Rows::Present(rows) = &*self.rows else { unreachable!("INVARIANT: the source is of the latest state") };
        read(rows).map_err(|error| HistoryError::from(error).into())
    }

    /// Like [`Self::read_latest`], on a thread that may block.
    pub async fn read_blocking<T: Send + 'static>(
        self,
        read: impl FnOnce(&LatestReader) -> T + Send + 'static,
    ) -> Result<T, ViewError> {
        crate::read::past::blocking(move || Ok(self.read_latest(|rows| Ok(read(rows))))).await?
    }

    pub(crate) fn listed<T>(&self, found: T) -> Listed<T> {
        Listed { found, revision: self.revision }
    }

    /// Calls `past` for a historical snapshot and `present` otherwise.
    pub(crate) fn read<T>(
        &self,
        past: impl FnOnce(&HistoricalReader) -> Result<T, HistoryError>,
        present: impl FnOnce(&LatestReader) -> Result<T, StoreError>,
    ) -> Result<Listed<T>, ViewError> {
        let found = match &*self.rows {
            Rows::Past(rows) => past(rows)?,
            Rows::Present(rows) => present(rows).map_err(|error| ViewError::failed(&error))?,
        };
        Ok(self.listed(found))
    }
}

/// Lists are read from the store after [`Reads::source`] has waited for the requested freshness.
impl<'n> Reads<'n> {
    /// Waits for the requested freshness and returns a snapshot to read from.
    pub fn source(self, freshness: Freshness, deadline: Instant) -> BoxFuture<'n, Result<Source, ViewError>> {
        // Boxed for the same reason as `write`.
        self.fresh(freshness, deadline).boxed()
    }

    async fn fresh(self, freshness: Freshness, deadline: Instant) -> Result<Source, ViewError> {
        match freshness {
            Freshness::Exactly(token) => return self.source_of_past(token, deadline).await,
            Freshness::ExactlyAt(time) => {
                let token = self.node.token_at(time, deadline).await?;
                return Ok(Source { time: Some(time), ..self.source_of_past(token, deadline).await? });
            }
            Freshness::Linearizable | Freshness::FailClosed => {
                self.node.prove_fresh(deadline).await?;
            }
            Freshness::AtLeast(token) => {
                self.node.at_least(token, deadline).await?;
            }
            Freshness::MinimizeLatency => {}
        }
        Ok(self.node.reader.present().map_err(|error| ViewError::failed(&error))?.into())
    }

    async fn source_of_past(self, token: ConsistencyToken, deadline: Instant) -> Result<Source, ViewError> {
        Ok(Source {
            revision: token.revision,
            time: None,
            rows: Rows::Past(self.node.past(token, deadline).await?).into(),
        })
    }

    /// Returns whether a fact is true of this node's latest state.
    pub fn is_true(self, observed: &Observed) -> Result<bool, ViewError> {
        self.node.group.reader_of(&observed.tenant).holds(observed).map_err(|error| ViewError::failed(&error))
    }

    /// Returns the revision at which a tenant was created, as published on this node.
    pub fn tenant_created(self, tenant: &TenantId) -> Option<Revision> {
        self.node.reader.view().resident.created(tenant)
    }

    pub fn role(self, source: &Source, tenant: &TenantId, role: &RoleId) -> Result<Listed<Option<Role>>, ViewError> {
        source.read(|past| past.role(tenant, role), |present| present.role(tenant, role))
    }

    pub fn grant(
        self,
        source: &Source,
        tenant: &TenantId,
        grant: &GrantId,
    ) -> Result<Listed<Option<Grant>>, ViewError> {
        source.read(|past| past.grant(tenant, grant), |present| present.grant(tenant, grant))
    }

    /// Returns the lease configuration. Always reads the latest state, even for a historical `source`.
    pub fn lease_configuration(self, source: &Source) -> Result<Listed<Configuration>, ViewError> {
        let found =
            self.node.group.reader_of(&TenantId::system()).leases().map_err(|error| ViewError::failed(&error))?;
        Ok(source.listed(found))
    }

    /// Returns a tenant. Reads the latest state for a historical `source`.
    pub fn tenant(self, source: &Source, tenant: &TenantId) -> Result<Listed<Option<Tenant>>, ViewError> {
        let found = |present: &LatestReader| present.tenant(tenant);
        source
            .read(|_| self.node.reader.present().and_then(|present| found(&present)).map_err(HistoryError::from), found)
    }

    /// Lists tenants, in the root also those of other shards. Reads the latest state for a historical `source`, because deleted tenants leave no history.
    pub fn tenants(self, source: &Source, after: Option<&[u8]>, max: usize) -> Result<Listed<Page<Tenant>>, ViewError> {
        let tenants = |present: &LatestReader| present.all_tenants(after, max);
        source.read(
            |_| self.node.reader.present().and_then(|present| tenants(&present)).map_err(HistoryError::from),
            tenants,
        )
    }

    pub fn roles(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Role>>, ViewError> {
        source.read(|past| past.roles(tenant, after, max), |present| present.roles(tenant, after, max))
    }

    pub fn grants(
        self,
        source: &Source,
        tenant: &TenantId,
        filter: &GrantFilter,
        live_only: bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Grant>>, ViewError> {
        source.read(
            |past| past.grants(tenant, filter, live_only, after, max),
            |present| present.grants(tenant, filter, live_only, after, max),
        )
    }

    /// Lists grants by their labels and origin as well.
    pub fn select_grants(
        self,
        source: &Source,
        tenant: &TenantId,
        selection: GrantSelection<'_>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Grant>>, ViewError> {
        source.read(
            |past| past.select_grants(tenant, selection, after, max),
            |present| present.select_grants(tenant, selection, after, max),
        )
    }

    pub fn lock(self, source: &Source, tenant: &TenantId, lock: &LockId) -> Result<Listed<Option<Lock>>, ViewError> {
        source.read(|past| past.lock(tenant, lock), |present| present.lock(tenant, lock))
    }

    pub fn locks(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Lock>>, ViewError> {
        source.read(|past| past.locks(tenant, after, max), |present| present.locks(tenant, after, max))
    }

    pub fn risk(self, source: &Source, tenant: &TenantId, subject: &Object) -> Result<Listed<Option<Risk>>, ViewError> {
        source.read(|past| past.risk(tenant, subject), |present| present.risk(tenant, subject))
    }

    pub fn risks(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Risk>>, ViewError> {
        source.read(|past| past.risks(tenant, after, max), |present| present.risks(tenant, after, max))
    }

    pub fn schema(self, source: &Source, tenant: &TenantId) -> Result<Listed<Option<StoredSchema>>, ViewError> {
        source.read(|past| past.schema(tenant), |present| present.schema(tenant))
    }

    /// Returns the page cursor that resumes after a relationship.
    pub fn behind(relationship: &Relationship) -> Vec<u8> {
        place(relationship).into_bytes()
    }

    /// Lists matching relationships with their caveats and expiries.
    pub fn relationships(
        self,
        source: &Source,
        tenant: &TenantId,
        filter: &TupleFilter,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Tuple>>, ViewError> {
        // Without the index the read is slower, and has the same result.
        let index = || {
            let view = self.node.reader.view_at(tenant, source.revision.min(self.node.visible())).ok()??;
            view.resident.tenant(tenant).filter(|_| view.revision == source.revision).cloned()
        };
        source.read(
            |past| past.relationships_with(tenant, filter, &index, after, max),
            |present| present.relationships_with(tenant, filter, &index, after, max),
        )
    }
}
