//! Lets a reader continue after its tenant has moved. Watches, `ReadChanges` and the cursors of reads and lookups all pass here.
//!
//! A tenant's history begins at its arrival. A position from before it is equivalent to the arrival if nothing that the reader selects
//! has changed in between:
//!
//! 1. The destination knows a revision of the source after which no watcher was sent anything.
//! 2. For an earlier position, it asks the source, which keeps its change records after it has deleted the tenant.
//!
//! INVARIANT: a reader continues only if that is proven. In any doubt, it fails with [`ViewError::Moved`].

use portcullis_machine::shard::moves::{Move, Put, Stage};
use portcullis_machine::{Effect, Item};
use portcullis_model::{ConsistencyToken, Revision, TenantId, Timestamp};
use tokio::time::Instant;

use super::source::CHANGES;
use super::{MoveReply, MoveRequest, Since};
use crate::facets::Shards;
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::watch::WatchFilter;

/// How far a reader has read a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// It has all changes up to this token.
    Token(ConsistencyToken),
    /// It has all changes before this time.
    Time(Timestamp),
}

impl Shards<'_> {
    /// Returns the token that replaces a position from before the tenant's arrival, or `None` for any other position. `filter` selects
    /// the changes that the reader depends on, and `None` selects all.
    pub async fn resume(
        self,
        tenant: &TenantId,
        position: Position,
        filter: Option<&WatchFilter>,
        deadline: Instant,
    ) -> Result<Option<ConsistencyToken>, ViewError> {
        if let Position::Token(token) = position {
            self.require_not_lost(tenant, token)?;
        }
        let Some(arrival) = self.node.reader.view().resident.arrival(tenant) else { return Ok(None) };
        let checked = match position {
            Position::Token(token) => self.require_since_arrival(tenant, token, false),
            Position::Time(time) => self.require_after_arrival(tenant, time),
        };
        let Err(moved) = checked else { return Ok(None) };
        let resumed = Ok(Some(ConsistencyToken { group: self.node.group_id, revision: arrival.revision }));
        let since = match position {
            Position::Token(token) if token.group != arrival.from => return Err(moved),
            Position::Token(token) if filter.is_some() && token.revision >= arrival.last_watched => return resumed,
            Position::Token(token) => Since::Revision(token.revision),
            Position::Time(time) => Since::Time(time),
        };
        let generation = Revision::default();
        let tenant_move =
            Move { tenant: tenant.clone(), id: arrival.id, generation, from: arrival.from, to: self.node.group_id };
        // The error must reach the caller in time although the source is down.
        let now = Instant::now();
        let halfway = now + deadline.saturating_duration_since(now) / 2;
        let request = MoveRequest::HasChanged(since, filter.cloned());
        let reply = Box::pin(self.ask(tenant_move.from, &tenant_move, request, halfway)).await;
        if matches!(reply, Ok(MoveReply::HasChanged(false))) { resumed } else { Err(moved) }
    }

    /// Returns whether a tenant that was here may now be in another shard.
    pub fn has_left(self, tenant: &TenantId) -> bool {
        self.node.reader.view().resident.is_elsewhere(tenant)
    }

    /// Returns when a tenant moved here, if it did.
    pub fn arrival_time(self, tenant: &TenantId) -> Option<Timestamp> {
        self.node.reader.view().resident.arrival(tenant).map(|arrival| arrival.at)
    }

    /// Returns the revision at which a tenant moved here, if it did.
    pub fn arrived_at(self, tenant: &TenantId) -> Option<Revision> {
        self.node.reader.view().resident.arrival(tenant).map(|arrival| arrival.revision)
    }

    /// In the source, returns `false` if the change records lead from a position to the fence without a selected change.
    pub(super) async fn has_changed(
        self,
        tenant_move: Move,
        since: Since,
        filter: Option<WatchFilter>,
        deadline: Instant,
    ) -> Result<bool, ViewError> {
        let node = self.node;
        let upto = node.prove_fresh(deadline).await?.view.revision;
        let mut after = match since {
            Since::Revision(revision) => revision,
            Since::Time(time) => node.token_at(time.minus_ms(1), deadline).await?.revision,
        };
        node.history().check_not_lost(after)?;
        while after < upto && Instant::now() < deadline {
            let reader = node.reader.clone();
            let read = blocking(move || Ok(reader.changes(after, upto, CHANGES)?)).await?;
            for effect in read.records.iter().flat_map(|record| &record.change.effects) {
                if is_fence(effect, &tenant_move) {
                    return Ok(false);
                }
                if is_selected(effect, &tenant_move.tenant, filter.as_ref()) {
                    return Ok(true);
                }
            }
            after = read.reached;
        }
        // A time during the handover is after the fence.
        Ok(after < upto || !matches!(self.own_stage(&tenant_move), Some(Stage::Fenced { .. })))
    }
}

/// Nothing changes between the fence and the deletion, so a reader that starts in between meets only that.
fn is_fence(effect: &Effect, tenant_move: &Move) -> bool {
    let Effect::Move { put: Put::Transit(transit), .. } = effect else { return false };
    transit.tenant_move.id == tenant_move.id && matches!(transit.stage, Stage::Fenced { .. } | Stage::Left)
}

fn is_selected(effect: &Effect, tenant: &TenantId, filter: Option<&WatchFilter>) -> bool {
    // The position is from an earlier stay, or from another tenant of this name.
    if matches!(effect.item(), Some((affected, Item::Moved | Item::TenantDeleted)) if affected == tenant) {
        return true;
    }
    match filter {
        Some(filter) => filter.selects(tenant, effect),
        None => effect.moves_with(tenant) && !matches!(effect, Effect::Remember { .. } | Effect::Forget { .. }),
    }
}
