//! Writes the rows of a change, and maintains the history, the state hash and the usage for them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::erasure::Erasure;
use portcullis_machine::{Change, Command};
use portcullis_model::{Revision, TenantId, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;

mod audit;
mod erase;
mod previous;
mod pseudonyms;

pub(super) use audit::is_listed_in_leaf;

use super::audit_record::Previous;
use super::keys::{HISTORY_TAG, Key, Keys};
use super::reads::{Reads, StoreError, WriterState, decode};
use super::row;
use super::source::Source;
use super::sum::Sum;
use super::table::{Global, KeyType, Meter, Scope, Single, Table, TableInfo};
use super::tables::cluster::{CHANGE, STAMP, TIME_RESETS};
use super::tables::relationships::version_by_subject;
use super::tables::tenants::TOTALS;
use super::time_position::TimeResets;
use crate::resident::UsageDelta;

/// Running totals for one tenant, which allow it to be dropped without scanning its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Totals {
    /// The sum of the tenant's row hashes, as [`Sum::to_bytes`].
    pub(super) sum: [u8; 32],
    /// The number of the tenant's idempotency records.
    pub(super) idempotency_record: u64,
}

/// Writes the rows of one change into the pending rows.
pub(super) struct Batch<'a> {
    pub(super) reads: &'a mut Reads,
    pub(super) keys: Keys,
    pub(super) revision: Revision,
    pub(super) totals: BTreeMap<TenantId, Totals>,
    pub(super) sum: Sum,
    /// Whether a move is copying rows, whose earlier versions nobody may read.
    pub(super) is_copying: bool,
    /// The subject that the change erases, if any.
    erasure: Option<Erasure>,
    /// The rows that the current effect has replaced.
    replaced: previous::Replaced,
    /// The values that the change has replaced.
    previous: Previous,
}

impl<'a> Batch<'a> {
    pub(super) fn new(reads: &'a mut Reads, revision: Revision, sum: Sum) -> Self {
        Self {
            keys: reads.keys,
            reads,
            revision,
            totals: BTreeMap::new(),
            sum,
            is_copying: false,
            erasure: None,
            replaced: previous::Replaced::default(),
            previous: Vec::new(),
        }
    }

    /// Writes the rows of a change, its record included.
    pub(super) fn change(&mut self, change: &Change) -> Result<(), StoreError> {
        self.note_succession(change)?;
        self.note_erasure(change)?;
        for (position, effect) in (0..).zip(&change.effects) {
            self.effect(effect)?;
            self.note_previous(position, effect)?;
        }
        self.note_store_changes(change)?;
        self.clear_backlogs(change)?;
        let is_reset = matches!(change.command, Command::ResetTime(_))
            && change.resets_time(Timestamp(self.reads.get(&STAMP, Global, ())?.unwrap_or_default()));
        self.set(&STAMP, &change.at.0)?;
        if is_reset {
            let resets = TimeResets::read(self.reads)?.with(change);
            self.set(&TIME_RESETS, &resets)?;
        }
        let nameless = self.nameless(change)?;
        self.put(&CHANGE, Global, change.revision, nameless.as_ref().unwrap_or(change))
    }

    /// Clears one slice of each backlog for an expiry without items. An erasure clears all, because they contain names.
    fn clear_backlogs(&mut self, change: &Change) -> Result<(), StoreError> {
        if self.erasure.is_some() {
            while self.clear_stale_dues()? {}
            while self.compact_slice()? {}
        } else if matches!(&change.command, Command::ExpireRelationships(it) if it.due.is_empty()) {
            self.clear_stale_dues()?;
            self.compact_slice()?;
        }
        Ok(())
    }

    /// Keeps a change for the archive if its record is not enough to replay it: it is an erasure, or its version, which selects the
    /// form of its audit leaf, is not the one that was active before it.
    pub(super) fn keep_if_irregular(&mut self, change: &Change, version: u32, active: u32) -> Result<(), StoreError> {
        if self.erasure.is_some() || version != active { self.keep_original(change, Some(version)) } else { Ok(()) }
    }

    /// Finishes the change by writing the tenant totals, and returns the state hash.
    pub(super) fn finish(mut self) -> Sum {
        for (tenant, totals) in std::mem::take(&mut self.totals) {
            let key = TOTALS.key(self.keys, &tenant, ());
            self.write(key, Some(row::encode(self.revision, &totals)));
            // The stored usage names the new hash, even if it is the same.
            self.ahead().turnovers.entry(tenant).or_default();
        }
        self.sum
    }

    /// Writes a row that is local to this replica.
    pub(super) fn meta<V: Serialize + DeserializeOwned>(&mut self, single: &Single<V>, value: &V) {
        self.write(single.key(self.keys, Global, ()), Some(row::encode(self.revision, value)));
    }

    /// Writes a replicated single value.
    pub(super) fn set<V: Serialize + DeserializeOwned>(
        &mut self,
        single: &Single<V>,
        value: &V,
    ) -> Result<(), StoreError> {
        self.put(single, Global, (), value)
    }

    pub(super) fn put<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &mut self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
        value: &V,
    ) -> Result<(), StoreError> {
        self.put_or_delete(table, scope, key, Some(value))
    }

    pub(super) fn delete<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &mut self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
    ) -> Result<(), StoreError> {
        self.put_or_delete(table, scope, key, None)
    }

    pub(super) fn put_or_delete<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &mut self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
        value: Option<&V>,
    ) -> Result<(), StoreError> {
        let key = table.key(self.keys, scope, key);
        let old = if table.info.is_written_once { None } else { self.reads.raw(&key)?.map(Cow::into_owned) };
        let value = value.map(|value| row::encode(self.revision, value));
        self.replace(S::tenant(scope), &table.info, key, old.as_deref(), value)
    }

    /// Writes or deletes a secondary index row.
    pub(super) fn index(&mut self, key: Key, present: bool) {
        self.write(key, present.then(Vec::new));
    }

    /// Deletes the index keys that are only in `old` and writes those that are only in `new`.
    pub(super) fn reindex(&mut self, old: &BTreeSet<Key>, new: &BTreeSet<Key>) {
        for key in old.difference(new) {
            self.index(key.clone(), false);
        }
        for key in new.difference(old) {
            self.index(key.clone(), true);
        }
    }

    /// Replaces a row that has already been read. The old version moves to the history and is subtracted from the state
    /// hash.
    pub(super) fn replace(
        &mut self,
        tenant: Option<&TenantId>,
        table: &TableInfo,
        key: Key,
        old: Option<&[u8]>,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        if self.is_copying {
            return self.swap(tenant, table, key, old, value);
        }
        if let Some(old) = old {
            self.replaced.push(&key, old);
        }
        if let Some(old) = old
            && table.keeps_history()
        {
            let created = row::revision(old).map_err(|error| StoreError::damaged(&key, error))?;
            // A version written by this same change was never visible, so it needs no history.
            if created < self.revision {
                self.write_version(key.version(created, self.revision), Some(old.to_vec()));
            }
        }
        self.swap(tenant, table, key, old, value)
    }

    /// Replaces a row without keeping the old version in the history.
    pub(super) fn swap(
        &mut self,
        tenant: Option<&TenantId>,
        table: &TableInfo,
        key: Key,
        old: Option<&[u8]>,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        if let Some(old) = old
            && self.erasure.is_some()
            && table.tag == CHANGE.info.tag
        {
            self.keep_original(&decode(key.as_bytes(), old)?, None)?;
        }
        if table.is_hashed() {
            let gone = old.map_or_default(|old| Sum::of_row(key.as_bytes(), old));
            let new = value.as_ref().map_or_default(|new| Sum::of_row(key.as_bytes(), new));
            self.sum = self.sum.minus(gone).plus(new);
            if let Some(tenant) = tenant {
                let totals = self.totals(tenant)?;
                totals.sum = Sum::from_bytes(totals.sum).minus(gone).plus(new).to_bytes();
            }
        }
        // Grant usage is accounted for by the caller, which knows whether the grant has ended.
        if let Some(tenant) = tenant
            && table.meter != Meter::LiveGrant
        {
            self.count(tenant, table, &key, old, value.as_deref());
        }
        if table.tag == HISTORY_TAG {
            self.write_version(key, value);
        } else {
            self.write(key, value);
        }
        Ok(())
    }

    /// Writes or deletes a history row, together with its index entry.
    pub(super) fn write_version(&mut self, key: Key, value: Option<Vec<u8>>) {
        if let Some(by_subject) = version_by_subject(key.as_bytes()) {
            self.index(by_subject, value.is_some());
        }
        self.write(key, value);
    }

    /// Updates the tenant's usage for a removed row and an added row.
    pub(super) fn count(
        &mut self,
        tenant: &TenantId,
        table: &TableInfo,
        key: &Key,
        gone: Option<&[u8]>,
        come: Option<&[u8]>,
    ) {
        let measured = |row: Option<&[u8]>| row.map_or_default(|row| table.measure(key.as_bytes(), row));
        let gone = measured(gone);
        let come = measured(come);
        if gone == come {
            return;
        }
        let turnovers = &mut self.ahead().turnovers;
        if !turnovers.contains_key(tenant) {
            turnovers.insert(tenant.clone(), UsageDelta::default());
        }
        let turnover = turnovers.get_mut(tenant).expect("INVARIANT: it was just inserted");
        *turnover = UsageDelta { gained: turnover.gained.plus(come), lost: turnover.lost.plus(gone) };
    }

    pub(super) fn totals(&mut self, tenant: &TenantId) -> Result<&mut Totals, StoreError> {
        if !self.totals.contains_key(tenant) {
            let stored = self.reads.get(&TOTALS, tenant, ())?;
            self.totals.insert(tenant.clone(), stored.unwrap_or_default());
        }
        Ok(self.totals.get_mut(tenant).expect("INVARIANT: the totals were just inserted"))
    }

    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.ahead().pending.put(key, value);
    }

    pub(super) fn ahead(&mut self) -> &mut WriterState {
        self.reads.ahead.as_mut().expect("INVARIANT: only the owner of the store writes")
    }
}
