//! What a write holds at the leader, from its admission until it is applied.
//!
//! Its queue slot and its bytes protect the links, so it returns them once it is visible. If it is then delayed, it counts towards its
//! tenant's *backlog* instead. That bounds what waits behind a long command, without making one tenant wait for another.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use portcullis_consensus::Reached;
use portcullis_model::TenantId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::Node;
use crate::write::fair_queue;
use crate::write::write_budget::{Permit, SMALL_WRITE_BYTES_MAX};

/// How long an answered or abandoned write may hold its permits.
const HOLD_TIMEOUT: Duration = Duration::from_mins(1);
/// A tenant's backlog of small writes, at which its next one waits: about 2,000 grants or keep-alives.
const SMALL_BACKLOG_BYTES: usize = 512 * 1_024;
/// The same for bulk data. Each batch of an import delays its tenant's next revocation.
const BULK_BACKLOG_BYTES: usize = 64 * 1_024;
/// The least that a write counts for.
const WRITE_BYTES_MIN: usize = 256;

/// A tenant's small or large writes.
type Flow = (TenantId, bool);

/// The bytes of the delayed writes of each flow.
#[derive(Clone, Default)]
pub(crate) struct Backlogs(watch::Sender<HashMap<Flow, usize>>);

/// Returned when it is dropped.
pub(super) struct Permits {
    pub(super) tenant: TenantId,
    pub(super) bytes: usize,
    pub(super) slot: Option<fair_queue::Permit>,
    pub(super) budget: Permit,
}

/// The permits of a proposal in progress.
pub(super) struct HeldPermits<'a> {
    node: &'a Node,
    term: u64,
    permits: Mutex<Option<Permits>>,
}

impl Backlogs {
    /// Waits until a tenant may add a write. Returns `false` if the deadline comes first.
    pub(super) async fn wait_for_room(&self, tenant: &TenantId, bytes: usize, deadline: Instant) -> bool {
        if self.0.borrow().is_empty() {
            return true;
        }
        let flow = flow(tenant, bytes);
        let max = if flow.1 { BULK_BACKLOG_BYTES } else { SMALL_BACKLOG_BYTES };
        let mut backlogs = self.0.subscribe();
        let room = backlogs.wait_for(|backlogs| backlogs.get(&flow).is_none_or(|bytes| *bytes < max));
        tokio::time::timeout_at(deadline, room).await.is_ok()
    }

    /// Counts a write until `applied` ends.
    async fn count(&self, tenant: &TenantId, bytes: usize, release: impl FnOnce(), applied: impl Future) {
        let flow = flow(tenant, bytes);
        let bytes = bytes.max(WRITE_BYTES_MIN);
        self.0.send_modify(|backlogs| *backlogs.entry(flow.clone()).or_default() += bytes);
        release();
        applied.await;
        self.0.send_modify(|backlogs| {
            let left = backlogs.remove(&flow).unwrap_or_default().saturating_sub(bytes);
            backlogs.extend((left > 0).then_some((flow, left)));
        });
    }
}

fn flow(tenant: &TenantId, bytes: usize) -> Flow {
    (tenant.clone(), bytes > SMALL_WRITE_BYTES_MAX)
}

impl<'a> HeldPermits<'a> {
    pub(super) fn new(node: &'a Node, permits: Permits) -> Self {
        Self { node, term: node.group.term(), permits: Mutex::new(Some(permits)) }
    }

    /// Returns the permits, unless they have been passed on.
    pub(super) fn take(&self) -> Option<Permits> {
        self.permits.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Holds the permits until an entry is visible, or until the term of its proposal is over. Another leader may drop the entry, and an
    /// idle log would then never reach its index.
    pub(super) fn hold_until_visible(&self, index: u64) {
        let Some(Permits { tenant, bytes, slot, budget }) = self.take() else { return };
        let group = Arc::clone(&self.node.group);
        let backlogs = self.node.backlogs.clone();
        let [deposed, deposed_later] = [(); 2].map(|()| group.until_term_after(self.term));
        tokio::spawn(async move {
            let deadline = Instant::now() + HOLD_TIMEOUT;
            let reached = tokio::select! {
                biased;
                () = deposed => return,
                reached = group.wait_reached(index, deadline) => reached,
            };
            let release = || {
                budget.visible();
                drop(slot);
            };
            let applied = async {
                let mut published = group.published();
                tokio::select! {
                    () = deposed_later => {}
                    _ = published.wait_for(|published| *published >= index) => {}
                }
            };
            match reached {
                Ok(Reached::Published) => release(),
                Ok(Reached::Delayed(_)) => backlogs.count(&tenant, bytes, release, applied).await,
                // It has timed out, or the node is stopping.
                Err(_) => {}
            }
        });
    }
}

/// If the caller stops waiting, the entry still occupies the links, and its retries must not pile up behind it.
impl Drop for HeldPermits<'_> {
    fn drop(&mut self) {
        let is_held = self.permits.get_mut().is_ok_and(|permits| permits.is_some());
        if is_held && tokio::runtime::Handle::try_current().is_ok() {
            self.hold_until_visible(self.node.group.status().last_log.unwrap_or(0));
        }
    }
}
