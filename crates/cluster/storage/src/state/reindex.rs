//! Rebuilds the indexes that an older build does not maintain.
//!
//! These indexes are derived from other rows and are not part of the state hash. A replica rebuilds them when it opens
//! a state that an older build may have written last, or that came from a snapshot or a backup.

use portcullis_model::{AccessRequest, Grant, Revision, TenantId};

use super::keys::Key;
use super::pending::Pending;
use super::reads::{Reads, StoreError, decode};
use super::row;
use super::source::Source;
use super::table::{Global, Single};
use super::tables::cluster::{META, PURGED, VERSION};
use super::tables::constraints::TERMS;
use super::tables::entitlements::ENTITLEMENT;
use super::tables::grant_lists::{ENDED_GRANT, ended_keys, ended_label_keys};
use super::tables::grants::GRANT;
use super::tables::relationships::{TUPLE, VERSION_BY_SUBJECT, version_by_subject};
use super::tables::requests::{ACCESS_REQUEST, REQUEST_LIST, lists_of};
use super::tables::tenants::TENANT;
use crate::log::LogId;

/// The layout of the indexes and the entry that they are current for. An older build leaves this row behind, or writes
/// its own layout. Snapshots do not include it, because the sender may be such a build.
pub(super) static MARK: Single<(u32, u64)> = META.single("lists");
/// The index layout of this build. Changing the number makes every replica rebuild its indexes.
const LAYOUT: u32 = 4;
/// Below this cluster version, a build may have run that leaves [`MARK`] in place when its own rebuild is interrupted.
const MARK_TRUSTED_SINCE: u32 = 11;
/// The write batch size while rebuilding the indexes, in bytes.
const BATCH_BYTES: usize = 4 * 1_024 * 1_024;

/// Returns the value of the [`MARK`] row when the indexes are current as of an entry.
pub(super) fn mark(index: u64) -> (u32, u64) {
    (LAYOUT, index)
}

/// Rebuilds the indexes, unless they are current as of the last applied entry.
pub(super) fn rebuild_if_stale(reads: &Reads, applied: Option<LogId>) -> Result<(), StoreError> {
    let Some(LogId { index, .. }) = applied else { return Ok(()) };
    let key = MARK.key(reads.keys, Global, ());
    let mark = mark(index);
    let is_marked = reads.get(&MARK, Global, ())? == Some(mark);
    if is_marked && reads.get(&VERSION, Global, ())? >= Some(MARK_TRUSTED_SINCE) {
        return Ok(());
    }
    // After a crash, the build that wrote the marker must not take half-built indexes for its own.
    let mut batch = Pending::default();
    batch.put(key.clone(), None);
    reads.db.write(&std::mem::take(&mut batch))?;
    let tenants = reads.all(&TENANT, Global)?;
    // All ranges are deleted at once, because the first read after each deletion sorts all the earlier ones.
    for tenant in &tenants {
        for outdated in prefixes(reads, &tenant.id) {
            if reads.rows(&outdated).next().is_some() {
                // An older build leaves erased names in the indexes that it does not know, so purge the files again.
                if !is_marked && outdated != REQUEST_LIST.prefix(reads.keys, &tenant.id) {
                    batch.put(PURGED.key(reads.keys, Global, ()), None);
                }
                batch.drop_all(outdated);
            }
        }
    }
    for tenant in &tenants {
        derive(reads, &tenant.id, &mut |key| {
            batch.put(key, Some(Vec::new()));
            if batch.bytes() > BATCH_BYTES {
                reads.db.write(&std::mem::take(&mut batch))?;
            }
            Ok(())
        })?;
    }
    reads.db.write(&batch)?;
    // The marker is written last, so a rebuild interrupted by a crash is repeated.
    Ok(reads.db.put(key, row::encode(Revision(index), &mark))?)
}

/// Returns the key prefixes of a tenant's indexes.
pub(super) fn prefixes(reads: &Reads, tenant: &TenantId) -> [Key; 3] {
    let keys = reads.keys;
    [REQUEST_LIST.prefix(keys, tenant), VERSION_BY_SUBJECT.prefix(keys, tenant), ENDED_GRANT.prefix(keys, tenant)]
}

/// Calls `add` with every key that a tenant's indexes must have.
pub(super) fn derive(
    reads: &Reads,
    tenant: &TenantId,
    add: &mut dyn FnMut(Key) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let keys = reads.keys;
    for row in reads.rows(&ACCESS_REQUEST.prefix(keys, tenant)) {
        let (key, row) = row?;
        let request: AccessRequest = decode(&key, &row)?;
        let entitlement = reads.get(&ENTITLEMENT, tenant, &request.entitlement)?;
        let terms = reads.terms_for_lists(tenant, &request)?;
        lists_of(keys, tenant, &request, entitlement.as_ref(), terms.as_ref()).into_iter().try_for_each(&mut *add)?;
    }
    for row in reads.rows(&TUPLE.prefix(keys, tenant).history()) {
        version_by_subject(&row?.0).into_iter().try_for_each(&mut *add)?;
    }
    for row in reads.rows(&GRANT.prefix(keys, tenant)) {
        let (key, row) = row?;
        let grant: Grant = decode(&key, &row)?;
        if !grant.state.is_live() {
            let labels = reads.get(&TERMS, tenant, &grant.id)?.map(|terms| ended_label_keys(keys, tenant, &terms));
            ended_keys(keys, tenant, &grant).into_iter().chain(labels.into_iter().flatten()).try_for_each(&mut *add)?;
        }
    }
    Ok(())
}
