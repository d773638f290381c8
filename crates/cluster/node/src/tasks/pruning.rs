//! Decides how far change records can be pruned.
//!
//! The leader decides on its applied state. A decision stays safe until it is applied, because the start of history, the archive and
//! webhook progress only advance, new webhooks begin later, and a new dead letter is an event that was still to be delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portcullis_machine::command::PruneChanges;
use portcullis_machine::{Change, Command};
use portcullis_model::{EventPlace, Revision, TenantId, Timestamp, Webhook};
use portcullis_storage::state::{ReadLimits, Reader, StoreError};

use crate::facets::History;
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::tasks::scheduler::propose;

/// The most that one command deletes, which bounds how long it delays other writes.
const STEP: ReadLimits = ReadLimits { records: 1_000, bytes: 2 * 1_024 * 1_024 };

/// Returns whether a change holds an event for a tenant's webhook after a position.
pub type HasEvent = fn(&Change, &TenantId, &Webhook, EventPlace) -> bool;

impl History<'_> {
    /// Prunes the next records that are older than `retention`, if this node leads. Returns whether it pruned any.
    pub async fn prune_changes(self, retention: Duration, has_event: HasEvent) -> Result<bool, ViewError> {
        // A recovery merges the root's own changes from their records.
        let may_prune = self.node.leader() == Some(self.node.id())
            && self.node.shards().root_recovery().is_ok_and(|recovery| !recovery.is_pending());
        let Some(clock) = self.node.confirmed_clock() else { return Ok(false) };
        if !may_prune {
            return Ok(false);
        }
        let by = clock.earliest().minus_ms(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX));
        let floor = self.node.reader.history_floor().map_err(|error| ViewError::failed(&*error.0))?;
        let reader = self.node.reader.clone();
        let Some(command) = blocking(move || Ok(prunable(&reader, floor, by, has_event)?)).await? else {
            return Ok(false);
        };
        Ok(propose(&self.node.shared(), self.node.reached_clock(), Command::PruneChanges(command)).await)
    }

    /// Returns the revision up to which change records have been pruned, or 0.
    pub fn pruned(self) -> Result<Revision, ViewError> {
        self.node.reader.pruned().map_err(|error| ViewError::failed(&error))
    }
}

/// Returns the command that prunes the next archived records before `floor` that were made at or before `by`. It also
/// deletes spared records that no webhook needs any more.
fn prunable(
    reader: &Reader,
    floor: Revision,
    by: Timestamp,
    has_event: HasEvent,
) -> Result<Option<PruneChanges>, StoreError> {
    let after = reader.pruned()?;
    let mut limit = reader.archived()?.unwrap_or_default().min(Revision(floor.0.saturating_sub(1)));
    if limit <= after {
        return Ok(None);
    }
    // One snapshot, so that a webhook is not missed while the deletion of its tenant moves it.
    let rows = reader.present()?;
    let mut webhooks = BTreeMap::<TenantId, Vec<(Webhook, EventPlace)>>::new();
    let mut kept = BTreeSet::new();
    for (tenant, id) in rows.all_webhooks()? {
        let Some((webhook, progress)) = rows.webhook(&tenant, &id)? else { continue };
        let letters = rows.dead_letters(&tenant, &id, None, usize::MAX)?.items;
        kept.extend(letters.iter().map(|letter| letter.place.revision));
        if tenant == TenantId::system() {
            // A deleted tenant's webhook finds that tenant in the record of the deletion, and delivers up to that record.
            kept.insert(webhook.created);
            if progress.upto < EventPlace::end_of(webhook.created) {
                limit = limit.min(Revision(progress.upto.revision.0.saturating_sub(1)));
            }
        }
        webhooks.entry(tenant).or_default().push((webhook, progress.upto));
    }
    // Progress is recorded only after a delivery, so an idle webhook is recognised by having no event in a record.
    let is_awaited = |change: &Change| {
        let tenants: BTreeSet<&TenantId> = change.effects.iter().filter_map(crate::watch::concerned).collect();
        tenants.into_iter().any(|tenant| {
            webhooks.get(tenant).into_iter().flatten().any(|(webhook, upto)| has_event(change, tenant, webhook, *upto))
        })
    };
    let resets = reader.time_resets()?;
    let records = reader.changes(after, limit, STEP)?.records;
    let changes = records.iter().map(|record| &record.change);
    let last = changes.take_while(|change| resets.time_of(change) <= by && !is_awaited(change)).last();
    let Some(upto) = last.map(|last| last.revision) else { return Ok(None) };
    let released = reader.spared_changes(after, &kept, STEP)?;
    let mut kept: Vec<Revision> = kept.into_iter().filter(|kept| *kept > after && *kept <= upto).collect();
    if !released.is_empty() {
        kept.push(PruneChanges::RELEASED);
        kept.extend(released);
    }
    Ok(Some(PruneChanges { upto, kept }))
}
