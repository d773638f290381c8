//! Resource and subject lookups.
//!
//! A lookup uses one version and one evaluation time throughout, so that its results are consistent. It runs in batches
//! as the caller consumes results, and any node can resume it at that version from a [`Cursor`].
//!
//! INVARIANT: unless a lookup began at an exact revision or time, it gives only access that a check allows when the result is sent.
//! A later page is narrowed by the state at its own start, and each batch again by newer entries, under a valid lease.

mod cache;
mod cursor;
pub(crate) mod guard;
mod intervals;
mod lookback;
mod prepared;
mod query;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use futures::future::OptionFuture;
use portcullis_eval::{Budget, Verdict};
use portcullis_model::{
    Clock, ConsistencyToken, Context, Contextual, Object, ObjectKey, PermissionName, RelationName, Revision, Subject,
    TenantId, TypeName, limit,
};
use portcullis_storage::state::{Stored, View};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::past::blocking;
use crate::read::view::{Freshness, Served, ServedBy, ViewError};
use crate::read::worker_pool::WorkerPool;
use prepared::{CHUNK_CANDIDATES, Prepared};
use query::Request;

pub(crate) use cache::{LookupCache, expire_cached_lookups};
pub use cursor::{Cursor, CursorError, CursorKey};
pub use guard::LookupGuard;
pub use intervals::{Access, AccessInterval, Point};
pub use lookback::{Lookback, LookbackError, LookbackQuery, TOKEN_GROUPS, When};

/// The maximum number of results that are revalidated together.
const BATCH_MAX: usize = 256;
/// How many chunks of candidates are checked while earlier results are sent.
const AHEAD_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupQuery {
    /// The resources of a type on which a subject has a permission.
    Resources {
        subject: Subject,
        permission: PermissionName,
        object_type: TypeName,
        /// Limits the results to this object and its descendants.
        within: Option<Object>,
        /// Values for caveat parameters.
        context: Context,
        /// Relationships that hold for this lookup only.
        contextual: Contextual,
    },
    /// The subjects of a type that have a permission on a resource.
    Subjects {
        permission: PermissionName,
        resource: Object,
        subject_type: TypeName,
        /// For usersets, their relation.
        subject_relation: Option<RelationName>,
        /// Whether the context must decide every caveat on the way to a subject, even if no result depends on it.
        needs_whole_context: bool,
        /// Values for caveat parameters.
        context: Context,
        /// Relationships that hold for this lookup only.
        contextual: Contextual,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Beginning {
    First(Freshness),
    /// After a cursor. The results must also hold at this freshness, which is linearizable by default unless the lookup is
    /// historical. An exact one counts as none, because the cursor fixes the revision.
    After(Cursor, Option<Freshness>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub who: Who,
    /// The missing caveat parameters; empty if the result is unconditional.
    pub missing: BTreeSet<Arc<str>>,
}

impl Found {
    fn of(who: Who, verdict: Verdict) -> Option<Self> {
        match verdict {
            Verdict::Yes => Some(Self { who, missing: BTreeSet::new() }),
            Verdict::Conditional(missing) => Some(Self { who, missing }),
            Verdict::No => None,
        }
    }
}

/// The subject or resource of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    One(ObjectKey),
    /// A wildcard: every object of the type that is not returned individually, with exceptions.
    Anyone {
        /// The exceptions, sorted. They include conditional subjects, which are also returned individually.
        excluded: Vec<(ObjectKey, BTreeSet<Arc<str>>)>,
    },
}

impl Who {
    /// Returns the id, unless this is a wildcard.
    pub fn one(&self) -> Option<&ObjectKey> {
        match self {
            Self::One(id) => Some(id),
            Self::Anyone { .. } => None,
        }
    }
}

/// The results among some candidates, and the first candidate after them.
type Checked = Result<(Vec<Found>, usize), DecideError>;

/// A lookup in progress.
pub struct Lookup {
    prepared: Arc<Prepared>,
    served: Served,
    token: ConsistencyToken,
    /// For a later page, the version and time at which its results must hold too.
    present: Option<(Arc<View>, Clock)>,
    /// The number of results that did not.
    dropped: usize,
    /// The first candidate that is not checked yet.
    next: usize,
    /// Results that have not been revalidated and returned yet.
    ready: VecDeque<Found>,
    /// The checks of the next pieces, which run while `ready` is sent, each with its first candidate.
    ahead: VecDeque<(usize, JoinHandle<Checked>)>,
    /// The number of results that may still be returned.
    left: usize,
    /// The size of the next batch.
    batch: usize,
    is_done: bool,
    marks_failures: bool,
    deadline: Instant,
    pool: Arc<WorkerPool>,
}

impl Checks<'_> {
    /// Starts a lookup that returns at most `max` results: waits for a suitable version and collects the candidates.
    pub async fn lookup(
        self,
        beginning: Beginning,
        tenant: &TenantId,
        sought: LookupQuery,
        max: usize,
        deadline: Instant,
    ) -> Result<Lookup, DecideError> {
        self.node.metering().charge(tenant, Load::Checks(1))?;
        let request = Request::new(tenant, sought);
        let lookup = match beginning {
            Beginning::First(freshness) => {
                let served = self.prove_fresh_with_watermark(freshness, tenant, deadline).await?;
                let now = served.then.unwrap_or_else(|| self.node.wall());
                let lookup = self.lookup_on(served, now, request, deadline).await?;
                if lookup.prepared.candidates.ids.len() >= max {
                    self.keep_lookup(&lookup, Revision::default());
                }
                lookup
            }
            Beginning::After(mut cursor, freshness) => {
                let resumed = self.node.shards().resume(tenant, crate::Position::Token(cursor.token), None, deadline);
                cursor.token = resumed.await?.unwrap_or(cursor.token);
                let mut lookup = self.resume_lookup(&cursor, request, deadline).await?;
                let freshness = freshness.filter(|freshness| !freshness.is_historical());
                if let Some(freshness) = freshness.or((!cursor.is_historical).then_some(Freshness::Linearizable)) {
                    let present = self.prove_fresh_with_watermark(freshness, tenant, deadline).await?;
                    if present.view.resident.created(tenant).is_none_or(|created| created > cursor.token.revision) {
                        return Err(CheckError::TenantMissing(tenant.clone()).into());
                    }
                    lookup.present = Some((Arc::clone(&present.view), self.node.wall()));
                    lookup.served = Served { view: lookup.served.view, token: lookup.served.token, ..present };
                }
                Lookup { next: lookup.prepared.candidates.ids.after(&cursor.after), ..lookup }
            }
        };
        Ok(Lookup { left: max, ..lookup })
    }

    /// Returns a lookup at the version and time of a cursor, from the cache if possible.
    async fn resume_lookup(
        self,
        &Cursor { token, now, .. }: &Cursor,
        request: Arc<Request>,
        deadline: Instant,
    ) -> Result<Lookup, DecideError> {
        let tenant = request.tenant.clone();
        let past = self.node.past_of(&tenant, token, false, deadline).await?;
        let erased = past.last_erasure(&tenant).map_err(ViewError::from)?;
        let erased = erased.ok_or_else(|| CheckError::TenantMissing(tenant.clone()))?;
        let Some(prepared) = self.node.lookups.get(&request, (token.revision, now), erased) else {
            let served = self.node.exactly(token, &tenant, deadline).await?;
            let lookup = self.lookup_on(served, now, request, deadline).await?;
            self.keep_lookup(&lookup, erased);
            return Ok(lookup);
        };
        let reading = if let Some(stamp) = prepared.stamp.get() {
            *stamp
        } else {
            let stamp = blocking(move || past.stamp(&tenant)).await?;
            let stamp = stamp.ok_or_else(|| CheckError::TenantMissing(request.tenant.clone()))?;
            *prepared.stamp.get_or_init(|| stamp)
        };
        let view = Arc::clone(&prepared.view);
        let then = Some(Clock { reading, error_ms: 0 });
        let served = Served {
            view,
            token: token.revision,
            by: ServedBy::Nothing,
            counted: None,
            overtaken: None,
            then,
            age: None,
        };
        Ok(self.begin_lookup(prepared, served, deadline))
    }

    /// Keeps a lookup for its next page. It reflects the erasures up to `erased`, and up to its own revision.
    fn keep_lookup(self, Lookup { prepared, served, .. }: &Lookup, erased: Revision) {
        let view_bytes = if served.view.is_from_history() { served.view.resident.bytes_estimate() } else { 0 };
        self.node.lookups.put(prepared, erased, usize::try_from(view_bytes).unwrap_or(usize::MAX / 2));
    }

    /// Starts a lookup at a given version and time.
    async fn lookup_on(
        self,
        served: Served,
        now: Clock,
        request: Arc<Request>,
        deadline: Instant,
    ) -> Result<Lookup, DecideError> {
        let candidates =
            request.evaluate(&self.node.process.pool, deadline, &served.view, now, |sought, stored, now, budget| {
                sought.candidates((stored, None), now, budget)
            });
        let candidates = candidates.await?;
        let prepared = Prepared::new(request, Arc::clone(&served.view), now, candidates);
        Ok(self.begin_lookup(Arc::new(prepared), served, deadline))
    }

    fn begin_lookup(self, prepared: Arc<Prepared>, served: Served, deadline: Instant) -> Lookup {
        Lookup {
            prepared,
            token: ConsistencyToken { group: self.node.group_id(), revision: served.view.revision },
            served,
            present: None,
            dropped: 0,
            next: 0,
            ready: VecDeque::new(),
            ahead: VecDeque::new(),
            left: usize::MAX,
            batch: BATCH_MAX,
            is_done: false,
            marks_failures: false,
            deadline,
            pool: Arc::clone(&self.node.process.pool),
        }
    }

    /// Returns the next batch of results in id order, with the wildcard last; `None` at the end. Unless the batch is sent
    /// immediately, it must be revalidated with its guard.
    pub async fn found(self, lookup: &mut Lookup) -> Result<Option<(Vec<Found>, LookupGuard)>, DecideError> {
        while lookup.left > 0 {
            // Boxed so that it does not enlarge the future of every result.
            let found = Box::pin(lookup.next_batch()).await?;
            if found.is_empty() {
                break;
            }
            let (found, guard) = self.settle_batch(lookup, found).await?;
            if !found.is_empty() {
                return Ok(Some((found, guard)));
            }
        }
        Ok(None)
    }

    /// Returns the part of a batch that may be sent now, and its guard.
    async fn settle_batch(
        self,
        lookup: &mut Lookup,
        mut found: Vec<Found>,
    ) -> Result<(Vec<Found>, LookupGuard), DecideError> {
        let mut guard = LookupGuard {
            request: Arc::clone(&lookup.prepared.request),
            counted: lookup.served.counted,
            dependencies: None,
            candidates: lookup.prepared.candidates.ids.len(),
            deadline: lookup.deadline,
        };
        for _ in 0..guard::ATTEMPTS_MAX {
            if self.settle_lookup(&mut guard, &mut found).await? || found.is_empty() {
                lookup.left -= found.len();
                lookup.batch = BATCH_MAX.min(lookup.batch + lookup.batch / 8 + 1);
                return Ok((found, guard));
            }
            lookup.batch = found.len().div_ceil(2);
            for later in found.drain(lookup.batch..).rev() {
                lookup.ready.push_front(later);
            }
        }
        Err(CheckError::Overtaken.into())
    }

    /// Like [`Node::prove_fresh`](crate::Node::prove_fresh), but also records the read watermark if the read is
    /// served under the lease.
    pub(crate) async fn prove_fresh_with_watermark(
        self,
        freshness: Freshness,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        if !matches!(freshness, Freshness::Linearizable | Freshness::FailClosed) {
            return self.node.view(freshness, tenant, deadline).await;
        }
        loop {
            let group = &self.node.group;
            let untouched = || {
                let view = group.newest();
                (!view.may_touch(view.counted_without_overlay(), tenant, &|_, _| true)).then_some(view)
            };
            let Ok((began, _)) = group.begin_read() else {
                let reached = self.node.reach_read_index(deadline).await?;
                if let portcullis_consensus::Reached::Delayed(index) = reached
                    && let Some(view) = untouched()
                {
                    return Ok(Served::overtaking(&view, index, ServedBy::Leader));
                }
                return Ok(self.node.view_of_read_index(reached, deadline).await?);
            };
            let overtaking = async {
                group.until_delayed(began.registered().index).await;
                untouched()
            };
            let waited = tokio::select! {
                biased;
                waited = group.unless_cut_off(group.wait_registered(&began, deadline)) => waited.map_err(ViewError::from)?,
                Some(view) = overtaking => Some(view),
            };
            if let Some(view) = waited {
                return Ok(Served::by_lease(&began, &view, ServedBy::Lease, view.counted_without_overlay()));
            }
        }
    }
}

impl Lookup {
    /// Returns the version that the lookup reads.
    pub fn served(&self) -> &Served {
        &self.served
    }

    /// Makes a candidate whose check fails a conditional result that names the error. For reports, which read an exact revision
    /// in one page.
    pub fn mark_failures(&mut self) {
        self.marks_failures = true;
    }

    pub fn sought(&self) -> &LookupQuery {
        &self.prepared.request.sought
    }

    /// Returns the cursor that resumes after a result, as text.
    pub fn cursor_after(&self, id: &ObjectKey, key: &CursorKey) -> String {
        let key = self.served.then.map(|_| key);
        cursor::text(self.token, self.prepared.now, id, &self.prepared.request.binding, key)
    }

    /// Returns whether no result follows those that were returned, not even on a later page.
    pub fn is_exhausted(&self) -> bool {
        self.is_done && self.ready.is_empty()
    }

    /// Takes the next results, and finds out whether they are the last.
    async fn next_batch(&mut self) -> Result<Vec<Found>, DecideError> {
        self.fill(self.left).await?;
        let found: Vec<Found> = self.ready.drain(..self.ready.len().min(self.batch).min(self.left)).collect();
        // An error belongs to the results that follow, and occurs again if they are requested.
        drop(self.fill((self.left - found.len()).max(1)).await);
        Ok(found)
    }

    /// Evaluates candidates until a result is ready or there are no more. An error leaves the position as it was.
    async fn fill(&mut self, needed: usize) -> Result<(), DecideError> {
        while self.ready.is_empty() && !self.is_done {
            if self.next < self.prepared.candidates.ids.len() {
                let ahead = self.ahead.pop_front().filter(|(first, _)| *first == self.next).map(|(_, check)| check);
                let (found, next) = match OptionFuture::from(ahead).await {
                    Some(Ok(checked)) => checked?,
                    // The steps double while results turn out to be revoked.
                    Some(Err(_)) | None => self.check(self.next, needed.saturating_add(self.dropped)).await?,
                };
                self.ready = self.narrow(found).await?.into();
                self.next = next;
                self.check_ahead(needed);
            } else {
                let wildcard = self.wildcard().await?;
                self.ready = self.narrow(Vec::from_iter(wildcard)).await?.into();
                self.is_done = true;
            }
        }
        Ok(())
    }

    /// Removes the access that has ended between the first page and this one.
    async fn narrow(&mut self, found: Vec<Found>) -> Result<Vec<Found>, DecideError> {
        if found.is_empty() {
            return Ok(found);
        }
        let Some((view, now)) = self.present.as_ref() else { return Ok(found) };
        let count = found.len();
        let kept = self.prepared.request.evaluate(
            &self.pool,
            self.deadline,
            view,
            *now,
            move |sought, stored, now, budget| {
                sought.narrow((stored, None), &found, now, budget, limit::LOOKUP_VISITED_MAX)
            },
        );
        let kept = kept.await?;
        self.dropped += count - kept.len();
        Ok(kept)
    }

    /// Starts the checks of the next pieces, unless the earlier ones may have all the results that are wanted.
    fn check_ahead(&mut self, needed: usize) {
        // A piece ends early once it has the results that were wanted of it.
        if self.ahead.front().is_some_and(|(first, _)| *first != self.next) {
            self.ahead.clear();
        }
        // The exclusions of a wildcard are recorded in order.
        let count = if self.prepared.candidates.wildcard { 1 } else { AHEAD_MAX };
        for skipped in (self.ahead.len()..count).map(|chunks| chunks * CHUNK_CANDIDATES) {
            let first = self.next + skipped;
            let needed = needed.saturating_sub(self.ready.len() + skipped);
            if first >= self.prepared.candidates.ids.len() || needed == 0 {
                break;
            }
            self.ahead.extend(self.pool.spawn(self.check(first, needed)).map(|check| (first, check)));
        }
    }

    async fn wildcard(&self) -> Result<Option<Found>, DecideError> {
        if !self.prepared.candidates.wildcard {
            return Ok(None);
        }
        let verdict =
            match self.evaluate(|sought, stored, now, budget| sought.anyone((stored, None), now, budget)).await {
                Err(DecideError::Check(error)) if self.marks_failures => Verdict::Conditional(error.into_mark()?),
                verdict => verdict?,
            };
        if verdict == Verdict::No {
            return Ok(None);
        }
        loop {
            match self.prepared.exclusions() {
                Ok(excluded) => return Ok(Found::of(Who::Anyone { excluded }, verdict)),
                // Other nodes served some of the earlier pages.
                Err(next) => drop(self.check(next, usize::MAX).await?),
            }
        }
    }

    fn check(&self, first: usize, needed: usize) -> impl Future<Output = Checked> + Send + use<> {
        let prepared = Arc::clone(&self.prepared);
        let marks_failures = self.marks_failures;
        self.evaluate(move |_, stored, _, budget| {
            if marks_failures {
                prepared.check_marking(stored, first, budget)
            } else {
                prepared.check(stored, first, needed, budget)
            }
        })
    }

    /// Runs an evaluation of the lookup's version on the worker pool.
    fn evaluate<T, F>(&self, evaluate: F) -> impl Future<Output = Result<T, DecideError>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&LookupQuery, Stored<'_>, Clock, &Budget<'_>) -> Result<T, CheckError> + Send + 'static,
    {
        let prepared = Arc::clone(&self.prepared);
        let pool = Arc::clone(&self.pool);
        let deadline = self.deadline;
        async move {
            let Prepared { request, view, now, .. } = &*prepared;
            request.evaluate(&pool, deadline, view, *now, evaluate).await
        }
    }
}

#[cfg(test)]
mod tests;
