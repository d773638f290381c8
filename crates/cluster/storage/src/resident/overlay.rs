//! The pending-write overlay: rows that log entries which are not yet visible may add or remove.
//!
//! The overlay is built once for a tenant and the entries after a version, and is layered over that version by
//! [`IndexedSnapshot::with_overlay`]. Rows that may be removed or added contribute only to the upper bound of a decision. So the
//! true decision lies between the bounds, whichever entries become visible and whatever their effects turn out to be.
//!
//! The overlay also carries the contextual relationships of a call, which are certain and count towards both bounds, and the
//! OpenFGA model that the call is pinned to.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock};

use foldhash::fast::FixedState;
use portcullis_eval::{
    Bounds, GrantHandle, GrantRow, LockHandle, LockRow, NodeKey, ObjectKey, Program, QualifierKey, RelationKey,
    RoleKey, Snapshot, TypeKey,
};
use portcullis_machine::{StrictHolders, Touch, WriteSet};
use portcullis_model::{
    GrantFilter, GrantId, Object, Qualifier, RelationName, Relationship, RoleId, Subject, TenantId, Tuple, TupleFilter,
    TypeName,
};

use super::tenant::TenantIndex;
use super::{Map, Resident};

mod overlaid;

pub use overlaid::{IndexedSnapshot, Overlaid};

/// The effect that pending entries after a version may have on one tenant.
#[derive(Clone, Debug, Default)]
pub struct PendingOverlay {
    tenant: Option<TenantOverlay>,
    /// Whether a pending write may affect any row.
    everything: bool,
}

/// The rows of one tenant that pending writes may affect.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "pending writes set them independently")]
pub struct TenantOverlay {
    /// Whether a pending write affects the tenant. Otherwise there are only contextual relationships.
    is_pending: bool,
    /// Whether the tenant itself may be added or removed, or a pending write to it is not declared precisely enough.
    affects_whole_tenant: bool,
    /// Whether the schema may change or unspecified rows may be added, in which case no decision can be bounded.
    unknown: bool,
    /// Whether a store may get a model.
    adds_model: bool,
    /// Whether that model may differ from the newest one.
    changes_model: bool,
    /// Whether the route rules may change.
    routes: bool,
    roles: BTreeSet<RoleId>,
    risks: BTreeSet<Object>,
    /// The subjects that may be deactivated or reactivated.
    deactivations: BTreeSet<Object>,
    /// The callers whose not-before time may change.
    not_before: BTreeSet<Object>,
    removed: Removed,
    pub(crate) added: Added,
    contextual: Contextual,
    /// The model that applies instead of the newest.
    model: Option<Arc<Program>>,
}

/// Contextual relationships, indexed from subject to userset and from userset to subject. Their names are in [`Added`].
#[derive(Clone, Debug, Default)]
struct Contextual {
    up: BTreeMap<(NodeKey, NodeKey), ContextualEdge>,
    down: BTreeMap<(NodeKey, NodeKey), ContextualEdge>,
    /// Their keys count down from the highest, so that they differ from those of stored qualifiers.
    qualifiers: Vec<Qualifier>,
    /// Whether one is uncertain, because the schema does not allow it.
    has_disallowed: bool,
    /// Whether an adapter derived them from the request, so that the caller did not choose them.
    is_derived: bool,
}

#[derive(Clone, Copy, Debug)]
struct ContextualEdge {
    certainty: Bounds,
    qualifier: Option<QualifierKey>,
    /// Whether it hides a stored or pending edge with the same ends. Otherwise both apply.
    replaces: bool,
}

#[derive(Clone, Debug, Default)]
struct Removed {
    /// Relationships, as (subject, userset).
    edges: BTreeSet<(NodeKey, NodeKey)>,
    relationships: Vec<TupleFilter>,
    grants: BTreeSet<GrantHandle>,
    filters: Vec<Selected>,
    /// Objects whose usersets may lose their grants.
    userset_owners: BTreeSet<ObjectKey>,
    /// Holders that may lose their eligibility for a strict entitlement.
    strict_holders: BTreeSet<NodeKey>,
    /// Whether any holder may.
    all_strict_holders: bool,
    /// Grants that may end with their entitlement.
    requested_grants: Map<GrantId, ()>,
    locks: BTreeSet<LockHandle>,
}

/// A grant filter, resolved to index keys.
#[derive(Clone, Debug)]
struct Selected {
    subject: Option<NodeKey>,
    role: Option<RoleKey>,
    scope: Option<ObjectKey>,
}

/// Rows that may be added. Names unknown to the index get keys after the index's own. For a spilled tenant, so do the
/// names in rows that may be removed, because its index holds very few names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Added {
    pub(crate) objects: Names,
    /// The type of each of `objects`.
    types_of: Vec<TypeKey>,
    pub(crate) types: Names,
    pub(crate) relations: Names,
    ids: Vec<GrantId>,
    role_ids: Vec<RoleId>,
    /// Relationships, indexed from subject to userset and from userset to subject.
    up: BTreeSet<(NodeKey, NodeKey)>,
    down: BTreeSet<(NodeKey, NodeKey)>,
    /// Those of `up` that may replace a stored relationship.
    replacing: BTreeSet<(NodeKey, NodeKey)>,
    grants: Vec<GrantRow>,
    locks: Vec<LockRow>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    names: Vec<Arc<str>>,
    /// The position of each of `names`. A map, because a bulk load adds thousands at a time.
    offsets: HashMap<Arc<str>, u32, FixedState>,
}

impl PendingOverlay {
    /// Builds a tenant's overlay from the write sets of the entries after a version. A write set is `None` if the
    /// entry's write set is unknown.
    pub fn new<'a>(
        resident: &Resident,
        tenant: &TenantId,
        write_sets: impl Iterator<Item = Option<&'a WriteSet>>,
    ) -> Self {
        let mut overlay = Self::default();
        overlay.extend(resident, tenant, write_sets);
        overlay
    }

    /// Adds further entries, for the same version and tenant.
    pub fn extend<'a>(
        &mut self,
        resident: &Resident,
        tenant: &TenantId,
        write_sets: impl Iterator<Item = Option<&'a WriteSet>>,
    ) {
        let index = resident.tenant(tenant).map(AsRef::as_ref);
        // A later entry never cancels an earlier one: any prefix of them may be visible on another node, and any of
        // them may be refused when it is applied.
        for write_set in write_sets {
            let Some(write_set) = write_set else {
                self.everything = true;
                continue;
            };
            for touch in write_set.may_remove.iter().filter(|touch| touch.tenant() == tenant) {
                self.tenant.get_or_insert_default().may_remove(resident, index, touch);
            }
            for touch in write_set.may_add.iter().filter(|touch| touch.tenant() == tenant) {
                self.tenant.get_or_insert_default().may_add(index, touch);
            }
        }
        if let Some(tenant) = &mut self.tenant {
            tenant.is_pending = true;
        }
    }

    /// Whether a pending write may affect any row of any tenant.
    pub fn is_everything(&self) -> bool {
        self.everything
    }

    pub fn in_tenant(&self) -> Option<&TenantOverlay> {
        self.tenant.as_ref()
    }
}

impl TenantOverlay {
    /// Adds a relationship that holds whatever is stored or pending, or an uncertain one if the schema does not allow it.
    /// The overlay must be empty, or built for `index`.
    pub fn add_contextual(&mut self, index: &TenantIndex, tuple: &Tuple, is_allowed: bool) {
        let Tuple { relationship, qualifier } = tuple;
        // The names need keys even if nothing stored mentions them, or the evaluator could not reach the edge.
        let (subject, userset) = self.added.ends(index, relationship);
        let certainty = if is_allowed { Bounds::YES } else { Bounds::MAYBE };
        // These keys count down from the maximum, so that they do not collide with those of stored qualifiers.
        let key = if qualifier.is_none() {
            None
        } else {
            NonZeroU32::new(u32::MAX - number(self.contextual.qualifiers.len()))
        };
        if key.is_some() {
            self.contextual.qualifiers.push(qualifier.clone());
        }
        // As in OpenFGA, a condition overrides only that of a direct tuple. Hiding a stored userset or parent could lift a ban.
        let is_direct = || {
            let Relationship { resource, relation, subject } = relationship;
            let is_followed =
                |program: &Program| program.schema().is_followed(&resource.object_type, relation.as_str());
            matches!(subject, Subject::Object(_)) && !self.model.as_deref().or(index.program()).is_some_and(is_followed)
        };
        let replaces = is_allowed && (qualifier.is_none() || is_direct());
        let edge = ContextualEdge { certainty, qualifier: key.map(QualifierKey), replaces };
        self.contextual.up.insert((subject, userset), edge);
        self.contextual.down.insert((userset, subject), edge);
        self.contextual.has_disallowed |= !is_allowed;
    }

    /// Records that an adapter derived the contextual relationships.
    pub fn mark_derived(&mut self) {
        self.contextual.is_derived = true;
    }

    /// Makes one of the index's [models](TenantIndex::model) apply.
    pub fn pin(&mut self, model: &Arc<Program>) {
        self.model = Some(Arc::clone(model));
    }

    /// Returns an overlay that changes nothing.
    pub fn empty() -> &'static Self {
        static EMPTY: LazyLock<TenantOverlay> = LazyLock::new(TenantOverlay::default);
        &EMPTY
    }

    /// Whether a result may stay uncertain however long the reader waits, because of a relationship that the schema does
    /// not allow.
    pub fn stays_uncertain(&self) -> bool {
        self.contextual.has_disallowed && !self.is_pending
    }

    pub fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// Whether pending writes may affect every answer, including one that reads no row. Nothing may be evaluated on such an
    /// overlay.
    pub fn is_unknown(&self) -> bool {
        self.unknown || self.affects_whole_tenant || self.changes_model
    }

    /// Like [`Self::is_unknown`], for a call that is pinned to a model. Another model can then only widen a lock.
    pub fn is_unknown_when_pinned(&self, index: &TenantIndex) -> bool {
        self.unknown
            || self.affects_whole_tenant
            || self.changes_model && (index.has_locks() || !self.added.locks.is_empty())
    }

    pub fn adds_model(&self) -> bool {
        self.adds_model
    }

    pub fn touches_routes(&self) -> bool {
        self.routes
    }

    pub fn touches_not_before(&self, subject: &Object) -> bool {
        self.not_before.contains(subject)
    }

    pub fn touches_roles(&self) -> bool {
        !self.roles.is_empty()
    }

    /// Returns whether a subject is deactivated, given whether it is in the version under the overlay.
    pub fn deactivated(&self, subject: &Object, stored: Bounds) -> Bounds {
        if self.deactivations.contains(subject) || (self.affects_whole_tenant && stored.upper) {
            Bounds::MAYBE
        } else {
            stored
        }
    }

    /// Returns whether a stored or pending lock could cover an object, under any schema.
    pub fn may_lock(&self, index: &TenantIndex, object: &Object) -> bool {
        self.has_lock(index, NodeKey::USERSETS) || self.may_lock_by_name(index, object)
    }

    /// Returns whether a stored or pending lock could have the object itself as its target.
    pub fn may_lock_by_name(&self, index: &TenantIndex, object: &Object) -> bool {
        let pending = || self.added.objects.offsets.get(object.to_string().as_str()).copied();
        let key = index.object(object).or_else(|| pending().map(|offset| ObjectKey(index.objects_end() + offset)));
        self.affects_whole_tenant || key.is_some_and(|key| self.has_lock(index, [NodeKey::object(key); 2]))
    }

    fn has_lock(&self, index: &TenantIndex, [first, last]: [NodeKey; 2]) -> bool {
        index.locks([first, last]).next().is_some()
            || self.added.locks.iter().any(|lock| (first..=last).contains(&lock.target))
    }

    fn may_remove(&mut self, resident: &Resident, index: Option<&TenantIndex>, touch: &Touch) {
        let Some(index) = index else {
            // A tenant that does not exist can only lose rows that a pending write adds first, and those are already
            // uncertain.
            self.affects_whole_tenant = true;
            return;
        };
        // Leaving an eligible group ends grants under strict entitlements. The write set does not list those grants, so
        // without this step they would still count as certain.
        if !index.strict.is_empty() {
            match touch.strict_holders() {
                StrictHolders::None => {}
                StrictHolders::One(holder) => {
                    self.removed.strict_holders.extend(index.object(holder).map(NodeKey::object));
                }
                StrictHolders::All => self.removed.all_strict_holders = true,
            }
        }
        match touch {
            // Already recorded above, as affecting all holders.
            Touch::StrictGrants(_) => {}
            // A grant's entitlement is fixed at its creation, so no pending entry can bring another stored grant under one.
            Touch::RequestedGrants(tenant) if *tenant == TenantId::system() => {
                self.removed.requested_grants.clone_from(&resident.requested_rights);
            }
            // A lock that is declared only by its ID has an unknown target, so it may cover any check.
            Touch::Tenant(_) | Touch::Lock(..) => self.affects_whole_tenant = true,
            Touch::Schema(_) | Touch::NewRelationship(..) | Touch::RequestedGrants(_) => self.unknown = true,
            Touch::Model(_, text) => self.may_add_model(index, text),
            Touch::Role(_, role) => drop(self.roles.insert(role.clone())),
            Touch::Routes(_) => self.routes = true,
            // A grant without a handle gives no access in this version. If a pending entry adds it, that row is already
            // uncertain.
            Touch::Grant(_, id) | Touch::WholeGrant { id, .. } => self.removed.grants.extend(index.handle_of(id)),
            Touch::Grants(_, filter) => self.removed.filters.extend(selected(index, filter)),
            Touch::UsersetGrants(_, object) => self.removed.userset_owners.extend(index.object(object)),
            // The row may be on disk although the index lacks its names. Looking them up, as the next arm does, would
            // lose the removal.
            Touch::Relationship(_, relationship) if index.is_spilled() => {
                self.removed.edges.insert(self.added.ends(index, relationship));
            }
            Touch::Relationship(_, relationship) => self.removed.edges.extend(index.ends(relationship)),
            Touch::Relationships(_, filter) => self.removed.relationships.push(filter.clone()),
            Touch::Risk(_, subject) => drop(self.risks.insert(subject.clone())),
            Touch::Deactivation(_, subject) => drop(self.deactivations.insert(subject.clone())),
            Touch::NotBefore(_, subject) => drop(self.not_before.insert(subject.clone())),
            // A lock removes access by being added.
            Touch::WholeLock { target, .. } => {
                let handle = LockHandle(index.locks_end() + number(self.added.locks.len()));
                let target = self.added.node(index, target.as_subject());
                self.added.locks.push(LockRow { target, handle, certainty: Bounds::MAYBE });
            }
        }
    }

    fn may_add(&mut self, index: Option<&TenantIndex>, touch: &Touch) {
        let Some(index) = index else {
            // The tenant may be about to be created, and there is no index to assign keys from.
            self.affects_whole_tenant = true;
            return;
        };
        match touch {
            Touch::Tenant(_) => self.affects_whole_tenant = true,
            // These write sets are too imprecise to look up the added rows.
            Touch::Schema(_)
            | Touch::Grant(..)
            | Touch::Grants(..)
            | Touch::UsersetGrants(..)
            | Touch::StrictGrants(_)
            | Touch::RequestedGrants(_)
            | Touch::Relationships(..) => self.unknown = true,
            Touch::Risk(_, subject) => drop(self.risks.insert(subject.clone())),
            Touch::Deactivation(_, subject) => drop(self.deactivations.insert(subject.clone())),
            Touch::NotBefore(_, subject) => drop(self.not_before.insert(subject.clone())),
            // A lock adds access by being removed.
            Touch::Lock(_, id) | Touch::WholeLock { id, .. } => self.removed.locks.extend(index.lock_handle(id)),
            Touch::Role(_, role) => drop(self.roles.insert(role.clone())),
            Touch::Routes(_) => self.routes = true,
            Touch::WholeGrant { id, subject, role, scope, .. } => {
                let handle = GrantHandle(index.grants_end() + number(self.added.ids.len()));
                self.added.ids.push(id.clone());
                let row = GrantRow {
                    handle,
                    subject: self.added.node(index, subject),
                    scope: self.added.object(index, scope),
                    role: self.added.role(index, role),
                    // The write set does not give the end. Assuming none can only widen the upper bound.
                    end: None,
                    certainty: Bounds::MAYBE,
                };
                self.added.grants.push(row);
            }
            Touch::Model(_, text) => self.may_add_model(index, text),
            Touch::Relationship(_, relationship) | Touch::NewRelationship(_, relationship) => {
                let (subject, userset) = self.added.ends(index, relationship);
                self.added.up.insert((subject, userset));
                self.added.down.insert((userset, subject));
                if matches!(touch, Touch::Relationship(..)) {
                    self.added.replacing.insert((subject, userset));
                }
            }
        }
    }

    /// Many applications write the same model at every start, which changes no decision.
    fn may_add_model(&mut self, index: &TenantIndex, text: &str) {
        self.adds_model = true;
        self.changes_model |= !index.program().is_some_and(|newest| newest.schema().is_compiled_from(text));
    }
}

impl Names {
    /// Returns the offset of a name after the index's keys.
    pub(crate) fn offset_of(&self, name: &str) -> Option<u32> {
        self.offsets.get(name).copied()
    }

    pub(crate) fn name(&self, offset: u32) -> Option<&Arc<str>> {
        self.names.get(offset as usize)
    }

    pub(crate) fn len(&self) -> u32 {
        number(self.names.len())
    }

    /// Returns the offset of a name, adding the name if it is new.
    pub(crate) fn add(&mut self, name: &str) -> u32 {
        self.offset_of(name).unwrap_or_else(|| {
            let name = Arc::<str>::from(name);
            let offset = number(self.names.len());
            self.names.push(Arc::clone(&name));
            self.offsets.insert(name, offset);
            offset
        })
    }
}

impl Added {
    /// Returns the type of the object at an offset.
    pub(crate) fn type_of(&self, offset: u32) -> Option<TypeKey> {
        self.types_of.get(offset as usize).copied()
    }

    /// Returns the endpoints of a relationship, as (subject, userset).
    fn ends(&mut self, index: &TenantIndex, relationship: &Relationship) -> (NodeKey, NodeKey) {
        let Relationship { resource, relation, subject } = relationship;
        let subject = self.node(index, subject);
        let userset = NodeKey { relation: self.relation(index, relation), object: self.object(index, resource) };
        (subject, userset)
    }

    fn node(&mut self, index: &TenantIndex, subject: &Subject) -> NodeKey {
        match subject {
            Subject::Userset { object, relation } => {
                NodeKey { relation: self.relation(index, relation), object: self.object(index, object) }
            }
            Subject::Object(object) => NodeKey::object(self.object(index, object)),
            Subject::Wildcard(object_type) => {
                let known = index.wildcard(object_type);
                NodeKey::object(known.unwrap_or_else(|| self.new_object(index, object_type, &subject.to_string())))
            }
        }
    }

    fn object(&mut self, index: &TenantIndex, object: &Object) -> ObjectKey {
        let known = index.object(object);
        known.unwrap_or_else(|| self.new_object(index, &object.object_type, &object.to_string()))
    }

    fn new_object(&mut self, index: &TenantIndex, object_type: &TypeName, name: &str) -> ObjectKey {
        let offset = self.objects.add(name);
        // Only a new name gets a type. A second entry for a repeated name would shift the types of all later objects.
        if offset as usize == self.types_of.len() {
            let known = index.type_named(object_type.as_str());
            let object_type =
                known.unwrap_or_else(|| TypeKey(index.types_end() + self.types.add(object_type.as_str())));
            self.types_of.push(object_type);
        }
        ObjectKey(index.objects_end() + offset)
    }

    fn relation(&mut self, index: &TenantIndex, name: &RelationName) -> RelationKey {
        let known = index.relation(name.as_str());
        known.unwrap_or_else(|| RelationKey(index.relations_end() + self.relations.add(name.as_str())))
    }

    fn role(&mut self, index: &TenantIndex, role: &RoleId) -> RoleKey {
        if let Some(key) = index.role_key(role) {
            return key;
        }
        // An earlier pending entry may create the role, so the grant cannot be ignored.
        let known = self.role_ids.iter().position(|known| known == role);
        let offset = known.unwrap_or_else(|| {
            self.role_ids.push(role.clone());
            self.role_ids.len() - 1
        });
        RoleKey(index.roles_end() + number(offset))
    }
}

fn number(count: usize) -> u32 {
    u32::try_from(count).expect("INVARIANT: the overlay has fewer than 2^32 rows")
}

/// The filter names something unknown to the index, so no grant matches.
struct NoneMatches;

fn selected(index: &TenantIndex, filter: &GrantFilter) -> Result<Selected, NoneMatches> {
    let GrantFilter { subject, role, scope } = filter;
    Ok(Selected {
        subject: key_of(subject.as_ref(), |subject| index.subject(subject))?,
        role: key_of(role.as_ref(), |role| index.role_key(role))?,
        scope: key_of(scope.as_ref(), |scope| index.object(scope))?,
    })
}

fn key_of<T, K>(part: Option<&T>, key: impl Fn(&T) -> Option<K>) -> Result<Option<K>, NoneMatches> {
    part.map(|given| key(given).ok_or(NoneMatches)).transpose()
}

impl Selected {
    fn matches(&self, row: &GrantRow) -> bool {
        self.subject.is_none_or(|subject| subject == row.subject)
            && self.scope.is_none_or(|scope| scope == row.scope)
            && self.role.is_none_or(|role| role == row.role)
    }
}
