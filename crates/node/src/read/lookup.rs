//! Resource and subject lookups.
//!
//! A lookup uses one version and one evaluation time throughout, so that its results are consistent. It runs in batches
//! as the caller consumes results, and any node can resume it at that version from a [`Cursor`].
//!
//! As with checks, each batch is revalidated before it is sent: the lease must be valid, and no newer entry may revoke
//! any result. Otherwise the lookup fails. Resuming from its last cursor is a historical read at its version, with no
//! freshness guarantee.

mod cursor;
mod intervals;
mod lookback;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_eval::{
    self as eval, Budget, EvaluationContext, ResourceQuery, SubjectCandidates, SubjectQuery, Verdict,
};
use portcullis_model::{
    Clock, Context, Object, ObjectKey, PermissionName, RelationName, Subject, TenantId, Token, TypeName, limit,
};
use portcullis_storage::resident::TenantOverlay;
use portcullis_storage::state::Stored;
use tokio::time::Instant;

use crate::node::Node;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, ReadContext};
use crate::read::over::over;
use crate::read::view::{Freshness, Served, ServedBy, ViewError};
use crate::read::worker_pool::WorkerPool;

pub use cursor::{Cursor, CursorError};
pub use intervals::{AccessInterval, Held, Point};
pub use lookback::{Asked, Lookback, LookbackError, When};

/// The number of candidates checked between revalidations.
const PIECE: usize = 256;

/// A lookup query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupQuery {
    /// The resources of a type on which a subject has a permission.
    Resources {
        /// The subject.
        subject: Subject,
        /// The permission.
        permission: PermissionName,
        /// The type of the resources.
        object_type: TypeName,
        /// Values for caveat parameters.
        context: Context,
    },
    /// The subjects of a type that have a permission on a resource.
    Subjects {
        /// The permission.
        permission: PermissionName,
        /// The resource.
        resource: Object,
        /// The type of the subjects.
        subject_type: TypeName,
        /// For usersets, their relation.
        subject_relation: Option<RelationName>,
        /// Values for caveat parameters.
        context: Context,
    },
}

/// Where a lookup starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// At the first result.
    First(Freshness),
    /// After a cursor.
    Behind(Cursor),
}

/// A lookup result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The subject or resource.
    pub who: Who,
    /// The missing caveat parameters; empty if the result is unconditional.
    pub missing: BTreeSet<Arc<str>>,
}

/// The subject or resource of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// A single object, by id.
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

/// A lookup in progress.
pub struct Lookup {
    tenant: TenantId,
    sought: Arc<LookupQuery>,
    served: Served,
    now: Clock,
    candidates: Arc<SubjectCandidates>,
    /// The first candidate that is not checked yet.
    next: usize,
    excluded: Vec<(ObjectKey, BTreeSet<Arc<str>>)>,
    is_done: bool,
    deadline: Instant,
    pool: Arc<WorkerPool>,
}

impl Lookup {
    /// Returns the version that the lookup reads.
    pub fn served(&self) -> &Served {
        &self.served
    }

    /// Returns an exhausted copy, for use with [`Node::revalidate_lookup`] only.
    pub fn found_already(&self) -> Self {
        Self {
            tenant: self.tenant.clone(),
            sought: Arc::clone(&self.sought),
            served: self.served.clone(),
            now: self.now,
            candidates: Arc::default(),
            next: 0,
            excluded: Vec::new(),
            is_done: true,
            deadline: self.deadline,
            pool: Arc::clone(&self.pool),
        }
    }
}

impl Node {
    /// Starts a lookup: waits for a suitable version and collects the candidates.
    pub async fn lookup(
        &self,
        beginning: Beginning,
        tenant: &TenantId,
        sought: LookupQuery,
        deadline: Instant,
    ) -> Result<Lookup, DecideError> {
        self.charge(tenant, Load::Checks(1))?;
        let (served, now, after) = match beginning {
            Beginning::First(freshness) => {
                let served = self.standing(freshness, tenant, deadline).await?;
                let now = served.then.unwrap_or_else(|| self.wall());
                (served, now, None)
            }
            Beginning::Behind(Cursor { token, now, after }) => {
                (self.exactly(token, tenant, deadline).await?, now, Some(after))
            }
        };
        let mut lookup = self.lookup_on((served, now), tenant, sought, deadline).await?;
        if let Some(after) = after {
            let next = lookup.candidates.ids.partition_point(|id| *id <= after);
            // The wildcard result comes last and lists its exclusions, so the skipped candidates must be checked too.
            while lookup.candidates.wildcard && lookup.next < next {
                lookup.check_piece(next).await?;
            }
            lookup.next = next;
        }
        Ok(lookup)
    }

    /// Starts a lookup at a given version and time.
    async fn lookup_on(
        &self,
        (served, now): (Served, Clock),
        tenant: &TenantId,
        sought: LookupQuery,
        deadline: Instant,
    ) -> Result<Lookup, DecideError> {
        if served.view.tenant(tenant).is_none() {
            return Err(CheckError::unusable(&served.view, tenant).into());
        }
        let mut lookup = Lookup {
            tenant: tenant.clone(),
            sought: Arc::new(sought),
            served,
            now,
            candidates: Arc::default(),
            next: 0,
            excluded: Vec::new(),
            is_done: false,
            deadline,
            pool: Arc::clone(&self.pool),
        };
        lookup.candidates =
            Arc::new(lookup.evaluate(|sought, stored, _, budget| sought.candidates(stored, budget)).await?);
        Ok(lookup)
    }

    /// Returns the next batch of results in id order, with the wildcard last; `None` at the end. The batch is valid
    /// only if it is sent immediately.
    pub async fn found(&self, lookup: &mut Lookup) -> Result<Option<Vec<Found>>, DecideError> {
        let mut found = Vec::new();
        while found.is_empty() && lookup.next < lookup.candidates.ids.len() {
            found = lookup.check_piece(usize::MAX).await?;
        }
        if found.is_empty() && !std::mem::replace(&mut lookup.is_done, true) && lookup.candidates.wildcard {
            let missing = match lookup.evaluate(LookupQuery::anyone).await? {
                Verdict::No => return Ok(None),
                Verdict::Yes => BTreeSet::new(),
                Verdict::Conditional(missing) => missing,
            };
            found.push(Found { who: Who::Anyone { excluded: std::mem::take(&mut lookup.excluded) }, missing });
        }
        if found.is_empty() {
            return Ok(None);
        }
        self.revalidate_lookup(lookup, &found)?;
        Ok(Some(found))
    }

    /// Revalidates results that were not sent immediately.
    pub fn revalidate_lookup(&self, lookup: &Lookup, found: &[Found]) -> Result<(), DecideError> {
        let holds = |read_context: &ReadContext<'_>| self.lookup_results_hold(read_context, lookup, found);
        if self.revalidate(&lookup.served, &lookup.tenant, holds) { Ok(()) } else { Err(CheckError::Overtaken.into()) }
    }

    /// Returns the cursor that resumes after a result.
    pub fn cursor(&self, lookup: &Lookup, behind: &ObjectKey) -> Cursor {
        let token = Token { group: self.group_id(), revision: lookup.served.view.revision };
        Cursor { token, now: lookup.now, after: behind.clone() }
    }

    /// Like [`Node::prove_fresh`], but also records the read watermark if the read is served under the lease.
    pub(crate) async fn standing(
        &self,
        freshness: Freshness,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<Served, DecideError> {
        if !matches!(freshness, Freshness::Linearizable | Freshness::FailClosed) {
            return self.view(freshness, tenant, deadline).await;
        }
        loop {
            let Ok((began, _)) = self.group.begin_read() else { return Ok(self.view_without_lease(deadline).await?) };
            let waited = self
                .group
                .unless_cut_off(self.group.wait_registered(&began, deadline))
                .await
                .map_err(ViewError::from)?;
            if let Some(view) = waited {
                let counted = Some(view.counted_without_overlay());
                let token = portcullis_model::Revision(began.token(view.mark()).max(view.mark().registered.index));
                let (by, view) = (ServedBy::Lease, Arc::clone(&view.state));
                return Ok(Served { view, token, by, counted, then: None, age: None });
            }
        }
    }

    /// Returns whether the results still hold in another read context.
    fn lookup_results_hold(&self, read_context: &ReadContext<'_>, lookup: &Lookup, found: &[Found]) -> bool {
        let Ok((stored, overlay)) = read_context.tenant(&lookup.tenant) else { return false };
        let one = |found: &Found| match &found.who {
            Who::One(id) => Some(id.clone()),
            // The wildcard's exclusions may have changed.
            Who::Anyone { .. } => None,
        };
        let Some(ids): Option<Vec<ObjectKey>> = found.iter().map(one).collect() else { return false };
        let (is_late, now) = (|| Instant::now() >= lookup.deadline, read_context.now(self));
        let budget = Budget::new(&is_late);
        let again = lookup.sought.check((stored, overlay), &ids, now, &budget);
        let says = |(found, again): (&Found, Verdict)| match again {
            Verdict::Yes => found.missing.is_empty(),
            Verdict::Conditional(missing) => missing == found.missing,
            Verdict::No => false,
        };
        again.is_ok_and(|again| found.iter().zip(again).all(says))
    }
}

impl Lookup {
    /// Checks the next batch of candidates, up to `end`, and returns the matches.
    async fn check_piece(&mut self, end: usize) -> Result<Vec<Found>, DecideError> {
        let end = (self.next + PIECE).min(end).min(self.candidates.ids.len());
        let (candidates, piece) = (Arc::clone(&self.candidates), self.next..end);
        let checked = self.evaluate(move |sought, stored, now, budget| {
            sought.check((stored, None), &candidates.ids[piece], now, budget)
        });
        let verdicts = checked.await?;
        let mut found = Vec::new();
        for (id, verdict) in self.candidates.ids[self.next..end].iter().zip(verdicts) {
            if self.candidates.wildcard {
                match &verdict {
                    Verdict::Yes => {}
                    Verdict::Conditional(missing) => self.excluded.push((id.clone(), missing.clone())),
                    Verdict::No => self.excluded.push((id.clone(), BTreeSet::new())),
                }
            }
            let who = Who::One(id.clone());
            match verdict {
                Verdict::Yes => found.push(Found { who, missing: BTreeSet::new() }),
                Verdict::Conditional(missing) => found.push(Found { who, missing }),
                Verdict::No => {}
            }
        }
        self.next = end;
        Ok(found)
    }

    /// Runs an evaluation on the worker pool.
    async fn evaluate<T: Send + 'static>(
        &self,
        evaluate: impl FnOnce(&LookupQuery, Stored<'_>, Clock, &Budget<'_>) -> Result<T, CheckError> + Send + 'static,
    ) -> Result<T, DecideError> {
        let (view, tenant, sought) = (Arc::clone(&self.served.view), self.tenant.clone(), Arc::clone(&self.sought));
        let (now, deadline) = (self.now, self.deadline);
        let evaluate = async move {
            let stored = view.tenant(&tenant).expect("INVARIANT: a lookup starts in an existing tenant");
            evaluate(&sought, stored, now, &Budget::new(&|| Instant::now() >= deadline))
        };
        Ok(self.pool.run(&self.tenant, deadline, evaluate).await??)
    }
}

impl LookupQuery {
    fn candidates(&self, stored: Stored<'_>, budget: &Budget<'_>) -> Result<SubjectCandidates, CheckError> {
        let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..*budget };
        match self {
            Self::Resources { subject, permission, object_type, .. } => {
                let query = ResourceQuery { subject, permission, object_type };
                let ids = over!(stored, None, |snapshot| eval::resource_candidates(snapshot, query, &budget))?;
                Ok(SubjectCandidates { ids, wildcard: false })
            }
            Self::Subjects { permission, resource, subject_type, subject_relation, .. } => {
                let subject_relation = subject_relation.as_ref();
                let query = SubjectQuery { permission, resource, subject_type, subject_relation };
                over!(stored, None, |snapshot| eval::subject_candidates(snapshot, query, &budget))
            }
        }
    }

    fn check(
        &self,
        (stored, overlay): (Stored<'_>, Option<&TenantOverlay>),
        ids: &[ObjectKey],
        now: Clock,
        budget: &Budget<'_>,
    ) -> Result<Vec<Verdict>, CheckError> {
        let now = EvaluationContext { clock: Some(now), context: Some(self.context()) };
        match self {
            Self::Resources { subject, permission, object_type, .. } => {
                let query = ResourceQuery { subject, permission, object_type };
                over!(stored, overlay, |snapshot| eval::check_resources(snapshot, query, ids, now, budget))
            }
            Self::Subjects { permission, resource, subject_type, subject_relation, .. } => {
                let subject_relation = subject_relation.as_ref();
                let query = SubjectQuery { permission, resource, subject_type, subject_relation };
                over!(stored, overlay, |snapshot| eval::check_subjects(snapshot, query, ids, now, budget))
            }
        }
    }

    fn anyone(&self, stored: Stored<'_>, now: Clock, budget: &Budget<'_>) -> Result<Verdict, CheckError> {
        let now = EvaluationContext { clock: Some(now), context: Some(self.context()) };
        match self {
            Self::Resources { .. } => Ok(Verdict::No),
            Self::Subjects { permission, resource, subject_type, subject_relation, .. } => {
                let subject_relation = subject_relation.as_ref();
                let query = SubjectQuery { permission, resource, subject_type, subject_relation };
                over!(stored, None, |snapshot| eval::check_anyone(snapshot, query, now, budget))
            }
        }
    }

    fn context(&self) -> &Context {
        match self {
            Self::Resources { context, .. } | Self::Subjects { context, .. } => context,
        }
    }
}
