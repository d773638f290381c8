//! Grants.

use std::borrow::Cow;

use portcullis_model::{
    Grant, GrantFilter, GrantId, GrantState, Object, RoleId, Subject, TenantId, Timestamp, TypeName,
};

use super::InUse;
use super::grant_lists::{GrantSelection, ended_keys};
use crate::state::batch::Batch;
use crate::state::cursor::Seekable;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{Key, suffix, texts};
use crate::state::reads::{RawRow, Reads, StoreError, decode};
use crate::state::row;
use crate::state::source::{Source, TableReader};
use crate::state::table::{DueIndex, Erase, Global, Index, Kind, Meter, Table, tables};

tables! {
    #[kept(Forever("ended grants are evidence"))]
    GRANT: Table<TenantId, GrantId, Grant> =
        Table::new(0x20, Kind::Versioned, Erase::With(erase)).metered(Meter::LiveGrant).on_rename(renamed);
    /// Live grants by subject.
    #[kept(Live)]
    GRANT_BY_SUBJECT: Index<(Subject, GrantId)> = Table::index(0x21);
    /// Live grants by scope.
    #[kept(Live)]
    GRANT_BY_SCOPE: Index<(Object, GrantId)> = Table::index(0x22);
    /// Live grants by role.
    #[kept(Live)]
    GRANT_BY_ROLE: Index<(RoleId, GrantId)> = Table::index(0x23);
    /// Scheduled grants, by start time.
    #[kept(Live)]
    START_DUE: DueIndex<GrantId> = Table::index(0x06);
    /// Live grants that expire, by end time.
    #[kept(Live)]
    END_DUE: DueIndex<GrantId> = Table::index(0x07);
}

impl<R: Source> TableReader<R> {
    /// Returns a grant, live or not.
    pub fn grant(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<Grant>, R::Error> {
        self.rows.get(&GRANT, tenant, grant)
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
        if !filter.is_everything() {
            let selection = GrantSelection { filter, labels: &[], live_only: true, standing_only: false };
            return Ok(selection.page(self, tenant, None, max)?.items);
        }
        let mut grants = Vec::new();
        for id in self.last_texts(&GRANT_BY_ROLE.prefix(self.keys, tenant)).take(max) {
            grants.push(self.require(&GRANT, tenant, &id?)?);
        }
        grants.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(grants)
    }

    /// Returns up to `max` live grants to usersets of an object.
    pub(crate) fn grants_to_usersets(
        &self,
        tenant: &TenantId,
        object: &Object,
        max: usize,
    ) -> Result<Vec<Grant>, StoreError> {
        let usersets = GRANT_BY_SUBJECT.prefix(self.keys, tenant).beginning(&format!("{object}#"));
        self.last_texts(&usersets).take(max).map(|id| self.require(&GRANT, tenant, &id?)).collect()
    }

    pub(crate) fn usersets_with_grants(&self, tenant: &TenantId, of: &TypeName) -> Result<Vec<Subject>, StoreError> {
        let holders = GRANT_BY_SUBJECT.prefix(self.keys, tenant).beginning(&format!("{of}:"));
        let mut usersets = Vec::new();
        for row in self.rows(&holders) {
            let (key, _) = row?;
            let holder = texts(suffix(&key), 0).first().and_then(|text| text.parse::<Subject>().ok());
            let holder = holder.ok_or_else(|| StoreError::malformed(&key))?;
            if matches!(holder, Subject::Userset { .. }) && usersets.last() != Some(&holder) {
                usersets.push(holder);
            }
        }
        Ok(usersets)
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

    pub(super) fn grant_dues(&self, tenant: &TenantId, max: usize) -> Result<Option<Vec<Key>>, StoreError> {
        let granted = GRANT_BY_ROLE.prefix(self.keys, tenant);
        let mut own = self.last_texts(&granted).map(|id| {
            let Grant { id, window, .. } = self.require(&GRANT, tenant, &id?)?;
            let start = window.start.map(|at| START_DUE.key(self.keys, Global, (at, tenant, &id)));
            let end = window.end.map(|at| END_DUE.key(self.keys, Global, (at, tenant, &id)));
            Ok(start.into_iter().chain(end).collect())
        });
        self.dues_of(tenant, &[START_DUE.prefix(self.keys, Global), END_DUE.prefix(self.keys, Global)], &mut own, max)
    }
}

impl Batch<'_> {
    pub(super) fn put_grant(&mut self, tenant: &TenantId, grant: &Grant) -> Result<(), StoreError> {
        let keys = self.keys;
        let id = &grant.id;
        let key = GRANT.key(keys, tenant, id);
        let old = self.reads.raw(&key)?.map(Cow::into_owned);
        let known: Option<Grant> = old.as_ref().map(|old| decode(key.as_bytes(), old)).transpose()?;
        let old_state = known.as_ref().map(|known| &known.state);
        let was_live = old_state.is_some_and(GrantState::is_live);
        let is_live = grant.state.is_live();
        if was_live != is_live {
            self.index(GRANT_BY_SUBJECT.key(keys, tenant, (&grant.subject, id)), is_live);
            self.index(GRANT_BY_SCOPE.key(keys, tenant, (&grant.scope, id)), is_live);
            self.index(GRANT_BY_ROLE.key(keys, tenant, (&grant.role, id)), is_live);
        }
        let listed = known.as_ref().map_or_default(|known| ended_keys(keys, tenant, known));
        self.reindex(&listed, &ended_keys(keys, tenant, grant));
        if was_live && !is_live {
            self.leave_groups(tenant, grant)?;
        }
        // Extending a grant changes its end time.
        let ended = if was_live { known.as_ref().and_then(|known| known.window.end) } else { None };
        let ends = if is_live { grant.window.end } else { None };
        if ended != ends {
            if let Some(end) = ended {
                self.index(END_DUE.key(keys, Global, (end, tenant, id)), false);
            }
            if let Some(end) = ends {
                self.index(END_DUE.key(keys, Global, (end, tenant, id)), true);
            }
        }
        if let Some(start) = grant.window.start {
            let waited = old_state == Some(&GrantState::Scheduled);
            let waits = grant.state == GrantState::Scheduled;
            if waited != waits {
                self.index(START_DUE.key(keys, Global, (start, tenant, id)), waits);
            }
        }
        let new = row::encode(self.revision, grant);
        let removed = if was_live { old.as_deref() } else { None };
        let added = if is_live { Some(&*new) } else { None };
        self.count(tenant, &GRANT.info, &key, removed, added);
        self.replace(Some(tenant), &GRANT.info, key, old.as_deref(), Some(new))
    }
}

/// Returns the rows of the grants whose IDs end the keys in `listed`, in order.
pub(in crate::state) fn listed_grants<E>(
    rows: &dyn Seekable,
    tenant: &TenantId,
    listed: impl Iterator<Item = Result<RawRow, E>>,
) -> Result<impl Iterator<Item = Result<RawRow, StoreError>>, E> {
    let mut ids: Vec<Box<[u8]>> = Vec::new();
    for row in listed {
        ids.extend(suffix(&row?.0).split_inclusive(|byte| *byte == 0).next_back().map(Box::from));
    }
    ids.sort_unstable();
    ids.dedup();
    let table = GRANT.prefix(rows.key_space(), tenant);
    // A cursor steps to a grant that is near, which costs much less than a lookup.
    let mut cursor = rows.cursor(&table, None);
    let mut read = move |id: &[u8]| {
        if cursor.advance(id)? != Some(id) {
            return Ok(None);
        }
        Ok(cursor.value()?.map(|value| ([table.as_bytes(), id].concat().into(), value.into())))
    };
    Ok(ids.into_iter().filter_map(move |id| read(&id).transpose()))
}

fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    row.renamed(|grant: &Grant| {
        let is_theirs = row.is(&grant.subject) || grant.scope == *row.erasure.subject();
        (grant.state.is_live() && is_theirs).then(|| InUse::Grant(row.tenant(), grant.id.clone()))
    })
}

fn renamed(batch: &mut Batch<'_>, tenant: &TenantId, key: &Key, old: &[u8], new: &[u8]) -> Result<(), StoreError> {
    let before: Grant = decode(key.as_bytes(), old)?;
    let after: Grant = decode(key.as_bytes(), new)?;
    if before.state.is_live() {
        batch.count(tenant, &GRANT.info, key, Some(old), Some(new));
    }
    let keys = batch.keys;
    batch.reindex(&ended_keys(keys, tenant, &before), &ended_keys(keys, tenant, &after));
    Ok(())
}
