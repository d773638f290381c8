//! Enumerates all memberships of a subject, through unconditional relationships only.
//!
//! Lists use them to search an index. Commands use them only before [`old_rules::MEMBERSHIP_BOUNDS`](crate::old_rules::MEMBERSHIP_BOUNDS),
//! because every relation counts against the limit; later ones ask the [`Graph`] about one target.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{
    Clock, Object, PARENT, Relationship, Subject, SubjectFilter, TenantId, Tuple, TupleFilter, limit,
};

use super::Refusal;
use crate::command::Stop;
use crate::membership::Graph;
use crate::{Read, State};

/// The group membership relation in a tenant without a schema.
const MEMBER: &str = "member";

/// A subject, the wildcard of its type, and all its groups.
#[derive(Clone, Debug)]
pub struct Memberships(BTreeSet<Subject>);

/// The relationships that a command writes, by subject. A deleted one maps to `None`.
pub(super) type Written<'a> = BTreeMap<&'a Subject, BTreeMap<&'a Relationship, Option<Tuple>>>;

impl Memberships {
    /// Resolves the memberships of `who` at the given time.
    pub(crate) fn of<S: State>(state: &S, tenant: &TenantId, who: &Object, clock: Clock) -> Result<Self, Stop> {
        Self::after(state, tenant, who, clock, &Written::new())
    }

    /// Resolves the memberships that `who` has once the relationships are written.
    pub(super) fn after<S: State>(
        state: &S,
        tenant: &TenantId,
        who: &Object,
        clock: Clock,
        written: &Written<'_>,
    ) -> Result<Self, Stop> {
        let has_schema = state.schema(tenant)?.is_some();
        let is_group =
            |tuple: &Tuple| holds(tuple, clock) && (has_schema || tuple.relationship.relation.as_str() == MEMBER);
        let first = [Subject::Object(who.clone()), Subject::Wildcard(who.object_type.clone())];
        let mut known = BTreeSet::from(first.clone());
        let mut ahead = VecDeque::from(first);
        while let Some(subject) = ahead.pop_front() {
            let filter = TupleFilter { subject: Some(SubjectFilter::from(&subject)), ..TupleFilter::default() };
            let max = limit::MEMBERSHIPS_MAX + 1;
            let changed = written.get(&subject);
            let is_kept = |tuple: &Tuple| {
                is_group(tuple) && changed.is_none_or(|changed| !changed.contains_key(&tuple.relationship))
            };
            let added =
                changed.into_iter().flat_map(BTreeMap::values).flatten().filter(|tuple| is_group(tuple)).cloned();
            for tuple in state.tuples_where(tenant, &filter, max, &is_kept)?.into_iter().chain(added) {
                let group =
                    Subject::Userset { object: tuple.relationship.resource, relation: tuple.relationship.relation };
                if known.insert(group.clone()) {
                    ahead.push_back(group);
                }
            }
            if known.len() > limit::MEMBERSHIPS_MAX {
                return Err(Refusal::TooManyGroups { who: who.clone(), max: limit::MEMBERSHIPS_MAX as u64 }.into());
            }
        }
        Ok(Self(known))
    }

    fn has_locked_group<S: State>(&self, state: &S, tenant: &TenantId, clock: Clock) -> Read<bool> {
        let locks = state.locks(tenant)?;
        if locks.first_on_object().is_none() {
            return Ok(false);
        }
        let graph = Graph::new(state, tenant, clock)?;
        for group in &self.0 {
            if let Subject::Userset { object, .. } = group
                && graph.lock_on_resource(&locks, object)?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the subject is in `some`, directly or through a group.
    pub fn is_among(&self, some: &BTreeSet<Subject>) -> bool {
        !self.0.is_disjoint(some)
    }

    /// Returns whether the subject is `one` or a member of it.
    pub(crate) fn has(&self, one: &Subject) -> bool {
        self.0.contains(one)
    }

    /// Iterates over the memberships in order.
    pub fn iter(&self) -> impl Iterator<Item = &Subject> {
        self.0.iter()
    }
}

/// Resolves a subject's memberships for list calls. If there are too many, only the subjects that `named` returns are tested.
pub fn memberships<S: State>(
    state: &S,
    tenant: &TenantId,
    who: &Object,
    clock: Clock,
    named: &dyn Fn() -> Read<BTreeSet<Subject>>,
) -> Read<Memberships> {
    // In a store, and in a locked group, a relationship alone does not make a member.
    if !state.schema(tenant)?.is_some_and(|schema| schema.is_model()) {
        match Memberships::of(state, tenant, who, clock) {
            Ok(found) if !found.has_locked_group(state, tenant, clock)? => return Ok(found),
            Err(Stop::Unreadable(unreadable)) => return Err(unreadable),
            Ok(_) | Err(Stop::Refused(_)) => {}
        }
    }
    let graph = Graph::new(state, tenant, clock)?;
    let mut found = BTreeSet::from([Subject::Object(who.clone())]);
    for target in named()? {
        if graph.admits(who, [&target])? {
            found.insert(target);
        }
    }
    Ok(Memberships(found))
}

/// Returns whether `inner` is `outer` or one of its descendants.
pub(crate) fn lies_within<S: State>(
    state: &S,
    tenant: &TenantId,
    inner: &Object,
    outer: &Object,
    clock: Clock,
) -> Result<bool, Stop> {
    Ok(inner == outer || above(state, tenant, inner, clock)?.contains(outer))
}

/// Returns an object and all its ancestors.
pub(crate) fn above<S: State>(
    state: &S,
    tenant: &TenantId,
    inner: &Object,
    clock: Clock,
) -> Result<BTreeSet<Object>, Stop> {
    let mut known = BTreeSet::from([inner.clone()]);
    let mut ahead = VecDeque::from([inner.clone()]);
    while let Some(object) = ahead.pop_front() {
        if known.len() > limit::MEMBERSHIPS_MAX {
            return Err(Refusal::TooManyGroups { who: inner.clone(), max: limit::MEMBERSHIPS_MAX as u64 }.into());
        }
        let filter = TupleFilter {
            resource_type: Some(object.object_type),
            resource_key: Some(object.key),
            relation: Some(PARENT.parse().expect("INVARIANT: the name matches the grammar")),
            ..TupleFilter::default()
        };
        let parents = state.tuples_where(tenant, &filter, limit::MEMBERSHIPS_MAX, &|tuple| holds(tuple, clock))?;
        for tuple in parents {
            if let Subject::Object(parent) = tuple.relationship.subject
                && known.insert(parent.clone())
            {
                ahead.push_back(parent);
            }
        }
    }
    Ok(known)
}

/// Returns whether a relationship has no caveat and has certainly not expired.
fn holds(tuple: &Tuple, clock: Clock) -> bool {
    let qualifier = &tuple.qualifier;
    qualifier.caveat.is_none() && qualifier.expires.is_none_or(|expires| clock.latest() < expires)
}
