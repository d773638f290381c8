//! Erases the reasons of access review decisions about a subject's grants.
//!
//! A decision names only its grant, so a search for the subject's name does not find it.

use memchr::memmem;
use portcullis_audit::Leaf;
use portcullis_machine::elevation::{Elevation, Put};
use portcullis_machine::erasure::{Erasure, Personal, names};
use portcullis_machine::{Change, Command, Effect, old_rules};
use portcullis_model::{GrantId, Object, ReviewedGrant, Revision, TenantId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::erasure::{ErasureAction, Row};
use super::keys::{self, Key, suffix};
use super::reads::{Reads, StoreError, decode};
use super::source::Source;
use super::table::Global;
use super::tables::access_reviews::REVIEWED_GRANT;
use super::tables::cluster::{CHANGE, HISTORY};
use super::tables::grants::GRANT;

/// Returns whether a row is a reviewed grant, or an earlier version of one.
pub(super) fn is_decision(key: &[u8]) -> bool {
    let tag = keys::tag(key);
    let original = if tag == Some(HISTORY.info.tag) { suffix(key).first().copied() } else { tag };
    original == Some(REVIEWED_GRANT.info.tag)
}

/// Returns whether the record of a leaf may contain decisions.
pub(super) fn may_have_decisions(leaf: &[u8]) -> bool {
    [r#""DecideAccessReview""#, r#""ImportRecords""#].iter().any(|name| memmem::find(leaf, name.as_bytes()).is_some())
}

impl Reads {
    /// Returns the key of a leaf's record if that has decisions and an erasure changes it, and the bytes read to find out.
    pub(super) fn decision_record(
        &self,
        erasure: &Erasure,
        key: &[u8],
        value: &[u8],
    ) -> Result<(Option<Key>, usize), StoreError> {
        if !may_have_decisions(value) {
            return Ok((None, 0));
        }
        let leaf = Leaf::from_bytes(&decode::<Vec<u8>>(key, value)?).map_err(|_| StoreError::malformed(key))?;
        let record = CHANGE.key(self.keys, Global, Revision(leaf.revision));
        let Some(stored) = self.raw(&record)? else { return Ok((None, 0)) };
        let is_changed = self.erasure_action(erasure, record.as_bytes(), &stored)? != ErasureAction::Stays;
        let bytes = stored.len();
        Ok((is_changed.then_some(record), bytes))
    }

    /// Returns a change record with the subject erased, or `None` if nothing in it is about the subject.
    pub(super) fn erased_change(&self, erasure: &Erasure, change: &Change) -> Result<Option<Change>, StoreError> {
        Ok(erased(erasure, change, &self.reviewed_names(change)?))
    }

    /// Returns the holders and scopes of the grants for which a change records a decision with a reason.
    pub(super) fn reviewed_names(&self, change: &Change) -> Result<Vec<Object>, StoreError> {
        let mut all = Vec::new();
        for effect in &change.effects {
            if let Effect::Elevation { tenant, put: Put::ReviewedGrant(item) } = effect {
                all.extend(self.names_of_item(tenant, item)?);
            }
        }
        // A refused decision has no effects.
        if let Command::Elevate(Elevation::DecideReview(decision)) = &change.command
            && change.reason.is_some()
        {
            for grant in &decision.grants {
                all.extend(self.names_of_grant(&change.tenant, grant)?);
            }
        }
        Ok(all)
    }

    fn names_of_item(&self, tenant: &TenantId, item: &ReviewedGrant) -> Result<Vec<Object>, StoreError> {
        if item.decision.as_ref().is_none_or(|decision| decision.reason.is_none()) {
            return Ok(Vec::new());
        }
        self.names_of_grant(tenant, &item.grant)
    }

    fn names_of_grant(&self, tenant: &TenantId, id: &GrantId) -> Result<Vec<Object>, StoreError> {
        let grant = self.get(&GRANT, tenant, id)?;
        Ok(grant.into_iter().flat_map(|grant| names((grant.subject, grant.scope))).collect())
    }
}

pub(super) fn erase_change(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let erased = row.reads.erased_change(row.erasure, &decode(row.key, row.value)?)?;
    erased.map_or(Ok(ErasureAction::Stays), |change| row.becomes(Key::read(row.key), &change))
}

pub(super) fn erase_decision(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let item: ReviewedGrant = decode(row.key, row.value)?;
    let erased = erased(row.erasure, &item, &row.reads.names_of_item(&row.tenant(), &item)?);
    erased.map_or(Ok(ErasureAction::Stays), |item| row.becomes(Key::read(row.key), &item))
}

/// Like [`Erasure::of`], for a value that is also about objects that it does not name.
fn erased<T>(erasure: &Erasure, value: &T, about: &[Object]) -> Option<T>
where
    T: Personal + Clone + PartialEq + Serialize + DeserializeOwned,
{
    let renamed = erasure.of(value);
    // An earlier step of the same erasure may have renamed the grant.
    let is_about = about.contains(erasure.subject()) || about.contains(erasure.stand_in());
    if !is_about || erasure.version() < old_rules::DECLARED_ERASURE {
        return renamed;
    }
    let mut cleared = renamed.unwrap_or_else(|| value.clone());
    Erasure::clear_text(&mut cleared);
    (cleared != *value).then_some(cleared)
}
