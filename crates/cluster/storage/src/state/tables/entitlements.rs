//! Entitlements.

use std::collections::BTreeSet;

use portcullis_model::{Entitlement, EntitlementId, Subject, TenantId};

use super::InUse;
use super::requests::lists_of;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::Key;
use crate::state::latest::LatestReader;
use crate::state::reads::StoreError;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Index, Kind, Table, tables};

tables! {
    #[kept(Live)]
    ENTITLEMENT: Table<TenantId, EntitlementId, Entitlement> = Table::new(0x60, Kind::Versioned, Erase::With(erase));
    /// Entitlements by the subjects that may request them.
    #[kept(Live)]
    ENTITLEMENT_BY_WHO: Index<(Subject, EntitlementId)> = Table::index(0x61);
}

impl<R: Source> TableReader<R> {
    pub fn entitlement(&self, tenant: &TenantId, id: &EntitlementId) -> Result<Option<Entitlement>, R::Error> {
        self.rows.get(&ENTITLEMENT, tenant, id)
    }

    /// Lists a tenant's entitlements, ordered by ID.
    pub fn entitlements(
        &self,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Entitlement>, R::Error> {
        self.rows.page(&ENTITLEMENT, tenant, after, max)
    }
}

impl LatestReader {
    /// Lists the entitlements that name any of `subjects`, ordered by ID.
    pub fn entitlements_of<'a>(
        &self,
        tenant: &TenantId,
        subjects: impl Iterator<Item = &'a Subject>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Entitlement>, StoreError> {
        let lists: Vec<Key> = subjects.map(|who| ENTITLEMENT_BY_WHO.under(self.rows.keys(), tenant, who)).collect();
        self.page_of_lists(&lists, after, max, |id: &EntitlementId| self.entitlement(tenant, id))
    }
}

impl Batch<'_> {
    /// Writes or deletes an entitlement, and re-indexes its open requests under their new reviewers.
    pub(super) fn write_entitlement(
        &mut self,
        tenant: &TenantId,
        id: &EntitlementId,
        new: Option<&Entitlement>,
    ) -> Result<(), StoreError> {
        let keys = self.keys;
        let old = self.reads.get(&ENTITLEMENT, tenant, id)?;
        let by_who = |entitlement: &Entitlement| -> BTreeSet<Key> {
            entitlement.policy.who.iter().map(|who| ENTITLEMENT_BY_WHO.key(keys, tenant, (who, id))).collect()
        };
        self.reindex(&old.as_ref().map_or_default(by_who), &new.map_or_default(by_who));
        for request in self.reads.open_under(tenant, id)? {
            let terms = self.reads.terms_for_lists(tenant, &request)?;
            let lists = |entitlement| lists_of(keys, tenant, &request, entitlement, terms.as_ref());
            self.reindex(&lists(old.as_ref()), &lists(new));
        }
        self.put_or_delete(&ENTITLEMENT, tenant, id, new)
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|entitlement: &Entitlement| Some(InUse::Entitlement(row.tenant(), entitlement.id.clone())))
}
