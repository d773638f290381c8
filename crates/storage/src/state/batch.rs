//! Translates effects into row writes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use portcullis_machine::erasure::Erasure;
use portcullis_machine::{Change, Effect, IdempotencyRecordKey, Remembered, WebhookEffect};
use portcullis_model::{
    Grant, GrantState, Lock, LockId, Relationship, Revision, Role, TenantId, Timestamp, Tuple, WebhookId,
};

mod audit;
mod elevated;
mod erase;
mod pseudonyms;

use super::compaction;
use super::keys::{Key, Keys, Table};
use super::measure::measure;
use super::moment::TimeResets;
use super::reads::{Reads, StoreError, WriterState, qualifier};
use super::row;
use super::sum::Sum;
use crate::resident::UsageDelta;

/// Running totals for one tenant, which allow it to be dropped without scanning its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Totals {
    /// The sum of the tenant's row hashes, as [`Sum::to_bytes`].
    pub(super) sum: [u8; 32],
    /// The number of the tenant's idempotency records.
    pub(super) remembered: u64,
}

/// Writes the rows of one change into the pending rows.
pub(super) struct Batch<'a> {
    reads: &'a mut Reads,
    keys: Keys,
    revision: Revision,
    totals: BTreeMap<TenantId, Totals>,
    sum: Sum,
    /// The subject that the change erases, if any.
    erasure: Option<Erasure>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(reads: &'a mut Reads, revision: Revision, sum: Sum) -> Self {
        Self { keys: reads.keys, reads, revision, totals: BTreeMap::new(), sum, erasure: None }
    }

    /// Writes the rows of a change, its record included.
    pub(super) fn change(&mut self, change: &Change) -> Result<(), StoreError> {
        self.note_erasure(change)?;
        for effect in &change.effects {
            self.effect(effect)?;
        }
        self.put(None, Table::Cluster, self.keys.global(Table::Cluster).text("stamp"), &change.at.0)?;
        if change.resets_time() {
            let resets = TimeResets::read(self.reads)?.with(change);
            self.put(None, Table::Cluster, self.keys.time_resets(), &resets)?;
        }
        let nameless = self.nameless(change);
        self.put(None, Table::Change, self.keys.change(change.revision), nameless.as_ref().unwrap_or(change))
    }

    /// Finishes the change by writing the tenant totals and the state hash.
    pub(super) fn finish(mut self) -> Sum {
        for (tenant, totals) in std::mem::take(&mut self.totals) {
            let key = self.keys.of(&tenant, Table::Totals);
            self.write(key, Some(row::encode(self.revision, &totals)));
        }
        let sum = self.sum.to_bytes();
        self.meta("sum", &sum);
        self.sum
    }

    /// Writes a row that is local to this replica.
    pub(super) fn meta<T: serde::Serialize>(&mut self, name: &str, value: &T) {
        let key = self.keys.global(Table::Meta).text(name);
        self.write(key, Some(row::encode(self.revision, value)));
    }

    fn effect(&mut self, effect: &Effect) -> Result<(), StoreError> {
        let keys = self.keys;
        match effect {
            Effect::Cluster(cluster) => self.put(None, Table::Cluster, keys.global(Table::Cluster).text("id"), cluster),
            Effect::ActiveVersion(version) => {
                self.put(None, Table::Cluster, keys.global(Table::Cluster).text("version"), version)
            }
            Effect::Leases(leases) => {
                self.put(None, Table::Cluster, keys.global(Table::Cluster).text("leases"), leases)
            }
            Effect::Trust(trust) => self.put(None, Table::Cluster, keys.global(Table::Cluster).text("trust"), trust),
            Effect::SigningKeys(signing) => self.put(None, Table::Cluster, keys.signing_keys(), signing),
            Effect::LeaderPreference(regions) => self.put(None, Table::Cluster, keys.leader_preference(), regions),
            Effect::WitnessHead(head) => self.put(None, Table::WitnessedHead, keys.witnessed_head(&head.log), head),
            Effect::PutNotBefore { subject, time } => self.put(None, Table::NotBefore, keys.not_before(subject), time),
            Effect::RightsReduced(revision) => self.put(None, Table::Cluster, keys.rights_reduced(), revision),
            Effect::HoldingsReduced(tenant, revision) => {
                self.put(Some(tenant), Table::Cluster, keys.holdings_reduced(tenant), revision)
            }
            Effect::HistoryFloor(floor) => {
                for key in compaction::outdated(self.reads, *floor)? {
                    self.write(key, None);
                }
                self.put(None, Table::Cluster, keys.history_floor(), floor)
            }
            Effect::EraseSubject { subject, rows, last } => self.erase(subject, rows, *last),
            Effect::AdmitNode(node) => self.put(None, Table::AdmittedNode, keys.admitted(*node), &()),
            Effect::RetireNode(node) => self.put(None, Table::RetiredNode, keys.retired(*node), &()),
            Effect::PutTenant(tenant) => {
                // An existing tenant keeps its totals, as it keeps its rows.
                self.totals(&tenant.id)?;
                self.put(None, Table::Tenant, keys.tenant(&tenant.id), tenant)
            }
            Effect::DropTenant(tenant) => self.drop_tenant(tenant),
            Effect::PutRole { tenant, role } => self.put_role(tenant, role),
            Effect::DeleteRole { tenant, role } => {
                if let Some(old) = self.reads.get::<Role>(&keys.role(tenant, role))? {
                    self.heirs(tenant, &old, false);
                }
                self.delete(tenant, Table::Role, keys.role(tenant, role))
            }
            Effect::PutGrant { tenant, grant } => self.put_grant(tenant, grant),
            Effect::PutRelationship { tenant, relationship } => {
                self.write_tuple(tenant, relationship, Some((row::encode(self.revision, &()), None)))
            }
            Effect::PutTuple { tenant, tuple } => self.put_tuple(tenant, tuple),
            Effect::PutSchema { tenant, schema } => self.put(Some(tenant), Table::Schema, keys.schema(tenant), schema),
            Effect::DeleteRelationship { tenant, relationship } => self.write_tuple(tenant, relationship, None),
            Effect::PutLock { tenant, lock } => self.put_lock(tenant, lock),
            Effect::DeleteLock { tenant, id, .. } => self.delete_lock(tenant, id),
            Effect::PutRisk { tenant, risk } => {
                self.put(Some(tenant), Table::Risk, keys.risk(tenant, &risk.subject), risk)
            }
            Effect::DeleteRisk { tenant, subject } => self.delete(tenant, Table::Risk, keys.risk(tenant, subject)),
            Effect::PutQuotas { tenant, quotas } => self.put(Some(tenant), Table::Quotas, keys.quotas(tenant), quotas),
            Effect::Elevation { tenant, put } => self.elevation(tenant, put),
            Effect::Webhook { tenant, id, effect } => self.change_webhook(tenant, id, effect),
            // An alert is stored only in the change record and the audit leaf.
            Effect::Alert { .. } => Ok(()),
            Effect::Remember { tenant, caller, key, remembered } => {
                let memory = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                self.remember(&memory, remembered)
            }
            Effect::Forget { tenant, caller, key, revision } => {
                let memory = IdempotencyRecordKey { tenant: tenant.clone(), caller: caller.clone(), key: key.clone() };
                self.forget(&memory, *revision)
            }
        }
    }

    fn put_role(&mut self, tenant: &TenantId, role: &Role) -> Result<(), StoreError> {
        let key = self.keys.role(tenant, &role.id);
        if let Some(old) = self.reads.get::<Role>(&key)? {
            self.heirs(tenant, &old, false);
        }
        self.heirs(tenant, role, true);
        self.put(Some(tenant), Table::Role, key, role)
    }

    fn heirs(&mut self, tenant: &TenantId, role: &Role, present: bool) {
        for inherited in &role.inherits {
            self.index(self.keys.role_heirs(tenant, inherited).text(role.id.as_str()), present);
        }
    }

    fn put_lock(&mut self, tenant: &TenantId, lock: &Lock) -> Result<(), StoreError> {
        if let Some(end) = lock.end {
            self.index(self.keys.lock_due(end, tenant, &lock.id), true);
        }
        self.put(Some(tenant), Table::Lock, self.keys.lock(tenant, &lock.id), lock)
    }

    fn delete_lock(&mut self, tenant: &TenantId, id: &LockId) -> Result<(), StoreError> {
        let key = self.keys.lock(tenant, id);
        if let Some(end) = self.reads.get::<Lock>(&key)?.and_then(|lock| lock.end) {
            self.index(self.keys.lock_due(end, tenant, id), false);
        }
        self.delete(tenant, Table::Lock, key)
    }

    fn put_grant(&mut self, tenant: &TenantId, grant: &Grant) -> Result<(), StoreError> {
        let keys = self.keys;
        let key = keys.grant(tenant, &grant.id);
        let old = self.reads.raw(&key)?.map(Cow::into_owned);
        let known = match &old {
            Some(old) => Some(row::decode::<Grant>(old).map_err(|error| StoreError::damaged(&key, error))?),
            None => None,
        };
        let old_state = known.as_ref().map(|known| &known.state);
        let (was_live, is_live) = (old_state.is_some_and(GrantState::is_live), grant.state.is_live());
        if was_live != is_live {
            let id = grant.id.as_str();
            self.index(keys.grants_by_subject(tenant, &grant.subject).text(id), is_live);
            self.index(keys.grants_by_scope(tenant, &grant.scope).text(id), is_live);
            self.index(keys.grants_by_role(tenant, &grant.role).text(id), is_live);
        }
        if was_live && !is_live {
            self.leave_groups(tenant, grant)?;
        }
        // Extending a grant changes its end time.
        let due = |live: bool, end: Option<Timestamp>| end.filter(|_| live);
        let ended = due(was_live, known.as_ref().and_then(|known| known.window.end));
        let ends = due(is_live, grant.window.end);
        for (end, is_due) in [(ended, false), (ends, true)] {
            if let Some(end) = end.filter(|_| ended != ends) {
                self.index(keys.due(Table::EndDue, end, tenant, &grant.id), is_due);
            }
        }
        if let Some(start) = grant.window.start {
            let (waited, waits) = (old_state == Some(&GrantState::Scheduled), grant.state == GrantState::Scheduled);
            if waited != waits {
                self.index(keys.due(Table::StartDue, start, tenant, &grant.id), waits);
            }
        }
        let new = row::encode(self.revision, grant);
        let (gone, come) = (old.as_deref().filter(|_| was_live), Some(&*new).filter(|_| is_live));
        self.count(tenant, Table::Grant, &key, gone, come);
        self.replace_old(Some(tenant), Table::Grant, key, old.as_deref(), Some(new))
    }

    fn put_tuple(&mut self, tenant: &TenantId, tuple: &Tuple) -> Result<(), StoreError> {
        let Tuple { relationship, qualifier } = tuple;
        self.write_tuple(tenant, relationship, Some((row::encode(self.revision, qualifier), qualifier.expires)))
    }

    /// Writes a relationship and its expiry index entry, replacing any stored version. Deletes them if `new` is `None`.
    fn write_tuple(
        &mut self,
        tenant: &TenantId,
        relationship: &Relationship,
        new: Option<(Vec<u8>, Option<Timestamp>)>,
    ) -> Result<(), StoreError> {
        let (keys, key) = (self.keys, self.keys.tuple(tenant, relationship));
        let old = self.reads.tuple_row(tenant, relationship, &key)?;
        if let Some(old) = &old
            && let Some(expired) = qualifier(key.as_bytes(), old)?.expires
        {
            self.index(keys.tuple_due(expired, tenant, relationship), false);
        }
        self.index(keys.tuple_by_subject(tenant, relationship), new.is_some());
        let (value, expires) = new.unzip();
        if let Some(expires) = expires.flatten() {
            self.index(keys.tuple_due(expires, tenant, relationship), true);
        }
        self.replace_old(Some(tenant), Table::Tuple, key, old.as_deref(), value)
    }

    fn change_webhook(&mut self, tenant: &TenantId, id: &WebhookId, effect: &WebhookEffect) -> Result<(), StoreError> {
        let (keys, of) = (self.keys, Some(tenant));
        match effect {
            WebhookEffect::Put(webhook) => self.put(of, Table::Webhook, keys.webhook(tenant, id), webhook),
            WebhookEffect::Told(progress) => {
                self.put(of, Table::WebhookProgress, keys.webhook_progress(tenant, id), progress)
            }
            WebhookEffect::PutLetter(letter) => {
                self.put(of, Table::DeadLetter, keys.dead_letter(tenant, id, letter.place), letter)
            }
            WebhookEffect::DeleteLetter(place) => {
                self.delete(tenant, Table::DeadLetter, keys.dead_letter(tenant, id, *place))
            }
            WebhookEffect::Delete => {
                let letters = self.reads.rows(&keys.dead_letters(tenant, id));
                let letters: Vec<Key> = letters.map(|row| Ok(Key::read(&row?.0))).collect::<Result<_, StoreError>>()?;
                for letter in letters {
                    self.delete(tenant, Table::DeadLetter, letter)?;
                }
                self.delete(tenant, Table::WebhookProgress, keys.webhook_progress(tenant, id))?;
                self.delete(tenant, Table::Webhook, keys.webhook(tenant, id))
            }
        }
    }

    fn remember(&mut self, memory: &IdempotencyRecordKey, remembered: &Remembered) -> Result<(), StoreError> {
        let key = self.keys.remembered(memory);
        match self.reads.get::<Remembered>(&key)? {
            Some(old) => {
                self.ahead().oldest.changes(memory);
                self.index(self.keys.remembered_by_age(memory, old.revision), false);
            }
            None => self.totals(&memory.tenant)?.remembered += 1,
        }
        self.index(self.keys.remembered_by_age(memory, remembered.revision), true);
        self.put(Some(&memory.tenant), Table::Remembered, key, remembered)
    }

    fn forget(&mut self, memory: &IdempotencyRecordKey, revision: Revision) -> Result<(), StoreError> {
        self.ahead().oldest.changes(memory);
        self.index(self.keys.remembered_by_age(memory, revision), false);
        let totals = self.totals(&memory.tenant)?;
        totals.remembered = totals.remembered.saturating_sub(1);
        self.delete(&memory.tenant, Table::Remembered, self.keys.remembered(memory))
    }

    fn drop_tenant(&mut self, tenant: &TenantId) -> Result<(), StoreError> {
        let dropped = *self.totals(tenant)?;
        self.totals.remove(tenant);
        self.sum = self.sum.minus(Sum::from_bytes(dropped.sum));
        self.ahead().oldest.drop_tenant(tenant);
        // The due-index entries for its grants, locks and relationships are outside the tenant's key range.
        for (family, at, grant) in self.reads.dues_of(tenant)? {
            self.index(self.keys.due(family, at, tenant, &grant), false);
        }
        for lock in self.reads.locks_of(tenant)? {
            if let Some(end) = lock.end {
                self.index(self.keys.lock_due(end, tenant, &lock.id), false);
            }
        }
        for key in self.reads.tuple_dues_of(tenant)? {
            self.index(key, false);
        }
        for key in self.reads.request_dues_of(tenant)?.into_iter().chain(self.reads.access_review_dues_of(tenant)?) {
            self.index(key, false);
        }
        let range = Key::tenant(self.keys.group, tenant);
        self.ahead().pending.drop_all(range);
        let key = self.keys.tenant(tenant);
        if let Some(old) = self.reads.raw(&key)? {
            self.sum = self.sum.minus(Sum::of_row(key.as_bytes(), &old));
        }
        self.write(key, None);
        Ok(())
    }

    /// Writes or deletes a secondary index row.
    fn index(&mut self, key: Key, present: bool) {
        self.write(key, present.then(Vec::new));
    }

    fn put<T: serde::Serialize>(
        &mut self,
        tenant: Option<&TenantId>,
        family: Table,
        key: Key,
        value: &T,
    ) -> Result<(), StoreError> {
        self.replace(tenant, family, key, Some(row::encode(self.revision, value)))
    }

    fn delete(&mut self, tenant: &TenantId, family: Table, key: Key) -> Result<(), StoreError> {
        self.replace(Some(tenant), family, key, None)
    }

    /// Replaces a row. The old version moves to the history and is subtracted from the state hash.
    fn replace(
        &mut self,
        tenant: Option<&TenantId>,
        family: Table,
        key: Key,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        let old = if family.is_written_once() { None } else { self.reads.raw(&key)?.map(Cow::into_owned) };
        self.replace_old(tenant, family, key, old.as_deref(), value)
    }

    /// Like `replace`, for a row that has already been read.
    fn replace_old(
        &mut self,
        tenant: Option<&TenantId>,
        family: Table,
        key: Key,
        old: Option<&[u8]>,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        if let (Some(old), Some(tenant), true) = (old, tenant, family.keeps_history()) {
            let created = row::revision(old).map_err(|error| StoreError::damaged(&key, error))?;
            // A version written by this same change was never visible, so it needs no history.
            if created < self.revision {
                self.write(self.keys.history(tenant, &key, created, self.revision), Some(old.to_vec()));
            }
        }
        self.swap(tenant, family, key, old, value)
    }

    /// Replaces a row without keeping the old version in the history.
    fn swap(
        &mut self,
        tenant: Option<&TenantId>,
        family: Table,
        key: Key,
        old: Option<&[u8]>,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        if family.is_hashed() {
            let gone = old.map(|old| Sum::of_row(key.as_bytes(), old)).unwrap_or_default();
            let new = value.as_ref().map(|new| Sum::of_row(key.as_bytes(), new)).unwrap_or_default();
            self.sum = self.sum.minus(gone).plus(new);
            if let Some(tenant) = tenant {
                let totals = self.totals(tenant)?;
                totals.sum = Sum::from_bytes(totals.sum).minus(gone).plus(new).to_bytes();
            }
        }
        // Grant usage is accounted for by the caller, which knows whether the grant has ended.
        if let Some(tenant) = tenant.filter(|_| family != Table::Grant) {
            self.count(tenant, family, &key, old, value.as_deref());
        }
        self.write(key, value);
        Ok(())
    }

    /// Updates the tenant's usage for a removed row and an added row.
    fn count(&mut self, tenant: &TenantId, family: Table, key: &Key, gone: Option<&[u8]>, come: Option<&[u8]>) {
        let measured = |row: Option<&[u8]>| row.map(|row| measure(family, key.as_bytes(), row)).unwrap_or_default();
        let (gone, come) = (measured(gone), measured(come));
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

    fn totals(&mut self, tenant: &TenantId) -> Result<&mut Totals, StoreError> {
        if !self.totals.contains_key(tenant) {
            let stored = self.reads.get::<Totals>(&self.keys.of(tenant, Table::Totals))?;
            self.totals.insert(tenant.clone(), stored.unwrap_or_default());
        }
        Ok(self.totals.get_mut(tenant).expect("INVARIANT: the totals were just inserted"))
    }

    fn write(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.ahead().pending.put(key, value);
    }

    fn ahead(&mut self) -> &mut WriterState {
        self.reads.ahead.as_mut().expect("INVARIANT: only the owner of the store writes")
    }
}
