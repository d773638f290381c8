//! Notices when a visible entry is *delayed*: nothing but the work of `apply` keeps it from being published.
//!
//! A call that waits for such an entry may look for a way around the entries of other tenants. That repeats work, so it is not tried
//! while `apply` keeps up.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_lease::Fault;
use portcullis_machine::{Extent, Touch, WriteSet};
use portcullis_model::{TenantId, Timestamp};
use tokio::time::Instant;

use crate::error::ReadError;
use crate::group::Group;
use crate::leases::{Pending, ReadWatermark};
use crate::snapshot::spawn_blocking;
use crate::state_machine::envelope;

/// An entry that has been in `apply` for this long delays the others.
pub(crate) const SLOW: Duration = Duration::from_millis(10);
/// So does a backlog of quick entries, after this time.
const BACKLOG: Duration = Duration::from_millis(80);
/// How often a follower looks for the commit of a visible entry, which openraft reports later.
const COMMIT_POLL: Duration = Duration::from_millis(1);

/// The last entry that `apply` has begun and not yet published, and when it began.
#[derive(Default)]
pub(crate) struct Applying(Mutex<Option<(u64, Instant)>>);

/// How a wait for the log ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    Published,
    /// The entries up to this index are visible, and committed in this node's log.
    Delayed(u64),
}

/// What a read needs from the published state.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    /// The cluster's nodes, trust, shards and placements.
    Directory,
    Tenant(&'a TenantId),
    /// A tenant's schema and models.
    Schema(&'a TenantId),
}

impl Applying {
    pub(crate) fn set(&self, index: Option<u64>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = index.map(|index| (index, Instant::now()));
    }

    pub(crate) fn index(&self) -> Option<u64> {
        self.get().map(|(index, _)| index)
    }

    /// Returns the least time after which an entry can turn out to be slow.
    fn until_slow(&self) -> Duration {
        self.get().map_or(SLOW, |(_, since)| SLOW.saturating_sub(since.elapsed()))
    }

    /// Waits for that time. Most waits end sooner, and are spared the cost of following every declaration.
    pub(crate) async fn may_be_slow(&self) {
        let wait = self.until_slow();
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    fn get(&self) -> Option<(u64, Instant)> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Group {
    /// Waits until an entry is published or delayed.
    pub async fn wait_reached(&self, index: u64, deadline: Instant) -> Result<Reached, ReadError> {
        tokio::select! {
            biased;
            published = self.wait_published(index, deadline) => published.map(|()| Reached::Published),
            () = async { self.until_delayed(index).await } => Ok(Reached::Delayed(index)),
        }
    }

    /// Returns the last revision for which an authorization holds that was evaluated on the state `base`, with the pending entries up
    /// to `counted`. Dating it by `base` would refuse every write behind a revoked key, for as long as that revocation is delayed.
    pub fn authorized_through(&self, base: u64, counted: ReadWatermark) -> u64 {
        if self.leases.faults().has(Fault::AuthorizationPostdated) {
            return base.max(self.leases.committed_index());
        }
        let last = match counted {
            ReadWatermark::Registered(last) if last.index > base => last,
            ReadWatermark::Registered(_) | ReadWatermark::Applied(_) => return base,
        };
        // Another leader may have replaced the entries that were counted, or may still replace those that are not committed.
        let committed = self.leases.committed_index();
        let view = self.newest();
        if view.entry(last.index).is_none_or(|entry| entry.position() != last) {
            return base;
        }
        (base + 1..=last.index.min(committed))
            .take_while(|index| view.entry(*index).is_some_and(Pending::declares_lost_rights))
            .last()
            .unwrap_or(base)
    }

    /// Returns the last entry up to `index` that is published already, or may change a part of the state.
    pub fn last_change_of(&self, part: Part<'_>, index: u64) -> u64 {
        let view = self.newest();
        let is_schema = |touch: &Touch| matches!(touch, Touch::Tenant(_) | Touch::Schema(_) | Touch::Model(..));
        let leaves = |entry: &Pending, extent: &Extent| match part {
            Part::Directory => !extent.changes_placements,
            Part::Tenant(tenant) => !extent.concerns(tenant),
            Part::Schema(tenant) => entry.write_set_in(tenant).is_some_and(|WriteSet { may_add, may_remove }| {
                !may_add.iter().chain(may_remove).any(|touch| is_schema(touch) && touch.tenant() == tenant)
            }),
        };
        let is_beside =
            |entry: &Pending| entry.command().is_none() || entry.extent().is_some_and(|extent| leaves(entry, extent));
        let base = view.mark().base;
        (base + 1..=index).rev().find(|index| !view.entry(*index).is_some_and(is_beside)).unwrap_or(base.min(index))
    }

    /// Returns the last entry before any barrier that is delayed by a slow one now.
    pub fn delayed(&self) -> Option<u64> {
        if !self.leases.applying.until_slow().is_zero() {
            return None;
        }
        let view = self.newest();
        let is_barrier = |entry: &Pending| entry.command().is_some() && entry.extent().is_none();
        (view.mark().base + 1..=view.mark().visible.min(self.leases.committed_index()))
            .take_while(|index| view.entry(*index).is_some_and(|entry| !is_barrier(entry)))
            .last()
    }

    /// Returns the leader's time in the first command that is committed and not yet published. Its write may have been acknowledged.
    pub async fn oldest_unapplied(&self) -> Option<Timestamp> {
        let view = self.newest();
        let command = (view.mark().base + 1..=self.leases.committed_index())
            .find_map(|index| view.entry(index).and_then(Pending::command))?;
        spawn_blocking(move || Some(Timestamp(envelope(&command).ok()?.stamp.reading_ms))).await?
    }

    /// Waits until an entry is delayed. It must run beside a wait for the entry's publication.
    pub fn until_delayed(&self, index: u64) -> BoxFuture<'_, ()> {
        async move {
            let applying = &self.leases.applying;
            applying.may_be_slow().await;
            let faults = self.leases.faults();
            if faults.has(Fault::DelayedBeforeReceived) {
                return;
            }
            if !faults.has(Fault::DelayedBeforeVisible) && self.leases.until_visible(index).await.is_none() {
                return std::future::pending().await;
            }
            let visible_at = Instant::now();
            loop {
                let wait = applying.until_slow().min(BACKLOG.saturating_sub(visible_at.elapsed()));
                if self.leases.is_catching_up() {
                    tokio::time::sleep(BACKLOG).await;
                    continue;
                }
                // Until the commit arrives, this log may lack the entry, or have another leader's in its place.
                if wait.is_zero() && self.leases.committed_index() >= index {
                    return;
                }
                tokio::time::sleep(wait.max(COMMIT_POLL)).await;
            }
        }
        .boxed()
    }
}
