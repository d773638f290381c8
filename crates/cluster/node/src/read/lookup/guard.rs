//! Revalidates lookup results before they are sent.
//!
//! Results may be sent while the lease is valid and no entry after their watermark can have revoked them. If one may
//! have, they are evaluated again, which moves the watermark, and the test repeats. Three measures keep writes
//! from failing a lookup or keeping it in that loop:
//!
//! * Results that a write affects are evaluated again once it is visible, and those that it revoked are dropped.
//! * A batch that writes keep overtaking is halved.
//! * A wildcard cannot be halved. If it is costly, it gets its dependency set, and writes outside that set are skipped.

use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::{ReadWatermark, View};
use portcullis_eval::{Budget, DependencySet};
use portcullis_lease::Fault;
use portcullis_machine::{Effect, StrictHolders, Touch};
use portcullis_model::{GrantFilter, Object, Revision, Subject, SubjectFilter, SubjectIdSelector, TupleFilter, limit};
use portcullis_storage::state::Stored;
use tokio::time::Instant;

use super::lookback::{READ_LIMITS, matters};
use super::query::Request;
use super::{Found, Lookup, LookupQuery, Who};
use crate::facets::Checks;
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, ReadContext};
use crate::read::past::blocking;
use crate::read::view::Freshness;
use crate::watch::concerned;

/// How often results are evaluated again on the caller's thread before other measures are taken.
const ROUNDS_MAX: usize = 4;
/// How often those measures are taken for the same results.
pub(super) const ATTEMPTS_MAX: usize = 32;
/// How long to wait for pending entries to become visible.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// A wildcard with more exclusions than this is costly to evaluate again.
const EXCLUSIONS_MAX: usize = 64;
/// A watermark at most this many entries old is still within those that a view keeps.
const LAG_MAX: u64 = 32;

/// What is needed to revalidate a batch of results, or any part of it.
#[derive(Clone)]
pub struct LookupGuard {
    pub(super) request: Arc<Request>,
    /// The watermark at which the results hold, if the lookup is served under the lease.
    pub(super) counted: Option<ReadWatermark>,
    /// The data that they depend on at that watermark, if known.
    pub(super) dependencies: Option<Arc<DependencySet>>,
    /// The number of candidates of the lookup, which bounds the effort spent on `dependencies`.
    pub(super) candidates: usize,
    pub(super) deadline: Instant,
}

enum Validity {
    Unaffected,
    /// The results were evaluated again, and hold at this watermark.
    Reevaluated(ReadWatermark),
    Unproven,
}

impl Checks<'_> {
    /// Returns whether results may be sent now. Afterwards the guard covers only these, and need not evaluate them again.
    pub fn revalidate_lookup(self, guard: &mut LookupGuard, found: &[Found]) -> bool {
        // This runs on the connection's thread, and each evaluation of a wildcard may be long.
        let rounds = match guard.dependencies {
            Some(_) => ROUNDS_MAX,
            None if found.iter().any(|found| matches!(found.who, Who::Anyone { .. })) => ATTEMPTS_MAX,
            None => usize::MAX,
        };
        self.advance_guard(guard, found, rounds)
    }

    /// Returns whether all results of a guard may be sent now without evaluating any of them again.
    pub fn is_lookup_unaffected(self, guard: &LookupGuard) -> bool {
        matches!(self.validity(guard, &[], 0), Validity::Unaffected)
    }

    /// Like [`Checks::revalidate_lookup`], but waits for pending writes, and removes revoked access from the results.
    pub async fn confirm_lookup(
        self,
        lookup: &mut Lookup,
        guard: &mut LookupGuard,
        found: &mut Vec<Found>,
    ) -> Result<(), DecideError> {
        let count = found.len();
        for _ in 0..ATTEMPTS_MAX {
            if self.settle_lookup(guard, found).await? {
                // Clients take a short page for the last one.
                lookup.left += count - found.len();
                return Ok(());
            }
        }
        Err(CheckError::Overtaken.into())
    }

    /// Removes revoked access from results. Returns true if the rest may be sent now, and false if newer writes overtook the evaluation.
    pub(super) async fn settle_lookup(
        self,
        guard: &mut LookupGuard,
        found: &mut Vec<Found>,
    ) -> Result<bool, DecideError> {
        let is_costly =
            |found: &Found| matches!(&found.who, Who::Anyone { excluded } if excluded.len() > EXCLUSIONS_MAX);
        let needs_dependencies = guard.counted.is_some() && guard.dependencies.is_none() && found.iter().any(is_costly);
        if !needs_dependencies && self.advance_guard(guard, found, ROUNDS_MAX) {
            return Ok(true);
        }
        // Boxed so that it does not enlarge the future of every result.
        let has_progressed = Box::pin(self.reevaluate_lookup(guard, found)).await?;
        match self.advance_guard(guard, found, ROUNDS_MAX) {
            false if !has_progressed => Err(CheckError::Overtaken.into()),
            is_valid => Ok(is_valid),
        }
    }

    fn advance_guard(self, guard: &mut LookupGuard, found: &[Found], rounds: usize) -> bool {
        match self.validity(guard, found, rounds) {
            Validity::Unaffected => true,
            Validity::Reevaluated(counted) => {
                guard.counted = Some(counted);
                guard.dependencies = None;
                true
            }
            Validity::Unproven => false,
        }
    }

    /// Revalidates results, evaluating them again at most `rounds` times.
    fn validity(self, guard: &LookupGuard, found: &[Found], mut rounds: usize) -> Validity {
        let Some(mut counted) = guard.counted else { return Validity::Unaffected };
        if self.node.process.faults.has(Fault::EmitTouched) {
            return Validity::Unaffected;
        }
        let Request { tenant, sought, .. } = &*guard.request;
        let is_late = || Instant::now() >= guard.deadline;
        let mut validity = Validity::Unaffected;
        let mut dependencies = guard.dependencies.as_deref();
        loop {
            let Ok(last) = self.node.group.emit() else { return Validity::Unproven };
            if !last.may_revoke(counted, tenant)
                || dependencies.is_some_and(|known| !may_affect(&last, counted, &guard.request, known))
            {
                return validity;
            }
            let read_context = ReadContext::with_pending(&last, tenant, false);
            let holds = || {
                let rows = read_context.tenant_for(tenant, sought.contextual())?;
                let budget = Budget::new(&is_late);
                sought
                    .narrow(rows, found, read_context.now(self.node), &budget, limit::VISITED_MAX)
                    .map(|kept| kept == found)
            };
            if rounds == 0 || is_late() || !holds().unwrap_or(false) {
                return Validity::Unproven;
            }
            // The write may have added dependencies.
            counted = last.counted();
            dependencies = None;
            rounds -= 1;
            validity = Validity::Reevaluated(counted);
        }
    }

    /// Narrows results on the worker pool, once the pending entries are visible. Returns false if that state is
    /// not available under the lease in time.
    async fn reevaluate_lookup(self, guard: &mut LookupGuard, found: &mut Vec<Found>) -> Result<bool, DecideError> {
        if !self.node.holds_lease() {
            return Ok(false);
        }
        let until = guard.deadline.min(Instant::now() + WAIT_MAX);
        let fresh = self.prove_fresh_with_watermark(Freshness::Linearizable, &guard.request.tenant, until).await;
        let Some(fresh) = fresh.ok().filter(|fresh| fresh.counted.is_some()) else { return Ok(false) };
        let earlier = found.clone();
        let visited = limit::VISITED_MAX + 4 * guard.candidates as u64;
        let evaluate = move |sought: &LookupQuery, stored: Stored<'_>, now, budget: &Budget<'_>| {
            let kept = sought.narrow((stored, None), &earlier, now, budget, limit::LOOKUP_VISITED_MAX)?;
            let has_wildcard = kept.iter().any(|found| found.who.one().is_none());
            let dependencies =
                if has_wildcard { sought.dependencies((stored, None), &Budget { visited, ..*budget }) } else { None };
            Ok((kept, dependencies))
        };
        let (kept, dependencies) = guard
            .request
            .evaluate(&self.node.process.pool, guard.deadline, &fresh.view, self.node.wall(), evaluate)
            .await?;
        *found = kept;
        guard.counted = fresh.counted;
        guard.dependencies = dependencies.map(Arc::new);
        self.skip_unrelated_changes(guard, fresh.view.revision).await?;
        Ok(true)
    }

    /// Moves the watermark from `reached` over the changes that are outside the dependency set. A view keeps only the
    /// last few entries, and more may have been applied during the evaluation.
    async fn skip_unrelated_changes(self, guard: &mut LookupGuard, mut reached: Revision) -> Result<(), DecideError> {
        let Some(dependencies) = &guard.dependencies else { return Ok(()) };
        let is_related = |effect: &Effect| {
            (concerned(effect) == Some(&guard.request.tenant) || effect.changes_rules())
                && (matches!(effect, Effect::DropTenant(_) | Effect::Import { .. }) || matters(dependencies, effect))
        };
        loop {
            let newest = self.node.group.newest();
            let upto = newest.state.revision;
            if upto.0 <= reached.0 + LAG_MAX {
                return Ok(());
            }
            while reached < upto {
                let reader = self.node.reader.clone();
                let after = reached;
                let read = blocking(move || Ok(reader.changes(after, upto, READ_LIMITS)?)).await?;
                let mut effects = read.records.iter().flat_map(|record| &record.change.effects);
                if effects.any(is_related) || Instant::now() >= guard.deadline {
                    return Ok(());
                }
                reached = read.reached;
            }
            guard.counted = Some(newest.counted_without_overlay());
        }
    }
}

/// Returns whether an entry after the watermark may change data in the dependency set, or extend the set.
fn may_affect(view: &View, counted: ReadWatermark, request: &Request, dependencies: &DependencySet) -> bool {
    let is_strict = view.state.resident.tenant(&request.tenant).is_none_or(|index| index.has_strict_roles());
    view.may_touch(counted, &request.tenant, &|touch, is_removed| affects(touch, is_removed, dependencies, is_strict))
}

/// Like [`is_related`], and includes the grants that end with a removal in a tenant with strict entitlements.
pub(crate) fn affects(touch: &Touch, is_removed: bool, dependencies: &DependencySet, is_strict: bool) -> bool {
    let may_end_grants = match touch.strict_holders() {
        StrictHolders::None => false,
        StrictHolders::One(holder) => dependencies.holds(holder),
        StrictHolders::All => true,
    };
    (is_strict && is_removed && may_end_grants) || is_related(touch, is_removed, dependencies)
}

/// Returns whether adding or removing an item may change data in the dependency set, or extend the set.
pub(super) fn is_related(touch: &Touch, is_removed: bool, dependencies: &DependencySet) -> bool {
    if is_removed && selected_subject(touch).is_some_and(|subject| !dependencies.holds(&subject)) {
        return false;
    }
    match touch {
        Touch::Relationship(_, relationship) | Touch::NewRelationship(_, relationship) => {
            dependencies.holds(&relationship.resource)
        }
        Touch::Relationships(_, TupleFilter { resource_type: Some(object_type), resource_key, .. }) => {
            match resource_key {
                Some(key) => dependencies.holds(&Object { object_type: object_type.clone(), key: key.clone() }),
                None => dependencies.types().contains(object_type),
            }
        }
        Touch::WholeGrant { id, scope, .. } => dependencies.holds(scope) || dependencies.has_grant(id),
        Touch::Grant(_, id) => !is_removed || dependencies.has_grant(id),
        Touch::Grants(_, filter) => filter.scope.as_ref().is_none_or(|scope| dependencies.holds(scope)),
        Touch::Risk(_, subject) | Touch::Deactivation(_, subject) => dependencies.is_about(subject),
        Touch::Routes(_) | Touch::NotBefore(..) => false,
        Touch::Tenant(_)
        | Touch::Role(..)
        | Touch::Relationships(..)
        | Touch::Schema(_)
        | Touch::Model(..)
        | Touch::Lock(..)
        | Touch::WholeLock { .. }
        | Touch::UsersetGrants(..)
        | Touch::RequestedGrants(_)
        | Touch::StrictGrants(_) => true,
    }
}

/// Returns the object that is the subject of every row that a filter selects. A dependency set has the subjects of all its rows.
#[expect(clippy::wildcard_enum_match_arm, reason = "any other item is judged by itself")]
fn selected_subject(touch: &Touch) -> Option<Object> {
    match touch {
        Touch::Relationships(
            _,
            TupleFilter {
                subject: Some(SubjectFilter { object_type, which: Some(SubjectIdSelector::One(key)), .. }),
                ..
            },
        ) => Some(Object { object_type: object_type.clone(), key: key.clone() }),
        Touch::Grants(
            _,
            GrantFilter { subject: Some(Subject::Object(object) | Subject::Userset { object, .. }), .. },
        )
        | Touch::UsersetGrants(_, object) => Some(object.clone()),
        _ => None,
    }
}
