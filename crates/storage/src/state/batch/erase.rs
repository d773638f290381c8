//! Row writes for erasing a subject.

use std::borrow::Cow;

use portcullis_machine::command::EraseSubject;
use portcullis_machine::erasure::Erasure;
use portcullis_machine::{Change, Command, Effect, IdempotencyRecordKey, Remembered};
use portcullis_model::{AccessRequest, Entitlement, Grant, Lock, Object, TenantId};

use super::Batch;
use crate::codec::DecodeError;
use crate::state::erasure::ErasureAction;
use crate::state::historical::decode;
use crate::state::keys::{Key, Table, texts};
use crate::state::reads::StoreError;

impl Batch<'_> {
    /// Records the subject that a change erases, if any, because the change's own record and audit leaf must not
    /// contain the name either.
    pub(super) fn note_erasure(&mut self, change: &Change) -> Result<(), StoreError> {
        for effect in &change.effects {
            if let Effect::EraseSubject { subject, .. } = effect {
                let stand_in = self.stand_in(subject, change.salt)?;
                self.erasure = Some(Erasure::new(subject.clone(), stand_in));
            }
        }
        Ok(())
    }

    /// Returns the record of an erasing change with the subject's name, and the row keys that contain it, removed.
    pub(super) fn nameless(&self, change: &Change) -> Option<Change> {
        let mut nameless = self.erasure.as_ref()?.of(change)?;
        if let Command::EraseSubject(EraseSubject { rows, .. }) = &mut nameless.command {
            rows.clear();
        }
        for effect in &mut nameless.effects {
            if let Effect::EraseSubject { rows, .. } = effect {
                rows.clear();
            }
        }
        Some(nameless)
    }

    /// Replaces the subject's name with its pseudonym in those of `rows` that still contain it.
    pub(super) fn erase(&mut self, subject: &Object, rows: &[Vec<u8>], last: bool) -> Result<(), StoreError> {
        let erasure = self.erasure.clone().expect("INVARIANT: whom a change erases was noted");
        let group = Key::group(self.keys.group);
        for key in rows.iter().map(|row| Key::read(row)).filter(|key| key.begins_with(&group)) {
            let Some(old) = self.reads.raw(&key)?.map(Cow::into_owned) else { continue };
            match self.reads.fate(&erasure, key.as_bytes(), &old)? {
                ErasureAction::Stays | ErasureAction::InUse(_) => {}
                ErasureAction::Goes => self.remove(&key, &old)?,
                ErasureAction::Becomes(renamed, new) => self.rename((&key, &old), (renamed, new))?,
            }
        }
        if last {
            let (salt, named) = (self.keys.salt_of(subject), self.keys.named(&erasure.stand_in().to_string()));
            for key in [salt, named, self.keys.not_before(subject)] {
                if let Some(old) = self.reads.raw(&key)?.map(Cow::into_owned) {
                    self.remove(&key, &old)?;
                }
            }
            let (key, revision) = (self.keys.erased(), self.revision);
            self.put(None, Table::Cluster, key, &revision)?;
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key, old: &[u8]) -> Result<(), StoreError> {
        let (tenant, family) = self.owner(key)?;
        if let (Table::Remembered, Some(tenant)) = (family, &tenant) {
            let remembered: Remembered = decode(key.as_bytes(), old)?;
            return self.forget(&self.memory(tenant, key)?, remembered.revision);
        }
        self.swap(tenant.as_ref(), family, key.clone(), Some(old), None)
    }

    /// Replaces a row with one that differs only in a name. The old version is not kept in the history.
    fn rename(&mut self, (key, old): (&Key, &[u8]), (renamed, new): (Key, Vec<u8>)) -> Result<(), StoreError> {
        let (tenant, family) = self.owner(key)?;
        if let Some(tenant) = &tenant {
            self.follow(tenant, family, key, (old, &new))?;
        }
        if renamed == *key {
            return self.swap(tenant.as_ref(), family, renamed, Some(old), Some(new));
        }
        self.swap(tenant.as_ref(), family, key.clone(), Some(old), None)?;
        self.swap(tenant.as_ref(), family, renamed, None, Some(new))
    }

    /// Updates the usage, indexes and caches that are derived from a renamed row.
    fn follow(
        &mut self,
        tenant: &TenantId,
        family: Table,
        key: &Key,
        (old, new): (&[u8], &[u8]),
    ) -> Result<(), StoreError> {
        let at = key.as_bytes();
        if family == Table::Grant && decode::<Grant>(at, old)?.state.is_live() {
            self.count(tenant, family, key, Some(old), Some(new));
        }
        if family == Table::AccessRequest {
            let (old, new): (AccessRequest, AccessRequest) = (decode(at, old)?, decode(at, new)?);
            let entitlement = self.keys.entitlement(tenant, &old.entitlement);
            let entitlement: Option<Entitlement> = self.reads.get(&entitlement)?;
            let lists = |request| self.keys.lists_of(tenant, request, entitlement.as_ref());
            let (old, new) = (lists(&old), lists(&new));
            self.move_between(&old, &new);
        }
        if family == Table::Remembered {
            let memory = self.memory(tenant, key)?;
            self.ahead().oldest.changes(&memory);
        }
        if family == Table::Lock {
            let lock: Lock = decode(at, new)?;
            if let Some(resident) = &mut self.ahead().resident {
                resident.put_lock(tenant, &lock);
            }
        }
        Ok(())
    }

    fn memory(&self, tenant: &TenantId, key: &Key) -> Result<IdempotencyRecordKey, StoreError> {
        let damaged = || StoreError::damaged(key, DecodeError::Empty);
        let skip = self.keys.of(tenant, Table::Remembered).as_bytes().len();
        let [caller, name] = texts(key.as_bytes(), skip)[..] else { return Err(damaged()) };
        let (Ok(caller), Ok(name)) = (caller.parse(), name.parse()) else { return Err(damaged()) };
        Ok(IdempotencyRecordKey { tenant: tenant.clone(), caller, key: name })
    }

    /// Returns the tenant and table of a row.
    fn owner(&self, key: &Key) -> Result<(Option<TenantId>, Table), StoreError> {
        let family = Table::of(key.as_bytes()).ok_or_else(|| StoreError::damaged(key, DecodeError::Empty))?;
        if key.begins_with(&self.keys.global(family)) {
            return Ok((None, family));
        }
        let group = Key::group(self.keys.group).as_bytes().len();
        let tenant = texts(key.as_bytes(), group).first().and_then(|tenant| tenant.parse().ok());
        Ok((Some(tenant.ok_or_else(|| StoreError::damaged(key, DecodeError::Empty))?), family))
    }
}
