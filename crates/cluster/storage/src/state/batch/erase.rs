//! Row writes for erasing a subject.

use std::borrow::Cow;

use portcullis_machine::command::EraseSubject;
use portcullis_machine::{Change, Command, Effect, old_rules};
use portcullis_model::{Object, TenantId};

use super::Batch;
use crate::state::erasure::ErasureAction;
use crate::state::keys::{Key, tenant_text};
use crate::state::reads::StoreError;
use crate::state::source::Source;
use crate::state::table::{Global, TableInfo};
use crate::state::tables;
use crate::state::tables::audit::{NAMED, SALT};
use crate::state::tables::cluster::{ERASED, ERASING, ERASURES_BEGUN, NOT_BEFORE, VERSION};
use crate::state::tables::idempotency::IDEMPOTENCY_RECORDS;

impl Batch<'_> {
    /// Records the subject that a change erases, if any, because the change's own record and audit leaf must not
    /// contain the name either.
    pub(super) fn note_erasure(&mut self, change: &Change) -> Result<(), StoreError> {
        for effect in &change.effects {
            let Effect::EraseSubject { subject, rows, last } = effect else { continue };
            let pseudonym = self.stand_in(subject, change.salt)?;
            let erasure = self.reads.erasure_with(subject, pseudonym.clone())?;
            // The step that begins an erasure has no rows.
            if erasure.version() >= old_rules::RESUMED_ERASURE && (*last || rows.is_empty()) {
                let mut begun = self.reads.get(&ERASURES_BEGUN, Global, ())?.unwrap_or_default();
                if *last {
                    begun.remove(&pseudonym);
                } else {
                    begun.insert(pseudonym, (change.revision, change.at));
                }
                self.set(&ERASURES_BEGUN, &begun)?;
            }
            self.erasure = Some(erasure);
        }
        Ok(())
    }

    /// Returns the record of an erasing change with the subject's name, and the row keys that contain it, removed.
    pub(super) fn nameless(&self, change: &Change) -> Result<Option<Change>, StoreError> {
        let nameless = match &self.erasure {
            Some(erasure) => erasure.of(change),
            // The step was refused. A later one renames the subject in this record, but cannot look into row keys.
            None if matches!(change.command, Command::EraseSubject(_)) => {
                (self.reads.get(&VERSION, Global, ())? >= Some(old_rules::DECLARED_ERASURE)).then(|| change.clone())
            }
            None => None,
        };
        let Some(mut nameless) = nameless else { return Ok(None) };
        if let Command::EraseSubject(EraseSubject { rows, .. }) = &mut nameless.command {
            rows.clear();
        }
        for effect in &mut nameless.effects {
            if let Effect::EraseSubject { rows, .. } = effect {
                rows.clear();
            }
        }
        Ok(Some(nameless))
    }

    /// Replaces the subject's name with its pseudonym in those of `rows` that still contain it.
    pub(in crate::state) fn erase(&mut self, subject: &Object, rows: &[Vec<u8>], last: bool) -> Result<(), StoreError> {
        let erasure = self.erasure.clone().expect("INVARIANT: the subject that the change erases was recorded");
        let group = Key::group(self.keys.group);
        for key in rows.iter().map(|row| Key::read(row)).filter(|key| key.begins_with(&group)) {
            let Some(old) = self.reads.raw(&key)?.map(Cow::into_owned) else { continue };
            match self.reads.erasure_action(&erasure, key.as_bytes(), &old)? {
                ErasureAction::Stays
                | ErasureAction::InUse(_)
                | ErasureAction::Reactivate(_)
                | ErasureAction::Unkeep(..) => {}
                ErasureAction::Goes => self.remove(&key, &old)?,
                ErasureAction::Becomes(renamed, new) => {
                    self.rename(&key, &old, renamed, new)?;
                    self.clear_record_salt(&key)?;
                }
            }
        }
        if erasure.version() >= old_rules::DECLARED_ERASURE {
            let mut erasing = self.reads.get(&ERASING, Global, ())?.unwrap_or_default();
            let pseudonym = erasure.stand_in();
            let has_changed = if last { erasing.remove(pseudonym) } else { erasing.insert(pseudonym.clone()) };
            if has_changed {
                self.set(&ERASING, &erasing)?;
            }
        }
        if last {
            let named = NAMED.key(self.keys, Global, &erasure.stand_in().to_string());
            for key in [SALT.key(self.keys, Global, subject), named, NOT_BEFORE.key(self.keys, Global, subject)] {
                if let Some(old) = self.reads.raw(&key)?.map(Cow::into_owned) {
                    self.remove(&key, &old)?;
                }
            }
            let revision = self.revision;
            self.set(&ERASED, &revision)?;
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key, old: &[u8]) -> Result<(), StoreError> {
        let (tenant, table) = owner(key)?;
        if let Some(tenant) = tenant.as_ref()
            && table.tag == IDEMPOTENCY_RECORDS.info.tag
        {
            return self.forget_row(tenant, key.as_bytes(), old);
        }
        if let Some(tenant) = tenant.as_ref()
            && table.tag == tables::idp::SCIM_ENTRY.info.tag
        {
            return self.delete_entry_row(tenant, key.as_bytes(), old);
        }
        self.swap(tenant.as_ref(), table, key.clone(), Some(old), None)
    }

    /// Replaces a row with one that differs only in a name. The old version is not kept in the history.
    fn rename(&mut self, key: &Key, old: &[u8], renamed: Key, new: Vec<u8>) -> Result<(), StoreError> {
        let (tenant, table) = owner(key)?;
        if let Some(tenant) = tenant.as_ref()
            && table.tag == IDEMPOTENCY_RECORDS.info.tag
            && renamed != *key
        {
            self.forget_row(tenant, key.as_bytes(), old)?;
            return self.remember_row(tenant, renamed.as_bytes(), &new);
        }
        if let (Some(tenant), Some(on_rename)) = (&tenant, table.on_rename) {
            on_rename(self, tenant, key, old, &new)?;
        }
        if renamed == *key {
            return self.swap(tenant.as_ref(), table, renamed, Some(old), Some(new));
        }
        self.swap(tenant.as_ref(), table, key.clone(), Some(old), None)?;
        self.swap(tenant.as_ref(), table, renamed, None, Some(new))
    }
}

/// Returns the tenant and table of a row.
fn owner(key: &Key) -> Result<(Option<TenantId>, &'static TableInfo), StoreError> {
    let malformed = || StoreError::malformed(key.as_bytes());
    let table = tables::of(key.as_bytes()).ok_or_else(malformed)?;
    match std::str::from_utf8(tenant_text(key.as_bytes())).map_err(|_| malformed())? {
        "" => Ok((None, table)),
        tenant => Ok((Some(tenant.parse().map_err(|_| malformed())?), table)),
    }
}
