//! Answers "is this subject in this userset?" and "does this lock cover it?" for every command.
//!
//! The state machine cannot use the evaluator, which has a caller's context and may stop early on one node and not on another.
//! It knows only bounds: a caveat may or may not hold. A rule that allows something asks for the [lower](Bound::Lower) bound, and a
//! rule that restricts asks for the [upper](Bound::Upper) one.
//!
//! Locks change neither bound; [`Graph::admits`] leaves out what flows through a locked object.
//!
//! INVARIANT: without locks, the evaluator's answer lies between the two bounds, whatever the context. Work is limited, but only relationships
//! that can lead to the target count against the limit, and reaching it widens the bounds instead of refusing the command.

mod cache;
mod containers;
pub(crate) mod reach;
mod relationships;
mod search;
mod unlocked;

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use portcullis_model::{
    Clock, Lock, Object, PARENT, Qualifier, RelationName, Relationship, Subject, TenantId, Tuple, TupleFilter,
    TypeName, limit,
};
use portcullis_schema::{Edition, Schema, Shared};

use crate::command::{Context, Stop};
use crate::openfga::older_models;
use crate::{Effect, LockSet, Read, State, old_rules};
pub(crate) use cache::Cache;
use cache::GroupIndex;
pub(crate) use containers::Containers;
pub use reach::LockReach;
use relationships::{Changes, Relationships};
use search::Search;
pub(crate) use search::needs_permission;

/// Which answer an uncertain membership gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Certainly a member, through relations alone: no caveat, permission or possible expiry is on the path. Only the removal of a
    /// relationship of the subject or of a userset can end it, which the pending-write overlay relies on.
    Lower,
    /// Possibly a member, in any way that the schema allows.
    Upper,
}

/// A three-valued result. `min` is conjunction and `max` is disjunction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    No,
    Maybe,
    Yes,
}

impl Truth {
    fn negated(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }

    fn at(self, bound: Bound) -> bool {
        match bound {
            Bound::Lower => self == Self::Yes,
            Bound::Upper => self != Self::No,
        }
    }
}

/// The reads of a [`Graph`], from the current state or from an earlier one.
pub trait GraphSource {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>>;
    /// A relationship's caveat and expiration, if the relationship is stored.
    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>>;
    /// Up to `max` tuples that match.
    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>>;
    /// Up to `max` of the matching relationships that pass a test.
    fn links_of(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        is_link: &dyn Fn(&Relationship) -> bool,
    ) -> Read<Vec<Relationship>> {
        let all = self.tuples_of(tenant, filter, u32::MAX as usize)?;
        Ok(all.into_iter().map(|tuple| tuple.relationship).filter(is_link).take(max).collect())
    }
    /// The edition that decides which stored contexts a model allows. Commands need one that every node has.
    fn edition_of_contexts(&self) -> Read<Edition> {
        Ok(Edition::LATEST)
    }
    /// The models that a store's newest one has replaced, under which its locks apply too.
    fn older_models_of(&self, _tenant: &TenantId) -> Read<Vec<Schema>> {
        Ok(Vec::new())
    }
    /// All the schemas under which the tenant's locks apply, in an order that differs between nodes.
    fn schemas_of(&self, tenant: &TenantId) -> Read<Vec<Schema>> {
        let mut schemas = Vec::from_iter(self.schema_of(tenant)?);
        if schemas.iter().any(Schema::is_model) {
            schemas.extend(self.older_models_of(tenant)?);
        }
        Ok(schemas)
    }
}

impl<S: State> GraphSource for S {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        self.schema(tenant)
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        self.qualifier(tenant, relationship)
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        self.tuples_where(tenant, filter, max, &|_| true)
    }

    fn links_of(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        max: usize,
        is_link: &dyn Fn(&Relationship) -> bool,
    ) -> Read<Vec<Relationship>> {
        let tuples = self.tuples_where(tenant, filter, max, &|tuple| is_link(&tuple.relationship))?;
        Ok(tuples.into_iter().map(|tuple| tuple.relationship).collect())
    }

    fn edition_of_contexts(&self) -> Read<Edition> {
        self.active_version().map(Edition::of)
    }

    fn older_models_of(&self, tenant: &TenantId) -> Read<Vec<Schema>> {
        older_models(self, tenant)
    }
}

/// The relationships and the schema of one tenant.
pub struct Graph<'a, S> {
    relationships: Relationships<'a, S>,
    groups: Rc<Cell<GroupIndex>>,
    schema: Option<Schema>,
    /// Whether the schema is not the stored one.
    has_new_schema: bool,
    /// Whether the schema is an older model of a store, which no command replaces.
    is_older: bool,
    /// The groups in the token of the subject that is asked about.
    token_groups: &'a [Object],
    /// Containers besides those that `schema` declares.
    more_containers: Option<&'a BTreeSet<(TypeName, RelationName)>>,
}

impl<'a, S: State> Graph<'a, S> {
    /// Returns the graph of a command's tenant before the command, under the schema that its rules are to see.
    pub(crate) fn of(context: &Context<'a, S>) -> Read<Self> {
        Ok(Self::under(context.schema()?, context.state, context.tenant, context.clock)?.sharing(context))
    }

    /// Returns the graph of any tenant before a command, under the stored schema.
    pub(crate) fn stored(context: &Context<'a, S>, tenant: &'a TenantId) -> Read<Self> {
        Ok(Self::new(context.state, tenant, context.clock)?.sharing(context))
    }

    fn sharing(mut self, context: &Context<'a, S>) -> Self {
        if let Some(cache) = context.memberships {
            cache.share(&mut self);
        }
        self
    }
}

impl<'a, S: GraphSource> Graph<'a, S> {
    pub fn new(state: &'a S, tenant: &'a TenantId, clock: Clock) -> Read<Self> {
        Self::under(state.schema_of(tenant)?, state, tenant, clock)
    }

    fn under(schema: Option<Schema>, state: &'a S, tenant: &'a TenantId, clock: Clock) -> Read<Self> {
        let model = schema.clone().filter(Schema::is_model);
        let edition = state.edition_of_contexts()?;
        let relationships =
            Relationships { state, tenant, clock, changes: Rc::default(), model, edition, scans: Rc::default() };
        Ok(Self {
            relationships,
            groups: Rc::default(),
            schema,
            has_new_schema: false,
            is_older: false,
            token_groups: &[],
            more_containers: None,
        })
    }

    /// Returns a graph of the same stored relationships, without effects, under another schema or at another time.
    fn variant(&self, schema: Option<Schema>, clock: Clock) -> Read<Self> {
        let mut graph = Self::under(schema, self.relationships.state, self.relationships.tenant, clock)?;
        graph.relationships.scans = Rc::clone(&self.relationships.scans);
        Ok(graph.with_token_groups(self.token_groups))
    }

    /// Makes the subject of each question a `member` of the groups, even where the schema would not allow that relationship.
    #[must_use]
    pub fn with_token_groups(self, token_groups: &'a [Object]) -> Self {
        Self { token_groups, ..self }
    }

    /// Returns the graph once the effects are applied.
    #[must_use]
    pub fn after(mut self, effects: &'a [Effect]) -> Self {
        let tenant = self.relationships.tenant;
        for effect in effects {
            if let Effect::PutSchema { tenant: of, schema } = effect
                && of == tenant
                && !self.is_older
            {
                self.schema = Shared::compile(Edition::LATEST, &schema.text).schema().ok();
                self.relationships.model = self.schema.clone().filter(Schema::is_model);
                self.has_new_schema = true;
            }
        }
        self.relationships.changes = Rc::new(Changes::of(tenant, effects));
        // The index holds memberships as they are without the effects.
        if !effects.is_empty() {
            self.groups = Rc::default();
        }
        self
    }

    pub fn is_member(&self, who: &Object, target: &Subject, bound: Bound) -> Read<bool> {
        self.is_among(who, [target], bound)
    }

    /// Returns whether `who` is one of the targets, or a member of one.
    pub fn is_among<'t>(
        &self,
        who: &Object,
        targets: impl IntoIterator<Item = &'t Subject>,
        bound: Bound,
    ) -> Read<bool> {
        let mut search = Search::new(self, who, bound);
        for target in targets {
            if search.is_in(target)?.at(bound) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether `inner` is one of the objects that `is_outer` selects, or a descendant of one.
    pub(crate) fn is_within(&self, inner: &Object, is_outer: &dyn Fn(&Object) -> bool, bound: Bound) -> Read<bool> {
        let mut known = BTreeSet::from([inner.clone()]);
        let mut ahead = VecDeque::from([inner.clone()]);
        while let Some(object) = ahead.pop_front() {
            if is_outer(&object) {
                return Ok(true);
            }
            let mut parents = Vec::new();
            for relation in self.containers_of(&object) {
                let filter = TupleFilter {
                    resource_type: Some(object.object_type.clone()),
                    resource_key: Some(object.key.clone()),
                    relation: Some(relation),
                    ..TupleFilter::default()
                };
                let room = limit::MEMBERSHIPS_MAX.saturating_sub(known.len() + parents.len());
                let Some(edges) = self.relationships.matching(&filter, room)? else {
                    return Ok(Truth::Maybe.at(bound));
                };
                parents.extend(edges);
            }
            for edge in parents.into_iter().filter(|edge| edge.holds.at(bound)) {
                let parent = match edge.relationship.subject {
                    Subject::Object(parent) => parent,
                    Subject::Userset { object, .. } if bound == Bound::Upper => object,
                    Subject::Userset { .. } | Subject::Wildcard(_) => continue,
                };
                if known.insert(parent.clone()) {
                    ahead.push_back(parent);
                }
            }
        }
        Ok(false)
    }

    fn containers_of(&self, object: &Object) -> impl Iterator<Item = RelationName> {
        let schema =
            self.schema.iter().filter(|_| self.relationships.edition >= Edition::of(old_rules::DECLARED_CONTAINERS));
        let declared = schema.flat_map(|schema| schema.declared_containers(&object.object_type));
        let more = self.more_containers.into_iter().flatten().filter(|(of, _)| *of == object.object_type);
        PARENT.parse().into_iter().chain(declared.chain(more.map(|(_, name)| name)).cloned())
    }

    /// Returns the objects that may be above `inner`, as far as the limit on work allows.
    pub fn ancestors(&self, inner: &Object) -> Read<BTreeSet<Object>> {
        let found = std::cell::RefCell::new(BTreeSet::new());
        let visit = |object: &Object| {
            if object != inner {
                found.borrow_mut().insert(object.clone());
            }
            false
        };
        self.is_within(inner, &visit, Bound::Upper)?;
        Ok(found.into_inner())
    }

    /// Returns the first lock that `find` gives in this graph, or else under an older model of a store.
    fn under_any_model<'l>(&self, find: &dyn Fn(&Self) -> Read<Option<&'l Lock>>) -> Read<Option<&'l Lock>> {
        let found = find(self)?;
        if found.is_some() || self.relationships.model.is_none() {
            return Ok(found);
        }
        let Relationships { state, tenant, clock, .. } = self.relationships;
        let mut found = Vec::new();
        for model in state.older_models_of(tenant)? {
            let mut older = self.variant(Some(model), clock)?;
            older.is_older = true;
            older.relationships.changes = Rc::clone(&self.relationships.changes);
            found.extend(find(&older)?);
        }
        Ok(found.into_iter().min_by_key(|lock| &lock.id))
    }

    /// Returns the first lock that may cover `who` as a subject.
    pub fn lock_on_subject<'l>(&self, locks: &'l LockSet, who: &Object) -> Read<Option<&'l Lock>> {
        if locks.userset_kinds().next().is_none() {
            return self.lock_on_subject_here(locks, who);
        }
        self.under_any_model(&|graph| graph.lock_on_subject_here(locks, who))
    }

    fn lock_on_subject_here<'l>(&self, locks: &'l LockSet, who: &Object) -> Read<Option<&'l Lock>> {
        let mut search = Search::new(self, who, Bound::Upper);
        for lock in search.candidates(locks)? {
            if search.is_in(lock.target.as_subject())?.at(Bound::Upper) {
                return Ok(Some(lock));
            }
        }
        Ok(None)
    }

    /// Returns a lock that may cover `resource` as a resource.
    pub(crate) fn lock_on_resource<'l>(&self, locks: &'l LockSet, resource: &Object) -> Read<Option<&'l Lock>> {
        self.under_any_model(&|graph| graph.lock_on_resource_here(locks, resource))
    }

    fn lock_on_resource_here<'l>(&self, locks: &'l LockSet, resource: &Object) -> Read<Option<&'l Lock>> {
        let found = Cell::new(None);
        let is_locked = |object: &Object| {
            found.set(locks.on(&Subject::Object(object.clone())).next());
            found.get().is_some()
        };
        let Some(first) = locks.first_on_object() else { return Ok(None) };
        // With too many ancestors to follow, any of the locks may be above the resource.
        Ok(self.is_within(resource, &is_locked, Bound::Upper)?.then(|| found.get().unwrap_or(first)))
    }

    /// Returns a lock that `counts`, that may cover `who` now, and that the effects may take it out of, at once or when something
    /// expires.
    pub(crate) fn lock_left<'l>(
        &self,
        locks: &'l LockSet,
        counts: &dyn Fn(&Lock) -> bool,
        who: &Object,
        effects: &'a [Effect],
    ) -> Read<Option<&'l Lock>> {
        self.under_any_model(&|graph| graph.lock_left_here(locks, counts, who, effects))
    }

    fn lock_left_here<'l>(
        &self,
        locks: &'l LockSet,
        counts: &dyn Fn(&Lock) -> bool,
        who: &Object,
        effects: &'a [Effect],
    ) -> Read<Option<&'l Lock>> {
        let Relationships { state, tenant, .. } = self.relationships;
        let graph = || -> Read<Self> {
            let schema = if self.is_older { self.schema.clone() } else { state.schema_of(tenant)? };
            Ok(Self { is_older: self.is_older, ..self.variant(schema, reach::END_OF_TIME)? })
        };
        let earlier = graph()?;
        let mut before = Search::new(&earlier, who, Bound::Upper);
        let mut candidates = before.candidates(locks)?;
        candidates.retain(|lock| counts(lock));
        if candidates.is_empty() {
            return Ok(None);
        }
        let later = graph()?.after(effects);
        let mut after = Search::new(&later, who, Bound::Upper);
        for lock in candidates {
            let target = lock.target.as_subject();
            let is_left = match before.is_in(target)? {
                Truth::No => false,
                Truth::Yes => after.is_in(target)? != Truth::Yes,
                Truth::Maybe => match after.is_in(target)? {
                    Truth::No => true,
                    // Two uncertain results need not be the same: another caveat or expiration may apply now.
                    Truth::Maybe => later.has_new_schema || after.depends_on_changes(),
                    Truth::Yes => false,
                },
            };
            if is_left {
                return Ok(Some(lock));
            }
        }
        Ok(None)
    }
}

/// Returns whether `who` is certainly among the targets, by the rules of the command's version.
pub(crate) fn is_among<S: State>(
    context: &Context<'_, S>,
    who: &Subject,
    targets: &BTreeSet<Subject>,
) -> Result<bool, Stop> {
    let Subject::Object(who) = who else { return Ok(false) };
    if context.version < old_rules::MEMBERSHIP_BOUNDS {
        return Ok(
            crate::elevation::Memberships::of(context.state, context.tenant, who, context.clock)?.is_among(targets)
        );
    }
    Ok(Graph::of(context)?.admits(who, targets)?)
}

/// Returns whether `inner` certainly is `outer` or one of its descendants, by the rules of the command's version.
pub(crate) fn lies_within<S: State>(context: &Context<'_, S>, inner: &Object, outer: &Object) -> Result<bool, Stop> {
    if context.version < old_rules::MEMBERSHIP_BOUNDS {
        return crate::elevation::lies_within(context.state, context.tenant, inner, outer, context.clock);
    }
    Ok(Graph::of(context)?.is_within(inner, &|object| object == outer, Bound::Lower)?)
}
