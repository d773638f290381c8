//! The read path of a decision: which state it reads, and when it may be sent.
//!
//! A node with a lease evaluates against its own replica. Entries in its log that are not yet visible form the
//! pending-write overlay. A decision that does not depend on them is final immediately; any other waits until they are
//! visible. Before an allow is sent, it is revalidated against the lease and newer entries.

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::{Reached, ReadWatermark, View};
use portcullis_eval::{Bounds, Snapshot};
use portcullis_lease::Fault;
use portcullis_model::{Clock, Object, TenantId, Timestamp};
use portcullis_storage::resident::{PendingOverlay, TenantOverlay};
use portcullis_storage::state::{self, Stored};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::node::Node;
use crate::quotas::quota::OverQuota;
use crate::read::check::CheckError;
use crate::read::contextual::OverlayCache;
use crate::read::view::{Freshness, Served, ServedBy, ViewError};
use crate::write::fair_queue::Overloaded;

/// How long a decision is delayed when fault injection disables revalidation.
const MUTANT_DELAY: Duration = Duration::from_millis(5);
/// How soon a check that depends on the time is evaluated again, since a confirmation of the time publishes nothing.
const TIME_RETRY: Duration = Duration::from_millis(100);

/// Why no decision was made. An error is never an allow. A retry on any node is safe.
#[derive(Debug, thiserror::Error)]
pub enum DecideError {
    /// No sufficiently fresh state is available.
    #[error(transparent)]
    View(#[from] ViewError),
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error(transparent)]
    OverQuota(#[from] OverQuota),
    #[error(transparent)]
    Crowded(#[from] Overloaded),
}

pub(crate) struct ReadContext<'a> {
    state: &'a state::View,
    pending_overlay: Option<Arc<PendingOverlay>>,
    /// Whether an uncertain result is a denial.
    fail_closed: bool,
    /// The evaluation time, for a historical read.
    then: Option<Clock>,
    /// The overlay with the call's contextual relationships.
    pub(crate) contextual: OverlayCache,
}

/// A decision, and whether it allows anything.
pub(crate) struct Evaluated<T> {
    pub(crate) value: T,
    pub(crate) allows: bool,
}

impl<'a> ReadContext<'a> {
    fn certain(state: &'a state::View, fail_closed: bool) -> Self {
        Self { state, pending_overlay: None, fail_closed, then: None, contextual: OverlayCache::default() }
    }

    /// Returns the context for a read that need not be linearizable. Historical reads fail closed, because waiting
    /// cannot resolve their uncertainty.
    pub(crate) fn served(served: &'a Served) -> Self {
        Self {
            state: &served.view,
            pending_overlay: None,
            fail_closed: served.then.is_some(),
            then: served.then,
            contextual: OverlayCache::default(),
        }
    }

    pub(crate) fn with_pending(view: &'a View, tenant: &TenantId, fail_closed: bool) -> Self {
        let pending_overlay = (view.pending() > 0).then(|| view.overlay(tenant));
        Self { state: &view.state, pending_overlay, fail_closed, then: None, contextual: OverlayCache::default() }
    }

    pub(crate) fn over(state: &'a state::View, pending_overlay: Option<Arc<PendingOverlay>>) -> Self {
        Self { pending_overlay, ..Self::certain(state, false) }
    }

    /// Returns the version under the pending-write overlay.
    pub(crate) fn state(&self) -> &state::View {
        self.state
    }

    /// Returns the evaluation time.
    pub(crate) fn now(&self, node: &Node) -> Clock {
        self.then.unwrap_or_else(|| node.wall())
    }

    /// Returns the subject's not-before time, in a context of `system`. Credentials issued earlier are invalid.
    pub(crate) fn not_before(&self, node: &Node, subject: &Object) -> Result<Option<Timestamp>, CheckError> {
        let is_pending = self.tenant(&TenantId::system())?.1.is_some_and(|overlay| overlay.touches_not_before(subject));
        if is_pending && !node.process.faults.has(Fault::PendingNotBeforeIgnored) {
            return Err(CheckError::Undecided);
        }
        Ok(self.state.resident.not_before(subject))
    }

    /// Returns whether a subject is deactivated in the tenant of this context. Unlike a check, this does not depend on pending
    /// schemas or grants.
    pub(crate) fn deactivated(&self, node: &Node, tenant: &TenantId, subject: &Object) -> Bounds {
        let index = self.state.resident.tenant(tenant).filter(|index| index.has_locks());
        let stored =
            index.map_or(Bounds::NO, |index| portcullis_eval::deactivated(&**index, subject, Some(self.now(node))));
        match &self.pending_overlay {
            Some(pending_overlay) if pending_overlay.is_everything() => Bounds::MAYBE,
            Some(pending_overlay) => {
                pending_overlay.in_tenant().map_or(stored, |overlay| overlay.deactivated(subject, stored))
            }
            None => stored,
        }
    }

    /// Returns whether pending writes, such as a schema, prevent evaluation in the tenant, but no lock can cover the object anyway.
    pub(crate) fn is_beyond_locks(&self, tenant: &TenantId, object: &Object) -> bool {
        let pending = self.pending_overlay.as_ref().filter(|pending| !pending.is_everything());
        let overlay = pending.and_then(|pending| pending.in_tenant()).filter(|overlay| overlay.is_unknown());
        overlay.is_some_and(|overlay| {
            self.state.tenant(tenant).is_some_and(|stored| !overlay.may_lock(stored.index(), object))
        })
    }

    /// Returns whether a lock or a deactivation, stored or pending, may name the object itself.
    pub(crate) fn may_restrict_by_name(&self, node: &Node, tenant: &TenantId, object: &Object) -> bool {
        let empty = TenantOverlay::default();
        let overlay = self.pending_overlay.as_ref().and_then(|pending| pending.in_tenant()).unwrap_or(&empty);
        self.deactivated(node, tenant, object).upper
            || self.state.tenant(tenant).is_none_or(|stored| overlay.may_lock_by_name(stored.index(), object))
    }

    pub(crate) fn fails_closed(&self) -> bool {
        self.fail_closed
    }

    /// Returns whether there is no pending-write overlay, so that waiting would not make the result more certain.
    pub(crate) fn is_certain(&self) -> bool {
        self.pending_overlay.is_none()
    }

    /// Like [`Self::tenant`], for a call that may be pinned to a model, which a new one does not replace.
    pub(crate) fn tenant_for<'s>(
        &'s self,
        tenant: &'s TenantId,
        contextual: &portcullis_model::Contextual,
    ) -> Result<(Stored<'s>, Option<&'s TenantOverlay>), CheckError> {
        if contextual.model().is_some()
            && let Some(pending) = self.pending_overlay.as_ref().filter(|pending| !pending.is_everything())
            && let (Some(stored), Some(overlay)) = (self.state.tenant(tenant), pending.in_tenant())
            && !overlay.is_unknown_when_pinned(stored.index())
        {
            return Ok((stored, Some(overlay)));
        }
        self.tenant(tenant)
    }

    /// Returns the tenant's data and its pending-write overlay.
    pub(crate) fn tenant<'s>(
        &'s self,
        tenant: &'s TenantId,
    ) -> Result<(Stored<'s>, Option<&'s TenantOverlay>), CheckError> {
        if self.pending_overlay.as_ref().is_some_and(|pending_overlay| pending_overlay.is_everything()) {
            return Err(CheckError::Undecided);
        }
        let pending_overlay = self.pending_overlay.as_ref().and_then(|pending_overlay| pending_overlay.in_tenant());
        if pending_overlay.is_some_and(TenantOverlay::is_unknown) {
            return Err(CheckError::Undecided);
        }
        match self.state.tenant(tenant) {
            Some(stored) => Ok((stored, pending_overlay)),
            None if pending_overlay.is_some() => Err(CheckError::Undecided),
            None => Err(CheckError::unusable(self.state, tenant)),
        }
    }
}

impl Checks<'_> {
    /// Evaluates `evaluate_on` at the requested freshness. Waits, until `deadline`, only if the decision itself is changing.
    pub(crate) async fn decide<T>(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        deadline: Instant,
        evaluate_on: impl Fn(&ReadContext<'_>) -> Result<Evaluated<T>, CheckError>,
    ) -> Result<(T, Served), DecideError> {
        let fail_closed = freshness == Freshness::FailClosed;
        // Every wait is boxed: this future is moved several times for each check, and most checks never wait.
        if !matches!(freshness, Freshness::Linearizable | Freshness::FailClosed) {
            if let Freshness::AtLeast(token) = freshness
                && token.revision > self.node.visible()
                && let Some(index) = Box::pin(self.node.delayed_token(token, tenant, deadline)).await?
                && let Some(decided) =
                    Box::pin(self.overtaking(index, ServedBy::Nothing, (tenant, false), deadline, &evaluate_on)).await?
            {
                return Ok(decided);
            }
            let served = Box::pin(self.node.view(freshness, tenant, deadline)).await?;
            let evaluated = evaluate_on(&ReadContext::served(&served))?;
            return Ok((evaluated.value, served));
        }
        loop {
            let Ok((began, view)) = self.node.group.begin_read() else {
                let reached = Box::pin(self.node.reach_read_index(deadline)).await?;
                if let Reached::Delayed(index) = reached
                    && let Some(decided) = Box::pin(self.overtaking(
                        index,
                        ServedBy::Leader,
                        (tenant, fail_closed),
                        deadline,
                        &evaluate_on,
                    ))
                    .await?
                {
                    return Ok(decided);
                }
                let served = Box::pin(self.node.view_of_read_index(reached, deadline)).await?;
                let evaluated = evaluate_on(&ReadContext::certain(&served.view, fail_closed))?;
                return Ok((evaluated.value, served));
            };
            let with_pending = || evaluate_on(&ReadContext::with_pending(&view, tenant, fail_closed));
            let mut evaluated = with_pending();
            if matches!(evaluated, Err(CheckError::Undecided)) && Box::pin(self.narrows(&view, tenant, deadline)).await
            {
                evaluated = with_pending();
            }
            let (evaluated, view, by) = match evaluated {
                Err(CheckError::Undecided) => {
                    let waited =
                        Box::pin(self.node.group.unless_cut_off(self.node.group.wait_registered(&began, deadline)))
                            .await
                            .map_err(ViewError::from)?;
                    let Some(view) = waited else { continue };
                    let evaluated = evaluate_on(&ReadContext::certain(&view.state, fail_closed));
                    (evaluated, view, ServedBy::Waiting)
                }
                evaluated => (evaluated, view, ServedBy::Lease),
            };
            let base = view.mark().base;
            let evaluated = match evaluated {
                Ok(evaluated) => evaluated,
                Err(CheckError::Undecided) if self.node.process.faults.has(Fault::GrantEndsByLocalClock) => {
                    evaluate_on(&ReadContext::certain(&view.state, true))?
                }
                // Only the time is uncertain: a grant's expiry is about to become visible, or the time is unconfirmed.
                Err(CheckError::Undecided) => {
                    let until = deadline.min(Instant::now() + TIME_RETRY);
                    let next = Box::pin(self.node.group.wait_published(base + 1, until)).await;
                    if next.is_err() && !(until..deadline).contains(&Instant::now()) {
                        return Err(CheckError::Undecided.into());
                    }
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let counted = if by == ServedBy::Waiting { view.counted_without_overlay() } else { view.counted() };
            let made = Made { evaluated, view, counted };
            let emitted = if self.node.process.faults.has(Fault::EmitTouched) {
                Box::pin(tokio::time::sleep(MUTANT_DELAY)).await;
                Some(made)
            } else {
                self.emitted(made, tenant, fail_closed, &evaluate_on)
            };
            if let Some(Made { evaluated, view, counted }) = emitted {
                return Ok((evaluated.value, Served::by_lease(&began, &view, by, counted)));
            }
            if Instant::now() >= deadline {
                return Err(CheckError::Undecided.into());
            }
        }
    }

    /// Decides without waiting for the delayed entries up to `index`. Returns `None` if they could change the decision.
    async fn overtaking<T>(
        self,
        index: u64,
        by: ServedBy,
        (tenant, fail_closed): (&TenantId, bool),
        deadline: Instant,
        evaluate_on: &impl Fn(&ReadContext<'_>) -> Result<Evaluated<T>, CheckError>,
    ) -> Result<Option<(T, Served)>, CheckError> {
        let view = self.node.group.newest();
        let with_pending = || evaluate_on(&ReadContext::with_pending(&view, tenant, fail_closed));
        let mut evaluated = with_pending();
        if matches!(evaluated, Err(CheckError::Undecided)) && self.narrows(&view, tenant, deadline).await {
            evaluated = with_pending();
        }
        match evaluated {
            Err(CheckError::Undecided) => Ok(None),
            evaluated => Ok(Some((evaluated?.value, Served::overtaking(&view, index, by)))),
        }
    }

    /// Returns whether a View's overlay for a tenant has become narrower, because its coarse entries were delayed.
    async fn narrows(self, view: &View, tenant: &TenantId, deadline: Instant) -> bool {
        let group = &self.node.group;
        group.unless_cut_off(group.narrow(view, tenant, deadline)).await.unwrap_or(false)
    }

    /// Revalidates an allow: the lease must still be valid, and no newer entry may revoke it. Returns `None` if the
    /// read must restart.
    fn emitted<T>(
        self,
        mut made: Made<T>,
        tenant: &TenantId,
        fail_closed: bool,
        evaluate_on: &impl Fn(&ReadContext<'_>) -> Result<Evaluated<T>, CheckError>,
    ) -> Option<Made<T>> {
        while made.evaluated.allows {
            let last = self.node.group.emit().ok()?;
            if !last.may_revoke(made.counted, tenant) {
                break;
            }
            let evaluated = evaluate_on(&ReadContext::with_pending(&last, tenant, fail_closed)).ok()?;
            made = Made { evaluated, counted: last.counted(), view: last };
        }
        Some(made)
    }

    /// Returns whether allows in a tenant may still be sent. `holds` re-evaluates them in a newer read context.
    /// Decisions that were not served under the lease always pass.
    pub(crate) fn revalidate(
        self,
        served: &Served,
        tenant: &TenantId,
        holds: impl Fn(&ReadContext<'_>) -> bool,
    ) -> bool {
        let Some(mut counted) = served.counted else { return true };
        if self.node.process.faults.has(Fault::EmitTouched) {
            return true;
        }
        loop {
            match self.node.group.emit() {
                Ok(last) if !last.may_revoke(counted, tenant) => return true,
                Ok(last) if holds(&ReadContext::with_pending(&last, tenant, false)) => counted = last.counted(),
                Ok(_) | Err(_) => return false,
            }
        }
    }
}

/// A decision and the view that it was evaluated on.
struct Made<T> {
    evaluated: Evaluated<T>,
    view: Arc<View>,
    counted: ReadWatermark,
}
