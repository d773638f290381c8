//! Grants.

use std::borrow::Cow;

use portcullis_model::{Grant, GrantFilter, GrantId, GrantState, Object, RoleId, Subject, TenantId, Timestamp};

use super::InUse;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::Key;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Meter, Table, tables};

tables! {
    /// Grants by ID.
    GRANT: Table<TenantId, GrantId, Grant> =
        Table::new(0x20, Kind::Versioned, Erase::With(erase)).metered(Meter::LiveGrant).on_rename(recount);
    /// Live grants by subject.
    GRANT_BY_SUBJECT: Index<(Subject, GrantId)> = Table::index(0x21);
    /// Live grants by scope.
    GRANT_BY_SCOPE: Index<(Object, GrantId)> = Table::index(0x22);
    /// Live grants by role.
    GRANT_BY_ROLE: Index<(RoleId, GrantId)> = Table::index(0x23);
    /// Scheduled grants, by start time.
    START_DUE: DueIndex<GrantId> = Table::index(0x06);
    /// Live grants that expire, by end time.
    END_DUE: DueIndex<GrantId> = Table::index(0x07);
}

impl<R: Source> TableReader<R> {
    /// Returns a grant, live or not.
    pub fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Grant>, R::Error> {
        self.rows.get(&GRANT, tenant, grant)
    }

    /// Lists a tenant's matching grants, ordered by ID. Includes ended grants unless `live_only` is set.
    pub fn grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        live_only: bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Grant>, R::Error> {
        let is_wanted = |grant: &Grant| filter.matches(grant) && (!live_only || grant.state.is_live());
        self.rows.page_where(&GRANT, tenant, after, max, is_wanted)
    }
}

impl Reads {
    /// Returns up to `max` matching live grants, ordered by ID.
    pub(crate) fn grants_where(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        max: usize,
    ) -> Result<Vec<Grant>, StoreError> {
        // Use the narrowest index that the filter allows. The rest of the filter is checked on each grant.
        let prefix = match filter {
            GrantFilter { subject: Some(subject), .. } => GRANT_BY_SUBJECT.under(self.keys, tenant, subject),
            GrantFilter { scope: Some(scope), .. } => GRANT_BY_SCOPE.under(self.keys, tenant, scope),
            GrantFilter { role: Some(role), .. } => GRANT_BY_ROLE.under(self.keys, tenant, role),
            GrantFilter { subject: None, scope: None, role: None } => GRANT_BY_ROLE.prefix(self.keys, tenant),
        };
        let mut grants = Vec::new();
        for id in self.last_texts(&prefix) {
            let grant = self.require(&GRANT, tenant, &id?)?;
            if filter.matches(&grant) {
                grants.push(grant);
            }
            if grants.len() >= max {
                break;
            }
        }
        grants.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(grants)
    }

    /// Returns up to `max` live grants that are due in `index` at or before `by`.
    pub(crate) fn due_grants(
        &self,
        index: &DueIndex<GrantId>,
        by: Timestamp,
        max: usize,
    ) -> Result<Vec<(TenantId, Grant)>, StoreError> {
        self.due(index, by, max, |tenant, id| {
            Ok(self.get(&GRANT, &tenant, &id)?.filter(|grant| grant.state.is_live()).map(|grant| (tenant, grant)))
        })
    }

    /// Returns the due-index keys of a tenant's live grants, whether or not the times have passed.
    pub(super) fn grant_dues(&self, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
        let mut dues = Vec::new();
        for id in self.last_texts(&GRANT_BY_ROLE.prefix(self.keys, tenant)) {
            let Grant { id, window, .. } = self.require(&GRANT, tenant, &id?)?;
            dues.extend(window.start.map(|at| START_DUE.key(self.keys, Global, (at, tenant, &id))));
            dues.extend(window.end.map(|at| END_DUE.key(self.keys, Global, (at, tenant, &id))));
        }
        Ok(dues)
    }
}

impl Batch<'_> {
    pub(super) fn put_grant(&mut self, tenant: &TenantId, grant: &Grant) -> Result<(), StoreError> {
        let (keys, id) = (self.keys, &grant.id);
        let key = GRANT.key(keys, tenant, id);
        let old = self.reads.raw(&key)?.map(Cow::into_owned);
        let known: Option<Grant> = old.as_ref().map(|old| decode(key.as_bytes(), old)).transpose()?;
        let old_state = known.as_ref().map(|known| &known.state);
        let (was_live, is_live) = (old_state.is_some_and(GrantState::is_live), grant.state.is_live());
        if was_live != is_live {
            self.index(GRANT_BY_SUBJECT.key(keys, tenant, (&grant.subject, id)), is_live);
            self.index(GRANT_BY_SCOPE.key(keys, tenant, (&grant.scope, id)), is_live);
            self.index(GRANT_BY_ROLE.key(keys, tenant, (&grant.role, id)), is_live);
        }
        if was_live && !is_live {
            self.leave_groups(tenant, grant)?;
        }
        // Extending a grant changes its end time.
        let ended = known.as_ref().and_then(|known| known.window.end).filter(|_| was_live);
        let ends = grant.window.end.filter(|_| is_live);
        for (end, is_due) in [(ended, false), (ends, true)] {
            if let Some(end) = end.filter(|_| ended != ends) {
                self.index(END_DUE.key(keys, Global, (end, tenant, id)), is_due);
            }
        }
        if let Some(start) = grant.window.start {
            let (waited, waits) = (old_state == Some(&GrantState::Scheduled), grant.state == GrantState::Scheduled);
            if waited != waits {
                self.index(START_DUE.key(keys, Global, (start, tenant, id)), waits);
            }
        }
        let new = row::encode(self.revision, grant);
        let (removed, added) = (old.as_deref().filter(|_| was_live), Some(&*new).filter(|_| is_live));
        self.count(tenant, &GRANT.info, &key, removed, added);
        self.replace(Some(tenant), &GRANT.info, key, old.as_deref(), Some(new))
    }
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|grant: &Grant| {
        let is_theirs = row.is(&grant.subject) || grant.scope == *row.erasure.subject();
        (grant.state.is_live() && is_theirs).then(|| InUse::Grant(row.tenant(), grant.id.clone()))
    })
}

fn recount(batch: &mut Batch<'_>, tenant: &TenantId, key: &Key, old: &[u8], new: &[u8]) -> Result<(), StoreError> {
    if decode::<Grant>(key.as_bytes(), old)?.state.is_live() {
        batch.count(tenant, &GRANT.info, key, Some(old), Some(new));
    }
    Ok(())
}
