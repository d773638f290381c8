//! Who could do something with a resource at any time between two moments, from when to when, and by which path.
//!
//! What a lookup finds can differ only where a change touches something that it may depend on, and where something that it may
//! depend on ends by itself. So it is made at the first moment and again at each of these, on a version that follows from the
//! one before and from the change records, and at no moment between them.
//!
//! INVARIANT: what is said of a moment is what a check as of that moment says. Where that cannot be found out, there is an error,
//! never a part of the answer that looks like the whole.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use portcullis_eval::{self as eval, Basis, Budget, Circumstances, Explanation, Query};
use portcullis_machine::{Change, Effect};
use portcullis_model::{
    Clock, Context, Object, PermissionName, RelationName, Revision, Subject, TenantId, Timestamp, Token, TypeName,
    limit,
};
use portcullis_storage::state::{Most, Stored, View};
use tokio::time::Instant;

use super::spells::{Held, Point, Spell, Spells};
use super::{Found, Sought, Who};
use crate::check::CheckError;
use crate::decide::DecideError;
use crate::node::Node;
use crate::over::over;
use crate::past::blocking;
use crate::quota::Load;
use crate::view::{Freshness, Served, ServedBy, ViewError};
use crate::watch::concerned;

/// How much of the change records is read in one go.
const PIECE: Most = Most { records: 1_000, bytes: 1_024 * 1_024 };
/// How many spells are told in one go: each may come with a long path.
const SPELLS: usize = 16;

/// What is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// What.
    pub permission: PermissionName,
    /// With what.
    pub resource: Object,
    /// The type of the subjects, and for usersets their relation; every type of objects without.
    pub kind: Option<(TypeName, Option<RelationName>)>,
    /// What is known for the caveats on the way.
    pub context: Context,
}

/// A moment, as it is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// The present.
    Now,
    /// That of a change.
    Revision(Token),
    /// Any other.
    Time(Timestamp),
}

/// Why it is not known who could.
#[derive(Debug, thiserror::Error)]
pub enum LookbackError {
    /// One of the lookups has no answer.
    #[error(transparent)]
    Decide(#[from] DecideError),
    /// The last moment lies before the first.
    #[error("the last moment, {until}, lies before the first, {since}: exchange the two")]
    Backwards {
        /// The first moment.
        since: Timestamp,
        /// The last.
        until: Timestamp,
    },
    /// The interval begins before the tenant was last deleted.
    #[error("tenant `{tenant}` was deleted at {deleted}, with its history: begin at a later moment")]
    TenantDeleted {
        /// The tenant.
        tenant: TenantId,
        /// When it was last deleted.
        deleted: Timestamp,
    },
    /// Too much has happened in between.
    #[error(
        "more than {most} changes between the two moments may matter to the answer: ask for less at a time, from the first \
         moment until {reached}, and go on from there"
    )]
    TooLong {
        /// The limit.
        most: usize,
        /// Until when it was possible.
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

/// A lookup over a stretch of the past that is under way.
pub struct Lookback {
    tenant: TenantId,
    asked: Asked,
    view: Arc<View>,
    now: Clock,
    basis: Basis,
    /// The last moment.
    end: Point,
    /// The last change that was gone by, whether it mattered or not: on every node the same.
    passed: Revision,
    /// Changes that were read and not looked at yet.
    changes: VecDeque<Change>,
    /// Where those that were read end.
    reached: Revision,
    looks: usize,
    spells: Spells,
    /// What has ended and was not told yet.
    ended: VecDeque<Spell>,
    /// Set as long as nothing knew the permission.
    unknown: Option<CheckError>,
    is_done: bool,
    deadline: Instant,
}

impl Node {
    /// Begins to look up who could between two moments, or at the last alone.
    pub async fn look_back(
        &self,
        tenant: &TenantId,
        asked: Asked,
        (since, until): (Option<When>, When),
        deadline: Instant,
    ) -> Result<Lookback, LookbackError> {
        self.charge(tenant, Load::Checks(1)).map_err(DecideError::from)?;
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
            asked,
            view,
            now,
            basis: Basis::default(),
            end,
            passed: begin.revision,
            changes: VecDeque::new(),
            reached: begin.revision,
            looks: 0,
            spells: Spells::default(),
            ended: VecDeque::new(),
            unknown: None,
            is_done: false,
            deadline,
        };
        self.look(&mut lookback, None).await?;
        Ok(lookback)
    }

    /// Some of the spells, in the order in which they ended; `None` at the end.
    pub async fn spells(&self, lookback: &mut Lookback) -> Result<Option<Vec<Spell>>, LookbackError> {
        while lookback.ended.is_empty() && !lookback.is_done {
            if let Some(point) = self.next_point(lookback).await? {
                self.look(lookback, Some(point)).await?;
                continue;
            }
            lookback.is_done = true;
            if let Some(unknown) = lookback.unknown.take() {
                return Err(unknown.into());
            }
            let open = lookback.spells.finish();
            lookback.ended.extend(open);
        }
        let most = lookback.ended.len().min(SPELLS);
        let told: Vec<Spell> = lookback.ended.drain(..most).collect();
        Ok((!told.is_empty()).then_some(told))
    }

    /// The version and the time of the first moment. Before the tenant was made nobody could do anything in it.
    async fn beginning(
        &self,
        since: When,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Result<(Arc<View>, Clock), LookbackError> {
        match self.at(since, tenant, deadline).await {
            Err(DecideError::Check(missing @ CheckError::TenantMissing(_))) => {
                let (reader, of) = (self.reader.clone(), tenant.clone());
                let made = blocking(move || Ok(reader.present()?.tenant(&of)?)).await?;
                // The newest rows may hold one that is not visible yet.
                let made = made.filter(|made| made.created <= self.visible()).ok_or(missing)?;
                let revision = Token { group: self.group_id(), revision: made.created };
                let first = match since {
                    When::Now => made.created,
                    When::Revision(token) => token.revision,
                    When::Time(time) => self.token_at(time, deadline).await?.revision,
                };
                if let Some(deleted) = self.last_deletion(tenant, (first, made.created), deadline).await? {
                    return Err(LookbackError::TenantDeleted { tenant: tenant.clone(), deleted });
                }
                Ok(self.at(When::Revision(revision), tenant, deadline).await?)
            }
            begun => Ok(begun?),
        }
    }

    /// Returns when a tenant was last deleted between two revisions, if it was.
    async fn last_deletion(
        &self,
        tenant: &TenantId,
        (mut after, upto): (Revision, Revision),
        deadline: Instant,
    ) -> Result<Option<Timestamp>, LookbackError> {
        let is_deletion = |effect: &Effect| matches!(effect, Effect::DropTenant(gone) if gone == tenant);
        let mut deleted = None;
        while after < upto {
            if Instant::now() >= deadline {
                return Err(CheckError::DeadlineExceeded.into());
            }
            let reader = self.reader.clone();
            let read = blocking(move || Ok(reader.changes(after, upto, PIECE)?)).await?;
            let last = read.records.iter().rfind(|record| record.change.effects.iter().any(is_deletion));
            deleted = last.map(|record| record.change.at).or(deleted);
            after = read.reached;
        }
        Ok(deleted)
    }

    /// The version and the time of a moment.
    async fn at(&self, when: When, tenant: &TenantId, deadline: Instant) -> Result<(Arc<View>, Clock), DecideError> {
        let served = match when {
            When::Now => self.standing(Freshness::Linearizable, tenant, deadline).await?,
            When::Revision(token) => self.exactly(token, tenant, deadline).await?,
            When::Time(time) => self.exactly_at(time, tenant, deadline).await?,
        };
        Ok((served.view, served.then.unwrap_or_else(|| self.wall())))
    }

    /// The same without the version, which may take long to make.
    async fn point(&self, when: When, tenant: &TenantId, deadline: Instant) -> Result<Point, DecideError> {
        let (token, time) = match when {
            When::Now => {
                let (view, now) = self.at(when, tenant, deadline).await?;
                return Ok(Point { revision: view.revision, time: now.reading });
            }
            When::Revision(token) => (token, None),
            When::Time(time) => (self.token_at(time, deadline).await?, Some(time)),
        };
        let (past, of) = (self.past(token, deadline).await?, tenant.clone());
        let stamp = blocking(move || past.stamp(&of)).await?;
        let stamp = stamp.ok_or_else(|| CheckError::TenantMissing(tenant.clone()))?;
        Ok(Point { revision: token.revision, time: time.unwrap_or(stamp) })
    }

    /// Goes on to the next moment from which on the answer may be another, if there is one.
    async fn next_point(&self, lookback: &mut Lookback) -> Result<Option<Point>, LookbackError> {
        loop {
            if lookback.changes.is_empty() && lookback.reached < lookback.end.revision {
                let (reader, after, upto) = (self.reader.clone(), lookback.reached, lookback.end.revision);
                let read = blocking(move || Ok((reader.changes(after, upto, PIECE)?, reader.time_resets()?)));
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
            // What ends when a change is made has ended for that change.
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

    /// Goes on to the version behind a change; returns whether the answer may be another there.
    async fn follow(&self, lookback: &mut Lookback, change: &Change) -> Result<bool, LookbackError> {
        let Lookback { tenant, view, basis, deadline, .. } = lookback;
        let effects = || change.effects.iter().filter(|effect| concerned(effect) == Some(tenant));
        if effects().next().is_none() {
            return Ok(false);
        }
        if effects().any(|effect| matches!(effect, Effect::DropTenant(_))) {
            return Err(CheckError::TenantMissing(tenant.clone()).into());
        }
        let matters = effects().any(|effect| matters(basis, effect));
        match view.after(tenant, effects(), change.revision) {
            Some(next) => *view = Arc::new(next),
            // Made anew from the disk, but only where somebody will look at it.
            None if matters => {
                let token = Token { group: self.group_id(), revision: change.revision };
                *view = self.exactly(token, tenant, *deadline).await?.view;
            }
            None => {}
        }
        Ok(matters)
    }

    /// Looks who can, from a moment on.
    async fn look(&self, lookback: &mut Lookback, at: Option<Point>) -> Result<(), LookbackError> {
        if lookback.looks == limit::LOOKS_MAX {
            // Up to here, and not including this moment, everything was looked at.
            let reached = lookback.now.reading.minus_ms(1);
            return Err(LookbackError::TooLong { most: limit::LOOKS_MAX, reached });
        }
        lookback.looks += 1;
        let holders = match self.holders(lookback).await {
            // Before something names it, nobody has it.
            Err(DecideError::Check(unknown @ CheckError::PermissionUnknown { .. })) => {
                if lookback.looks == 1 {
                    lookback.unknown = Some(unknown);
                }
                BTreeMap::new()
            }
            holders => {
                lookback.unknown = None;
                holders?
            }
        };
        lookback.ended.extend(lookback.spells.turn(at, holders));
        Ok(())
    }

    /// Who can, and how, on the version and at the time at hand.
    async fn holders(&self, lookback: &mut Lookback) -> Result<BTreeMap<Subject, Held>, DecideError> {
        let Lookback { tenant, asked, view, now, deadline, .. } = lookback;
        let (now, deadline) = (*now, *deadline);
        let (of, resource, seen) = (tenant.clone(), asked.resource.clone(), Arc::clone(view));
        let basis = async move {
            let Some(stored) = seen.tenant(&of) else { return Err(CheckError::TenantMissing(of)) };
            let is_late = || Instant::now() >= deadline;
            let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&is_late) };
            over!(stored, None, |snapshot| Basis::of(snapshot, &resource, &budget))
        };
        lookback.basis = self.lane.run(tenant, deadline, basis).await??;
        let kinds = match &asked.kind {
            Some(kind) => vec![kind.clone()],
            None => lookback.basis.types().iter().map(|object_type| (object_type.clone(), None)).collect(),
        };
        let mut holders = BTreeMap::new();
        for (subject_type, subject_relation) in kinds {
            let sought = Sought::Subjects {
                permission: asked.permission.clone(),
                resource: asked.resource.clone(),
                subject_type: subject_type.clone(),
                subject_relation: subject_relation.clone(),
                context: asked.context.clone(),
            };
            let (token, by, view) = (view.revision, ServedBy::Nothing, Arc::clone(view));
            let served = Served { view, token, by, counted: None, then: Some(now), age: None };
            let mut lookup = self.lookup_on((served, now), tenant, sought, deadline).await?;
            while let Some(found) = self.found(&mut lookup).await? {
                let found: Vec<_> =
                    found.into_iter().map(|one| held(one, &subject_type, subject_relation.as_ref())).collect();
                let subjects: Vec<Subject> = found.iter().map(|(subject, _)| subject.clone()).collect();
                let why =
                    lookup.evaluate(move |sought, stored, now, budget| explain(sought, stored, &subjects, now, budget));
                for ((subject, held), why) in found.into_iter().zip(why.await?) {
                    holders.insert(subject, Held { steps: why.steps, truncated: why.truncated, ..held });
                }
            }
        }
        Ok(holders)
    }
}

fn exactly(time: Timestamp) -> Clock {
    Clock { reading: time, error_ms: 0 }
}

/// Whether an answer with this basis may be another after an effect.
fn matters(basis: &Basis, effect: &Effect) -> bool {
    match effect {
        Effect::PutRelationship { relationship, .. } | Effect::DeleteRelationship { relationship, .. } => {
            basis.holds(&relationship.resource)
        }
        Effect::PutTuple { tuple, .. } => basis.holds(&tuple.relationship.resource),
        Effect::PutGrant { grant, .. } => basis.holds(&grant.scope),
        Effect::PutRole { .. }
        | Effect::DeleteRole { .. }
        | Effect::PutSchema { .. }
        | Effect::PutLock { .. }
        | Effect::DeleteLock { .. } => true,
        Effect::PutRisk { risk, .. } => basis.is_about(&risk.subject),
        Effect::DeleteRisk { subject, .. } => basis.is_about(subject),
        Effect::Cluster(_)
        | Effect::ActiveVersion(_)
        | Effect::AdmitNode(_)
        | Effect::RetireNode(_)
        | Effect::PutTenant(_)
        | Effect::DropTenant(_)
        | Effect::Remember { .. }
        | Effect::Forget { .. }
        | Effect::Leases(_)
        | Effect::HistoryFloor(_)
        | Effect::EraseSubject { .. }
        | Effect::Trust(_)
        | Effect::SigningKeys(_)
        | Effect::LeaderPreference(_)
        | Effect::WitnessHead(_)
        | Effect::RightsReduced(_)
        | Effect::HoldingsReduced(..)
        | Effect::PutQuotas { .. }
        | Effect::PutNotBefore { .. }
        | Effect::Elevation { .. }
        | Effect::Webhook { .. }
        | Effect::Alert { .. } => false,
    }
}

/// Somebody who was found, without the path.
fn held(found: Found, subject_type: &TypeName, relation: Option<&RelationName>) -> (Subject, Held) {
    let subject = |key| {
        let object = Object { object_type: subject_type.clone(), key };
        match relation {
            None => Subject::Object(object),
            Some(relation) => Subject::Userset { object, relation: relation.clone() },
        }
    };
    let missing = found.missing;
    match found.who {
        Who::One(id) => (subject(id), Held { missing, ..Held::default() }),
        Who::Anyone { excluded } => {
            let excluded = excluded.into_iter().map(|(id, missing)| (subject(id), missing)).collect();
            (Subject::Wildcard(subject_type.clone()), Held { missing, excluded, ..Held::default() })
        }
    }
}

/// Why each of some subjects can.
fn explain(
    sought: &Sought,
    stored: Stored<'_>,
    subjects: &[Subject],
    now: Clock,
    budget: &Budget<'_>,
) -> Result<Vec<Explanation>, CheckError> {
    let Sought::Subjects { permission, resource, context, .. } = sought else { return Ok(Vec::new()) };
    let now = Circumstances { clock: Some(now), context: Some(context) };
    let query = |subject| Query { subject, permission, resource };
    over!(stored, None, |snapshot| {
        subjects
            .iter()
            .map(|subject| eval::explain(snapshot, query(subject), now, budget))
            .collect::<Result<Vec<_>, _>>()
    })
}
