//! Historical subject lookups: who had a permission on a resource between two times, during which intervals, and by
//! which path.
//!
//! A lookup's result can change only when data that it may depend on is modified or expires. The lookup therefore runs
//! at the start time and again at each such event, on a version derived from the previous one and the change records.
//!
//! INVARIANT: the result for any time matches a check as of that time, and never looks more complete than it is. A subject whose
//! check fails is marked, and so is a group to which tokens may add members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use portcullis_eval::{self as eval, Budget, DependencySet, EvaluationContext, Query};
use portcullis_machine::{Change, Effect, Item};
use portcullis_model::{
    Clock, ConsistencyToken, Context, Contextual, Object, PermissionName, RelationName, Revision, Subject, TenantId,
    Timestamp, TypeName, limit,
};
use portcullis_storage::state::{ReadLimits, Stored, View};
use tokio::time::Instant;

use super::intervals::{Access, AccessInterval, OpenIntervals, Point};
use super::query::Request;
use super::{Found, LookupQuery, Who};
use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::over::over;
use crate::read::past::blocking;
use crate::read::view::{Freshness, Served, ServedBy, ViewError};
use crate::watch::concerned;

/// Limits on one read of change records.
pub(super) const READ_LIMITS: ReadLimits = ReadLimits { records: 1_000, bytes: 1_024 * 1_024 };
/// The maximum number of access intervals per batch, since each may carry a long path.
const INTERVALS_PER_BATCH: usize = 16;
/// Stands among the missing parameters of a row that depends on the groups in a token.
pub const TOKEN_GROUPS: &str = "token_groups";

/// A historical lookup query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookbackQuery {
    pub permission: PermissionName,
    pub resource: Object,
    /// The subject type, with the relation for usersets. `None` means all object types.
    pub kind: Option<(TypeName, Option<RelationName>)>,
    /// The usersets that tokens may put such subjects in. Those that have the permission are results too.
    pub token_groups: BTreeSet<(TypeName, RelationName)>,
    /// Values for caveat parameters.
    pub context: Context,
}

/// A requested point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Now,
    /// The time of a revision.
    Revision(ConsistencyToken),
    Time(Timestamp),
}

#[derive(Debug, thiserror::Error)]
pub enum LookbackError {
    /// One of its lookups failed.
    #[error(transparent)]
    Decide(#[from] DecideError),
    #[error("the end time, {until}, is before the start time, {since}: swap them")]
    Backwards { since: Timestamp, until: Timestamp },
    #[error("tenant `{tenant}` was deleted at {deleted}, with its history: use a later start time")]
    TenantDeleted { tenant: TenantId, deleted: Timestamp },
    #[error(
        "more than {max} changes in the interval may affect the result: query from the start time until \
         {reached}, then continue from there"
    )]
    TooLong {
        max: usize,
        /// The latest end time within the limit.
        reached: Timestamp,
    },
}

impl From<ViewError> for LookbackError {
    fn from(error: ViewError) -> Self {
        Self::Decide(error.into())
    }
}

impl From<CheckError> for LookbackError {
    fn from(error: CheckError) -> Self {
        Self::Decide(error.into())
    }
}

/// A historical lookup in progress.
pub struct Lookback {
    tenant: TenantId,
    query: LookbackQuery,
    view: Arc<View>,
    now: Clock,
    basis: DependencySet,
    /// The end of the interval.
    end: Point,
    /// The last change processed, relevant or not, so that it is the same on every node.
    passed: Revision,
    /// Changes that were read but not yet processed.
    changes: VecDeque<Change>,
    /// The revision up to which changes were read.
    reached: Revision,
    evaluations: usize,
    intervals: OpenIntervals,
    /// Access intervals that have ended and were not yet returned.
    ended: VecDeque<AccessInterval>,
    /// Set while the permission has been undefined at every point so far.
    unknown: Option<CheckError>,
    /// Whether a point so far had the permission. A tenant without a schema accepts any name, so there only a holder shows that.
    was_defined: bool,
    is_done: bool,
    deadline: Instant,
}

impl Lookback {
    /// Returns the last point of the interval.
    pub fn end(&self) -> Point {
        self.end
    }
}

impl Checks<'_> {
    /// Starts a historical lookup over an interval, or only at `until` if there is no start.
    pub async fn start_lookback(
        self,
        tenant: &TenantId,
        query: LookbackQuery,
        since: Option<When>,
        until: When,
        deadline: Instant,
    ) -> Result<Lookback, LookbackError> {
        self.node.metering().charge(tenant, Load::Checks(1)).map_err(DecideError::from)?;
        let (view, now) = match since {
            None => self.at(until, tenant, deadline).await?,
            Some(since) => self.beginning(since, tenant, deadline).await?,
        };
        let begin = Point { revision: view.revision, time: now.reading };
        let end = if since.is_some() { self.point(until, tenant, deadline).await? } else { begin };
        if end.revision < begin.revision || end.time < begin.time {
            return Err(LookbackError::Backwards { since: begin.time, until: end.time });
        }
        let mut lookback = Lookback {
            tenant: tenant.clone(),
            query,
            view,
            now,
            basis: DependencySet::default(),
            end,
            passed: begin.revision,
            changes: VecDeque::new(),
            reached: begin.revision,
            evaluations: 0,
            intervals: OpenIntervals::default(),
            ended: VecDeque::new(),
            unknown: None,
            was_defined: false,
            is_done: false,
            deadline,
        };
        self.evaluate_point(&mut lookback, None).await?;
        Ok(lookback)
    }

    /// Returns the next access intervals, ordered by their end; `None` when done.
    pub async fn intervals(self, lookback: &mut Lookback) -> Result<Option<Vec<AccessInterval>>, LookbackError> {
        while lookback.ended.is_empty() && !lookback.is_done {
            if let Some(point) = self.next_point(lookback).await? {
                self.evaluate_point(lookback, Some(point)).await?;
                continue;
            }
            lookback.is_done = true;
            if let Some(unknown) = lookback.unknown.take() {
                return Err(unknown.into());
            }
            let open = lookback.intervals.finish();
            lookback.ended.extend(open);
        }
        let max = lookback.ended.len().min(INTERVALS_PER_BATCH);
        let intervals: Vec<AccessInterval> = lookback.ended.drain(..max).collect();
        Ok((!intervals.is_empty()).then_some(intervals))
    }

    /// Returns the version and time of the start, or of the tenant's creation if that is later.
    async fn beginning(
        self,
        since: When,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<(Arc<View>, Clock), LookbackError> {
        match self.at(since, tenant, deadline).await {
            Err(DecideError::Check(missing @ CheckError::TenantMissing(_))) => {
                let reader = self.node.reader.clone();
                let of = tenant.clone();
                let made = blocking(move || Ok(reader.present()?.tenant(&of)?)).await?;
                // The latest rows may contain a tenant that is not visible yet.
                let made = made.filter(|made| made.created <= self.node.visible()).ok_or(missing)?;
                let revision = ConsistencyToken { group: self.node.group_id(), revision: made.created };
                let first = match since {
                    When::Now => made.created,
                    When::Revision(token) => token.revision,
                    When::Time(time) => self.node.token_at(time, deadline).await?.revision,
                };
                if let Some(deleted) = self.last_deletion(tenant, first, made.created, deadline).await? {
                    return Err(LookbackError::TenantDeleted { tenant: tenant.clone(), deleted });
                }
                Ok(self.at(When::Revision(revision), tenant, deadline).await?)
            }
            begun => Ok(begun?),
        }
    }

    /// Returns when a tenant was last deleted between two revisions, if it was.
    async fn last_deletion(
        self,
        tenant: &TenantId,
        mut after: Revision,
        upto: Revision,
        deadline: Instant,
    ) -> Result<Option<Timestamp>, LookbackError> {
        let is_deletion = |effect: &Effect| matches!(effect, Effect::DropTenant(gone) if gone == tenant);
        let mut deleted = None;
        while after < upto {
            if Instant::now() >= deadline {
                return Err(CheckError::DeadlineExceeded.into());
            }
            let reader = self.node.reader.clone();
            let read = blocking(move || Ok(reader.changes(after, upto, READ_LIMITS)?)).await?;
            let last = read.records.iter().rfind(|record| record.change.effects.iter().any(is_deletion));
            deleted = last.map(|record| record.change.at).or(deleted);
            after = read.reached;
        }
        Ok(deleted)
    }

    /// Resolves `when` to a version and a time.
    async fn at(self, when: When, tenant: &TenantId, deadline: Instant) -> Result<(Arc<View>, Clock), DecideError> {
        let served = match when {
            When::Now => self.prove_fresh_with_watermark(Freshness::Linearizable, tenant, deadline).await?,
            When::Revision(token) => self.node.exactly(token, tenant, deadline).await?,
            When::Time(time) => self.node.exactly_at(time, tenant, deadline).await?,
        };
        Ok((served.view, served.then.unwrap_or_else(|| self.node.wall())))
    }

    /// Like `at`, but does not build the version, which can be slow.
    async fn point(self, when: When, tenant: &TenantId, deadline: Instant) -> Result<Point, DecideError> {
        let (token, time) = match when {
            When::Now => {
                let (view, now) = self.at(when, tenant, deadline).await?;
                return Ok(Point { revision: view.revision, time: now.reading });
            }
            When::Revision(token) => (token, None),
            When::Time(time) => (self.node.token_at(time, deadline).await?, Some(time)),
        };
        let past = self.node.past_of(tenant, token, time.is_some(), deadline).await?;
        let of = tenant.clone();
        let stamp = blocking(move || past.stamp(&of)).await?;
        let stamp = stamp.ok_or_else(|| CheckError::TenantMissing(tenant.clone()))?;
        Ok(Point { revision: token.revision, time: time.unwrap_or(stamp) })
    }

    /// Advances to the next point at which the result may change, if any.
    async fn next_point(self, lookback: &mut Lookback) -> Result<Option<Point>, LookbackError> {
        loop {
            if lookback.changes.is_empty() && lookback.reached < lookback.end.revision {
                let reader = self.node.reader.clone();
                let after = lookback.reached;
                let upto = lookback.end.revision;
                let read = blocking(move || Ok((reader.changes(after, upto, READ_LIMITS)?, reader.time_resets()?)));
                let (read, resets) = read.await?;
                lookback.reached = read.reached;
                let changes = read.records.into_iter().map(|record| record.change);
                lookback.changes.extend(changes.map(|change| Change { at: resets.time_of(&change), ..change }));
                if Instant::now() >= lookback.deadline {
                    return Err(CheckError::DeadlineExceeded.into());
                }
                continue;
            }
            let next = lookback.changes.front().map(|change| change.at);
            let ends = lookback.basis.next_end(lookback.now.reading);
            // An expiry at the same time as a change takes effect with that change.
            if let Some(time) = ends.filter(|end| next.map_or(*end <= lookback.end.time, |next| *end < next)) {
                lookback.now = exactly(time);
                return Ok(Some(Point { revision: lookback.passed, time }));
            }
            let Some(change) = lookback.changes.pop_front() else { return Ok(None) };
            lookback.passed = change.revision;
            if self.follow(lookback, &change).await? {
                lookback.now = exactly(change.at);
                return Ok(Some(Point { revision: change.revision, time: change.at }));
            }
        }
    }

    /// Advances to the version after a change, and returns whether the result may differ there.
    async fn follow(self, lookback: &mut Lookback, change: &Change) -> Result<bool, LookbackError> {
        let Lookback { tenant, view, basis, deadline, .. } = lookback;
        let effects =
            || change.effects.iter().filter(|effect| concerned(effect) == Some(tenant) || effect.changes_rules());
        if effects().next().is_none() {
            return Ok(false);
        }
        if effects().any(|effect| matches!(effect, Effect::DropTenant(_))) {
            return Err(CheckError::TenantMissing(tenant.clone()).into());
        }
        let matters = effects().any(|effect| matters(basis, effect));
        match view.after(tenant, effects(), change.revision) {
            Some(next) => *view = Arc::new(next),
            // Rebuild from disk, but only if the version will be evaluated.
            None if matters => {
                let token = ConsistencyToken { group: self.node.group_id(), revision: change.revision };
                *view = self.node.exactly(token, tenant, *deadline).await?.view;
            }
            None => {}
        }
        Ok(matters)
    }

    /// Evaluates the lookup at a point and updates the access intervals.
    async fn evaluate_point(self, lookback: &mut Lookback, at: Option<Point>) -> Result<(), LookbackError> {
        if lookback.evaluations == limit::LOOKS_MAX {
            // Every point before this one has been evaluated.
            let reached = lookback.now.reading.minus_ms(1);
            return Err(LookbackError::TooLong { max: limit::LOOKS_MAX, reached });
        }
        lookback.evaluations += 1;
        let holders = match self.holders(lookback).await {
            // No subject has a permission before it is defined.
            Err(DecideError::Check(unknown @ CheckError::PermissionUnknown { .. })) => {
                if !lookback.was_defined {
                    lookback.unknown = Some(unknown);
                }
                BTreeMap::new()
            }
            Err(DecideError::Check(CheckError::TenantImporting(_))) => BTreeMap::new(),
            holders => {
                let holders = holders?;
                let mut schemas =
                    lookback.view.resident.tenant(&lookback.tenant).into_iter().flat_map(|index| index.schemas());
                lookback.was_defined |= !holders.is_empty() || schemas.next().is_some();
                lookback.unknown = None;
                holders
            }
        };
        lookback.ended.extend(lookback.intervals.advance(at, holders));
        Ok(())
    }

    /// Returns the subjects with access, and their paths, at the current version and time.
    async fn holders(self, lookback: &mut Lookback) -> Result<BTreeMap<Subject, Access>, DecideError> {
        let Lookback { tenant, query, view, now, deadline, .. } = lookback;
        let now = *now;
        let deadline = *deadline;
        let of = tenant.clone();
        let resource = query.resource.clone();
        let seen = Arc::clone(view);
        let basis = async move {
            let Some(stored) = seen.tenant(&of) else { return Err(CheckError::unusable(&seen, &of)) };
            let is_late = || Instant::now() >= deadline;
            let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&is_late) };
            over!(stored, None, |snapshot| DependencySet::of(snapshot, &resource, &budget))
        };
        lookback.basis = self.node.process.pool.run(tenant, deadline, basis).await??;
        let mut kinds = match &query.kind {
            Some(kind) => vec![kind.clone()],
            None => lookback.basis.types().iter().map(|object_type| (object_type.clone(), None)).collect(),
        };
        let asked = kinds.len();
        kinds.extend(query.token_groups.iter().cloned().map(|(group, relation)| (group, Some(relation))));
        let mut holders = BTreeMap::new();
        for (index, (subject_type, subject_relation)) in kinds.into_iter().enumerate() {
            let sought = LookupQuery::Subjects {
                permission: query.permission.clone(),
                resource: query.resource.clone(),
                subject_type: subject_type.clone(),
                subject_relation: subject_relation.clone(),
                context: query.context.clone(),
                needs_whole_context: false,
                contextual: Contextual::default(),
            };
            let token = view.revision;
            let by = ServedBy::Nothing;
            let view = Arc::clone(view);
            let served = Served { view, token, by, counted: None, overtaken: None, then: Some(now), age: None };
            let mut lookup = self.lookup_on(served, now, Request::new(tenant, sought), deadline).await?;
            lookup.mark_failures();
            while let Some((found, _)) = self.found(&mut lookup).await? {
                let found: Vec<_> =
                    found.into_iter().map(|one| access(one, &subject_type, subject_relation.as_ref())).collect();
                let subjects: Vec<Subject> = found.iter().map(|(subject, _)| subject.clone()).collect();
                let why =
                    lookup.evaluate(move |sought, stored, now, budget| explain(sought, stored, &subjects, now, budget));
                for ((subject, Access { mut missing, excluded, .. }), why) in found.into_iter().zip(why.await?) {
                    if index >= asked {
                        missing.insert(TOKEN_GROUPS.into());
                    }
                    holders.insert(subject, Access { missing, excluded, ..why });
                }
            }
        }
        Ok(holders)
    }
}

fn exactly(time: Timestamp) -> Clock {
    Clock { reading: time, error_ms: 0 }
}

/// Returns whether an effect may change a result that has this basis.
pub(super) fn matters(basis: &DependencySet, effect: &Effect) -> bool {
    effect.changes_rules()
        || effect.item().is_some_and(|(_, item)| match item {
            Item::Relationship(relationship, _) => basis.holds(&relationship.resource),
            Item::Grant(grant) => basis.holds(&grant.scope),
            Item::Role(..) | Item::Schema(_) | Item::Lock(..) => true,
            Item::Import(progress) => !progress.is_incomplete(),
            Item::Deactivation(subject, _) | Item::Contract(subject, _) | Item::Risk(subject, _) => {
                basis.is_about(subject)
            }
            Item::Request(_) | Item::ElevatedOnly | Item::Alert(_) | Item::TenantDeleted | Item::Moved => false,
        })
}

/// Converts a lookup result to a subject and its access, without the path.
fn access(found: Found, subject_type: &TypeName, relation: Option<&RelationName>) -> (Subject, Access) {
    let subject = |key| {
        let object = Object { object_type: subject_type.clone(), key };
        match relation {
            None => Subject::Object(object),
            Some(relation) => Subject::Userset { object, relation: relation.clone() },
        }
    };
    let missing = found.missing;
    match found.who {
        Who::One(id) => (subject(id), Access { missing, ..Access::default() }),
        Who::Anyone { excluded } => {
            let excluded = excluded.into_iter().map(|(id, missing)| (subject(id), missing)).collect();
            (Subject::Wildcard(subject_type.clone()), Access { missing, excluded, ..Access::default() })
        }
    }
}

/// Returns the paths of each subject, which are empty if its check fails.
fn explain(
    sought: &LookupQuery,
    stored: Stored<'_>,
    subjects: &[Subject],
    now: Clock,
    budget: &Budget<'_>,
) -> Result<Vec<Access>, CheckError> {
    let LookupQuery::Subjects { permission, resource, context, .. } = sought else { return Ok(Vec::new()) };
    let now = EvaluationContext { clock: Some(now), context: Some(context) };
    let paths = |subject| {
        let query = Query { subject, permission, resource };
        match over!(stored, None, |snapshot| eval::explain_all(snapshot, query, now, budget)) {
            Ok(why) => Ok(Access { steps: why.steps, truncated: why.truncated, ..Access::default() }),
            Err(error) if error.is_local() => Ok(Access::default()),
            Err(error) => Err(error),
        }
    };
    subjects.iter().map(paths).collect()
}
