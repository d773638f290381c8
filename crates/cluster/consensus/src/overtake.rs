//! Lets a tenant's writes and reads overtake the slow entries of other tenants.
//!
//! Entries are applied in order. While one of them takes long, this module applies the [entries that a tenant depends on](EntryFilter)
//! to a private overlay. That gives the outcomes of the tenant's writes, and its rows. The replica applies the same entries later.
//!
//! INVARIANT: only visible entries are applied here, so an answer proves what one from `apply` would: every node that can answer a
//! check takes the entry into account. Unlike the [speculator](crate::speculate), it never meets a truncation.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_lease::{Fault, Position};
use portcullis_machine::{EntryFilter, Extent, Selected};
use portcullis_model::{Revision, TenantId};
use portcullis_storage::resident::Usage;
use portcullis_storage::state::{Reader, SpeculativeState};
use tokio::time::Instant;

use crate::delay::SLOW;
use crate::error::ReadError;
use crate::group::Group;
use crate::leases::{Leases, Pending, View};
use crate::snapshot::spawn_blocking;
use crate::state_machine::envelope;
use crate::types::{Acked, Proposed, Reply};

/// The maximum number of effects in one overlay, which bounds its memory and the work that is done twice.
const EFFECTS_MAX: usize = 10_000;
/// How often one attempt begins again, because the replica has caught up or a further tenant must be included.
const RESTARTS_MAX: usize = 16;
/// How often a reader looks whether the entry that it waits for is still in the log.
const REPLACED_POLL: Duration = Duration::from_millis(100);

/// Each tenant has its own lock, so that the cost of its commands falls on no other.
type Slot = Arc<tokio::sync::Mutex<Option<Overlay>>>;

pub(crate) struct Overtaker {
    leases: Arc<Leases>,
    reader: Reader,
    slots: Mutex<BTreeMap<TenantId, Slot>>,
    /// The furthest that each tenant has got. An overlay may begin again or be freed, but no read goes back.
    ahead: Mutex<BTreeMap<TenantId, Ahead>>,
    early_answers: AtomicU64,
}

/// A tenant's rows after entries that may not be published yet.
#[derive(Clone)]
struct Ahead {
    index: u64,
    reader: Reader,
    usage: Usage,
}

struct Overlay {
    state: SpeculativeState,
    /// The tenant's usage before the first entry.
    usage: Usage,
    filter: EntryFilter,
    replies: BTreeMap<Position, Reply>,
    effects_left: usize,
    /// Whether the next entry cannot be applied here. Finding that out again could take long.
    is_stuck: bool,
}

impl Group {
    /// Waits until the outcome of a delayed write can be computed. It must run beside the wait for `apply`.
    pub(crate) async fn overtaking_answer(&self, tenant: &TenantId, entry: Position) -> Proposed {
        loop {
            let reply = self.overtake(tenant, entry.index, move |overlay| overlay.replies.get(&entry).cloned());
            if let Some(reply) = reply.await {
                let mut acked = Acked::Everywhere { after_commit: None };
                self.leases.took_since_commit([(entry.index, &mut acked)].into_iter());
                self.overtaker.early_answers.fetch_add(1, Ordering::Relaxed);
                return Proposed { reply, acked };
            }
            tokio::time::sleep(SLOW).await;
        }
    }

    /// Returns how many writes this node has answered as the leader while they were delayed.
    pub fn early_answers(&self) -> u64 {
        self.overtaker.early_answers.load(Ordering::Relaxed)
    }

    /// Makes [`Self::reader_of`] include the entries up to a [delayed](crate::Reached::Delayed) index. Returns `false` if the tenant
    /// depends on the entry that causes the delay.
    pub fn try_overtake<'a>(&'a self, tenant: &'a TenantId, index: u64) -> BoxFuture<'a, bool> {
        self.overtake(tenant, index, |_| Some(())).map(|done| done.is_some()).boxed()
    }

    /// Like [`Self::try_overtake`], until it succeeds. It must run beside a wait for the entry's publication.
    pub async fn until_overtaken(&self, tenant: &TenantId, index: u64) {
        // `apply` may go on to an entry that can be skipped.
        while !self.try_overtake(tenant, index).await {
            tokio::time::sleep(SLOW).await;
        }
    }

    /// Waits for the last entry that a View's overlay for a tenant includes by a coarse declaration. If that entry is delayed, replaces
    /// such declarations by their effects, and returns `true`.
    pub async fn narrow(&self, view: &View, tenant: &TenantId, deadline: Instant) -> Result<bool, ReadError> {
        let Some(last) = view.last_coarse(tenant) else { return Ok(false) };
        if last.is_narrowed() {
            return Ok(true);
        }
        let position = last.position();
        let overtaken = async {
            self.until_delayed(position.index).await;
            self.until_overtaken(tenant, position.index).await;
        };
        // If another leader drops the entry, an idle log never reaches its index.
        let replaced = async {
            while self.newest().entry(position.index).is_some_and(|entry| entry.position() == position) {
                tokio::time::sleep(REPLACED_POLL).await;
            }
        };
        tokio::select! {
            biased;
            published = self.wait_published(position.index, deadline) => published.map(|()| false),
            () = overtaken => Ok(true),
            () = replaced => Ok(false),
        }
    }

    /// Returns a reader that includes every entry for which a call of the tenant has overtaken others on this node. Only the rows of
    /// that tenant and of `system` may be read from it.
    pub fn reader_of(&self, tenant: &TenantId) -> Reader {
        self.overtaker.ahead().get(tenant).map_or(&self.overtaker.reader, |ahead| &ahead.reader).clone()
    }

    /// Returns a tenant's usage in [`Self::reader_of`], if that is ahead of the `published` revision.
    pub fn usage_ahead(&self, tenant: &TenantId, published: Revision) -> Option<Usage> {
        self.overtaker.ahead().get(tenant).filter(|ahead| ahead.index > published.0).map(|ahead| ahead.usage)
    }

    async fn overtake<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        index: u64,
        read: impl FnOnce(&Overlay) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        if !self.overtaker.may_skip_current(&EntryFilter::new(tenant)) {
            return None;
        }
        let mut kept = self.slot(tenant, index).lock_owned().await;
        let overtaker = Arc::clone(&self.overtaker);
        let of = tenant.clone();
        let work = move || {
            // A failure leaves the overlay unusable, so it is put back only on success.
            let advanced = overtaker.advance(kept.take(), &of, index);
            let overlay = advanced.inspect_err(|error| tracing::debug!(%error, index, "cannot overtake")).ok()?;
            let overlay = kept.insert(overlay);
            let Overlay { state, usage, .. } = &*overlay;
            let found = read(overlay).filter(|_| state.at() >= index)?;
            let is_further = overtaker.ahead().get(&of).is_none_or(|ahead| ahead.index < state.at());
            let ahead = || Ahead { index: state.at(), reader: state.reader(), usage: state.usage(&of, *usage) };
            Some((found, is_further.then(ahead)))
        };
        let (found, ahead) = spawn_blocking(work).await.flatten()?;
        if let Some(ahead) = ahead {
            self.keep_ahead(tenant, ahead);
        }
        Some(found)
    }

    /// Keeps a tenant's rows until they are published.
    fn keep_ahead(&self, tenant: &TenantId, ahead: Ahead) {
        let mut index = ahead.index;
        let mut all = self.overtaker.ahead();
        if let Some(known) = all.get_mut(tenant) {
            if known.index < index {
                *known = ahead;
            }
            return;
        }
        all.insert(tenant.clone(), ahead);
        let overtaker = Arc::clone(&self.overtaker);
        let mut published = self.published();
        let tenant = tenant.clone();
        tokio::spawn(async move {
            loop {
                let is_stopped = published.wait_for(|published| *published >= index).await.is_err();
                let mut all = overtaker.ahead();
                match all.get(&tenant) {
                    Some(ahead) if ahead.index > index && !is_stopped => index = ahead.index,
                    Some(_) | None => return drop(all.remove(&tenant)),
                }
            }
        });
    }

    /// Returns a tenant's slot. It is freed once the entry for which it was made is published.
    fn slot(&self, tenant: &TenantId, index: u64) -> Slot {
        let create = || {
            let overtaker = Arc::clone(&self.overtaker);
            let mut published = self.published();
            let tenant = tenant.clone();
            tokio::spawn(async move {
                drop(published.wait_for(|published| *published >= index).await);
                overtaker.slots().remove(&tenant);
            });
            Slot::default()
        };
        Arc::clone(self.overtaker.slots().entry(tenant.clone()).or_insert_with(create))
    }
}

impl Overtaker {
    pub(crate) fn new(leases: Arc<Leases>, reader: Reader) -> Self {
        Self { leases, reader, slots: Mutex::default(), ahead: Mutex::default(), early_answers: AtomicU64::new(0) }
    }

    fn ahead(&self) -> MutexGuard<'_, BTreeMap<TenantId, Ahead>> {
        self.ahead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the invariant alarm if a writer was given another outcome than `apply` has found since.
    pub(crate) fn verify(&self, answered: &Reply, applied: &Reply) {
        // A retry may get less diagnostic text from one state than from another.
        let is_same = match (&answered.result, &applied.result) {
            (Err(one), Err(other)) => one.reason() == other.reason(),
            (one, other) => one == other,
        };
        if !is_same || answered.revision != applied.revision {
            // The outcomes may contain names, which an erasure could not remove from the log.
            let [answered_as, applied_as] = [answered, applied]
                .map(|reply| reply.result.as_ref().map_or_else(portcullis_machine::Refusal::reason, |_| "OK"));
            tracing::error!(
                revision = applied.revision.0,
                answered_as,
                applied_as,
                "a write was answered early with a wrong outcome"
            );
            self.reader.note_broken_invariant(applied.revision);
        }
    }

    /// Repeating the entry that `apply` is working on could not be faster than waiting for it.
    fn may_skip_current(&self, filter: &EntryFilter) -> bool {
        let view = self.leases.newest();
        let current = self.leases.applying.index().and_then(|index| view.entry(index));
        current.is_none_or(|entry| entry.command().is_none() || entry.extent().is_some_and(|it| filter.may_skip(it)))
    }

    /// Brings an overlay as close to `index` as it can get.
    fn advance(&self, kept: Option<Overlay>, tenant: &TenantId, index: u64) -> io::Result<Overlay> {
        let view = self.leases.newest();
        let mut overlay = match kept.filter(|kept| kept.state.is_ahead().unwrap_or(false)) {
            Some(kept) => kept,
            None => self.begin(tenant, EntryFilter::new(tenant))?,
        };
        let mut restarts = 0;
        while overlay.state.at() < index && !overlay.is_stuck && restarts < RESTARTS_MAX {
            let Some(entry) = view.entry(overlay.state.at() + 1) else { break };
            if !self.step(&mut overlay, entry)? {
                restarts += 1;
                overlay = self.begin(tenant, overlay.filter)?;
                if !self.may_skip_current(&overlay.filter) {
                    break;
                }
            }
        }
        Ok(overlay)
    }

    fn begin(&self, tenant: &TenantId, filter: EntryFilter) -> io::Result<Overlay> {
        let state = SpeculativeState::begin(&self.reader).map_err(io::Error::other)?;
        let usage = self.reader.view().resident.tenant(tenant).map_or_default(|index| index.usage());
        Ok(Overlay { state, usage, filter, replies: BTreeMap::new(), effects_left: EFFECTS_MAX, is_stuck: false })
    }

    /// Skips or applies the next entry. Returns `false` if the overlay must begin again.
    fn step(&self, overlay: &mut Overlay, entry: &Pending) -> io::Result<bool> {
        let position = entry.position();
        let Some(command) = entry.command() else {
            overlay.state.skip(position.index);
            return Ok(true);
        };
        let Some(extent) = entry.extent() else {
            overlay.is_stuck = true;
            return Ok(true);
        };
        match self.select(&mut overlay.filter, Revision(position.index), extent) {
            Selected::Restart => return Ok(false),
            Selected::Skip if self.leases.faults().has(Fault::OvertakesStamps) => overlay.state.skip(position.index),
            Selected::Skip => overlay.state.skip_stamped(position.index, extent.stamp).map_err(io::Error::other)?,
            // A real defect in a command would stop the overlay too, but the planted one is only in the replica's path.
            Selected::Apply if self.leases.faults().has(Fault::ApplyPanics) => overlay.is_stuck = true,
            Selected::Apply => {
                let decided = overlay.state.decide_within(position.index, envelope(&command)?, overlay.effects_left);
                match decided.map_err(io::Error::other)? {
                    Some(applied) => {
                        entry.narrow(&applied.change.effects);
                        overlay.effects_left -= applied.change.effects.len().max(1);
                        overlay.replies.insert(position, Reply { revision: applied.revision, result: applied.result });
                    }
                    None if overlay.state.at() < position.index => overlay.is_stuck = true,
                    None => return Ok(false),
                }
            }
        }
        Ok(true)
    }

    fn select(&self, filter: &mut EntryFilter, revision: Revision, extent: &Extent) -> Selected {
        if self.leases.faults().has(Fault::OvertakesSystem) && extent.concerns(&TenantId::system()) {
            return Selected::Skip;
        }
        filter.select(revision, extent)
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<TenantId, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
