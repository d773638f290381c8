//! The in-memory index of one tenant.

mod bulk;
mod latent;
mod models;
mod release;
mod restrictions;
mod routes;
mod scan;
mod sets;
mod shapes;

use std::borrow::Cow;
use std::sync::Arc;

use portcullis_eval::{
    Bounds, Edge, GrantHandle, GrantRow, Keys, LockHandle, LockRow, NodeKey, ObjectKey, PREFETCH, Program,
    QualifierKey, RelationKey, RoleKey, Scored, Snapshot, TypeKey,
};
use portcullis_model::{
    Grant, GrantId, GrantState, Lock, LockId, Object, PermissionName, Qualifier, Relationship, Risk, RiskScore, Role,
    RoleId, RouteTable, Subject, Timestamp, Tuple, TypeName,
};
use portcullis_schema::Schema;

use self::sets::{count, insert, items, remove};
use super::Map;
use super::deactivations::Deactivations;
use super::hash_index::{Hash, HashIndex};
use super::links::{Links, Row, Side};
use super::locks::Locks;
use super::names::{Ids, SchemaNames, WILDCARD};
use super::qualifiers::Qualifiers;
use super::roles::Roles;
use super::set::{self, Set};
use super::strict::StrictRoles;
use super::usage::Usage;

pub(crate) use bulk::BulkLoad;

/// The memory used by a grant, a lock, a role, a risk score and a qualifier, in bytes, including map overhead. The
/// qualifier size is the sum of its parts with a small context.
const GRANT_BYTES: u64 = 320;
const LOCK_BYTES: u64 = 800;
const ROLE_BYTES: u64 = 160;
const RISK_BYTES: u64 = 280;
const QUALIFIER_BYTES: u64 = 400;
/// The ratio of allocated to requested bytes. For 15.3 million relationships between 8.6 million objects with short
/// IDs, the estimate was within 2% of the measured 43 bytes each. For a tenth of that size it was within 6%.
const ALLOCATED: (u64, u64) = (6, 5);

/// The data of one tenant that checks read.
///
/// INVARIANT: a grant is in the slot of its handle, in `handles`, in the list of its subject and in the list of its
/// scope, or in none of these. A relationship is in the lists of both of its endpoints, or in neither.
#[derive(Clone, Debug, Default)]
pub struct TenantIndex {
    ids: Ids,
    /// The wildcard of each type that has one.
    wildcards: Map<TypeKey, ObjectKey>,
    names: SchemaNames,
    links: Links,
    qualifiers: Qualifiers,
    program: Option<Arc<Program>>,
    models: Option<Box<models::Models>>,
    grants_on: Map<ObjectKey, Set<GrantRow>>,
    grants_of: Map<NodeKey, Set<GrantRow>>,
    /// The number of grants with a userset subject, by type and relation.
    granted_usersets: imbl::OrdMap<(TypeKey, RelationKey), u64>,
    /// The grants in the lists above, kept so that each row can be removed exactly as it was inserted. Handles are
    /// indexes into this vector.
    slots: imbl::Vector<Option<Slot>>,
    /// The empty positions in `slots`.
    free: imbl::Vector<GrantHandle>,
    handles: HashIndex,
    locks: Locks,
    pub(crate) deactivations: Deactivations,
    risks: Map<Object, RiskScore>,
    roles: Roles,
    routes: Arc<RouteTable>,
    pub(crate) strict: StrictRoles,
    /// The end of each external subject's contract.
    pub(crate) contracts: Map<Object, Timestamp>,
    /// A copy of [`Resident::has_old_rules`](super::Resident).
    pub(super) has_old_rules: bool,
    /// Whether the tenant's import is incomplete, so that nothing may be evaluated on it.
    pub(crate) is_importing: bool,
    relationships: u64,
    shapes: imbl::OrdMap<shapes::Shape, u64>,
    /// Whether the tenant's relationships are only on disk.
    spilled: bool,
    /// The tenant's storage usage. Maintained in the latest version only, not in rebuilt historical versions.
    pub(super) usage: Usage,
}

#[derive(Clone, Debug)]
struct Slot {
    id: GrantId,
    row: GrantRow,
}

impl TenantIndex {
    /// Estimates the tenant's memory use in bytes, as the size of its contents plus estimated overhead.
    pub fn bytes_estimate(&self) -> u64 {
        let few = self.locks.len() as u64 * LOCK_BYTES
            + (self.risks.len() + self.contracts.len()) as u64 * RISK_BYTES
            + self.deactivations.bytes_estimate()
            + self.models.as_ref().map_or(0, |models| models.bytes);
        self.relationship_bytes() + few + self.roles.len() as u64 * ROLE_BYTES + self.grants() * GRANT_BYTES
    }

    /// Estimates the part of that memory which relationships and names take.
    pub(crate) fn relationship_bytes(&self) -> u64 {
        let objects = (self.ids.bytes() + self.links.bytes()) as u64 * ALLOCATED.0 / ALLOCATED.1;
        objects + self.qualifiers.len() * QUALIFIER_BYTES
    }

    pub(super) fn unspilled(&self) -> Self {
        Self { spilled: false, ..self.clone() }
    }

    /// How many grants are active.
    pub fn grants(&self) -> u64 {
        self.handles.len() as u64
    }

    /// Returns the number of relationships in memory, which is zero for a spilled tenant.
    pub fn relationships(&self) -> u64 {
        self.relationships
    }

    pub fn is_spilled(&self) -> bool {
        self.spilled
    }

    /// Returns the tenant's storage usage as of the latest version.
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// Drops all relationships from memory, along with the names that only they use.
    pub(super) fn spill(&mut self) {
        let mut rest = Self {
            names: self.names.clone(),
            program: self.program.clone(),
            models: self.models.clone(),
            roles: self.roles.clone(),
            routes: Arc::clone(&self.routes),
            strict: self.strict.clone(),
            is_importing: self.is_importing,
            risks: self.risks.clone(),
            contracts: self.contracts.clone(),
            has_old_rules: self.has_old_rules,
            deactivations: self.deactivations.clone(),
            spilled: true,
            usage: self.usage,
            ..Self::default()
        };
        for Slot { id, row } in self.slots.iter().flatten() {
            let subject = NodeKey { object: rest.intern_from(self, row.subject.object), ..row.subject };
            let scope = rest.intern_from(self, row.scope);
            rest.add_grant(id, subject, row.role, scope, row.end);
        }
        self.locks.iter().for_each(|lock| rest.put_lock(lock));
        *self = rest;
    }

    /// Returns the first unused object key.
    pub(crate) fn objects_end(&self) -> u32 {
        self.links.end()
    }

    /// Returns the first unused relation key.
    pub(crate) fn relations_end(&self) -> u32 {
        self.names.relations_end()
    }

    /// Returns the first grant handle that has never been used.
    pub(super) fn grants_end(&self) -> u32 {
        u32::try_from(self.slots.len()).expect("INVARIANT: fewer than 2^32 grants in a tenant")
    }

    /// Returns the first unused lock handle.
    pub(super) fn locks_end(&self) -> u32 {
        u32::try_from(self.locks.len()).expect("INVARIANT: there is a limit to locks")
    }

    /// Returns the first unused role key.
    pub(super) fn roles_end(&self) -> u32 {
        self.roles.end()
    }

    pub(super) fn role_key(&self, role: &RoleId) -> Option<RoleKey> {
        self.roles.key(role)
    }

    /// The handle of a grant, if it is active.
    pub(super) fn handle_of(&self, grant: &GrantId) -> Option<GrantHandle> {
        let slots = &self.slots;
        let is_it = |position: u32| slots[position as usize].as_ref().is_some_and(|slot| slot.id == *grant);
        self.handles.find(Hash::of(grant.as_str()), is_it).map(GrantHandle)
    }

    pub(super) fn lock_handle(&self, lock: &LockId) -> Option<LockHandle> {
        self.locks.handle_of(lock)
    }

    /// Returns the locks, in the order of their ids.
    pub(crate) fn lock_set(&self) -> &Arc<portcullis_machine::LockSet> {
        self.locks.set()
    }

    /// Whether removing a relationship may also end a grant, because the tenant has a strict entitlement.
    pub fn has_strict_roles(&self) -> bool {
        !self.strict.is_empty()
    }

    pub(super) fn put_lock(&mut self, lock: &Lock) {
        self.delete_lock(&lock.id);
        let target = self.intern(lock.target.as_subject());
        let object_type = self.type_of(target.object);
        self.locks.put(object_type, target, lock.clone());
    }

    pub(super) fn delete_lock(&mut self, lock: &LockId) {
        if let Some(target) = self.locks.delete(lock) {
            self.release(target.object);
        }
    }

    pub(crate) fn put_risk(&mut self, risk: &Risk) {
        self.risks.insert(risk.subject.clone(), risk.score);
    }

    pub(crate) fn delete_risk(&mut self, subject: &Object) {
        self.risks.remove(subject);
    }

    pub(super) fn put_roles(&mut self, roles: &[&Role]) {
        self.roles.put(roles);
    }

    pub(super) fn delete_role(&mut self, role: &RoleId) {
        self.roles.delete(role);
    }

    pub(super) fn put_grant(&mut self, grant: &Grant) {
        let hash = Hash::of(grant.id.as_str());
        self.remove_grant(hash, &grant.id);
        if grant.state != GrantState::Active {
            return;
        }
        let role = self.roles.intern(&grant.role);
        let subject = self.intern(&grant.subject);
        let scope = self.intern_object(&grant.scope);
        self.add_grant(&grant.id, subject, role, scope, grant.window.end);
    }

    /// Adds a grant that is not yet in the index.
    fn add_grant(&mut self, id: &GrantId, subject: NodeKey, role: RoleKey, scope: ObjectKey, end: Option<Timestamp>) {
        let row = GrantRow { handle: self.handle(), subject, scope, role, end, certainty: Bounds::YES };
        insert(&mut self.grants_on, row.scope, row);
        insert(&mut self.grants_of, row.subject, row);
        if row.subject.relation != RelationKey::NONE {
            *self.granted_usersets.entry(self.kind_of(row.subject)).or_default() += 1;
        }
        self.handles.add(Hash::of(id.as_str()), row.handle.0);
        self.slots[row.handle.0 as usize] = Some(Slot { id: id.clone(), row });
    }

    /// Adds a tuple, replacing any existing version of its relationship.
    pub(super) fn put_tuple(&mut self, tuple: &Tuple) {
        let Tuple { relationship: Relationship { resource, relation, subject }, qualifier } = tuple;
        let subject = self.intern(subject);
        let userset =
            NodeKey { relation: self.names.relation_key(relation.as_str()), object: self.intern_object(resource) };
        if let Some(row) = self.row(userset, subject) {
            if !row.qualified && qualifier.is_none() {
                return;
            }
            self.delete_edge(userset, row);
        }
        let qualified = self.qualifiers.add((userset, subject), qualifier);
        self.links.insert(Side::Up, subject, Row { node: userset, qualified });
        self.links.insert(Side::Down, userset, Row { node: subject, qualified });
        self.count_added(userset, Row { node: subject, qualified });
    }

    pub(super) fn delete_relationship(&mut self, relationship: &Relationship) {
        let Some((subject, userset)) = self.ends(relationship) else { return };
        if let Some(row) = self.row(userset, subject) {
            self.delete_edge(userset, row);
            self.release_both(subject.object, userset.object);
        }
    }

    pub(crate) fn qualifier_of(&self, relationship: &Relationship) -> Option<Qualifier> {
        let (subject, userset) = self.ends(relationship)?;
        let key = self.edge(userset, subject, self.row(userset, subject)?).qualifier;
        Some(key.map_or_default(|key| self.qualifiers.get(key).clone()))
    }

    /// Removes an edge from the lists of both endpoints.
    fn delete_edge(&mut self, userset: NodeKey, row: Row) {
        self.links.remove(Side::Down, userset, row);
        self.links.remove(Side::Up, row.node, Row { node: userset, ..row });
        if row.qualified {
            self.qualifiers.remove((userset, row.node));
        }
        self.count_removed(userset, row);
    }

    pub(super) fn put_schema(&mut self, schema: &Schema) {
        self.program = Some(if schema.is_model() {
            self.shared_program(schema)
        } else {
            Arc::new(Program::new(schema, &mut self.names))
        });
    }

    /// The row of a subject in the list of a userset.
    #[inline]
    fn row(&self, userset: NodeKey, subject: NodeKey) -> Option<Row> {
        self.links.find(Side::Down, userset, subject)
    }

    /// Converts a row to an edge for the evaluator. It is always certain, because the index holds no pending writes.
    #[inline]
    fn edge(&self, userset: NodeKey, subject: NodeKey, row: Row) -> Edge {
        let qualifier = row.qualified.then(|| self.qualifiers.of((userset, subject)));
        Edge { node: row.node, certainty: Bounds::YES, qualifier }
    }

    /// Returns the endpoints of a relationship as (subject, userset), or `None` if a name is unknown, so that it cannot
    /// be in the index.
    pub(super) fn ends(&self, relationship: &Relationship) -> Option<(NodeKey, NodeKey)> {
        let Relationship { resource, relation, subject } = relationship;
        let userset = NodeKey { relation: self.relation(relation.as_str())?, object: self.object(resource)? };
        Some((self.subject(subject)?, userset))
    }

    fn remove_grant(&mut self, hash: Hash, grant: &GrantId) {
        let slots = &self.slots;
        let is_it = |position: u32| slots[position as usize].as_ref().is_some_and(|slot| slot.id == *grant);
        let Some(position) = self.handles.find(hash, is_it) else { return };
        self.handles.remove(hash, position);
        let slot = self.slots[position as usize].take();
        let row = slot.expect("INVARIANT: a grant is in the slot of its handle").row;
        self.free.push_back(GrantHandle(position));
        let listed = remove(&mut self.grants_on, row.scope, &row) && remove(&mut self.grants_of, row.subject, &row);
        assert!(listed, "INVARIANT: a grant is in the lists of its subject and of its scope");
        let kind = self.kind_of(row.subject);
        if let Some(count) = self.granted_usersets.get_mut(&kind) {
            *count -= 1;
            if *count == 0 {
                self.granted_usersets.remove(&kind);
            }
        }
        self.release_both(row.subject.object, row.scope);
    }

    fn kind_of(&self, userset: NodeKey) -> (TypeKey, RelationKey) {
        (self.type_of(userset.object), userset.relation)
    }

    /// Allocates a handle with an empty slot.
    fn handle(&mut self) -> GrantHandle {
        self.free.pop_back().unwrap_or_else(|| {
            let position = u32::try_from(self.slots.len()).expect("INVARIANT: fewer than 2^32 grants in a tenant");
            self.slots.push_back(None);
            GrantHandle(position)
        })
    }

    fn slot(&self, grant: GrantHandle) -> &Slot {
        self.slots[grant.0 as usize].as_ref().expect("INVARIANT: a row's grant handle is in use")
    }

    fn intern(&mut self, subject: &Subject) -> NodeKey {
        match subject {
            Subject::Userset { object, relation } => {
                NodeKey { relation: self.names.relation_key(relation.as_str()), object: self.intern_object(object) }
            }
            Subject::Object(object) => NodeKey::object(self.intern_object(object)),
            Subject::Wildcard(object_type) => {
                let object_type = self.names.type_key(object_type);
                let wildcard = self.intern_id(object_type, WILDCARD);
                self.wildcards.insert(object_type, wildcard);
                NodeKey::object(wildcard)
            }
        }
    }

    /// Interns an object or wildcard of an index that has the same keys for types.
    fn intern_from(&mut self, other: &Self, object: ObjectKey) -> ObjectKey {
        let object_type = other.type_of(object);
        let key = self.intern_id(object_type, other.ids.id(object.0));
        if other.is_wildcard(object) {
            self.wildcards.insert(object_type, key);
        }
        key
    }

    fn intern_object(&mut self, object: &Object) -> ObjectKey {
        let object_type = self.names.type_key(&object.object_type);
        self.intern_id(object_type, object.key.as_str())
    }

    fn intern_id(&mut self, object_type: TypeKey, id: &str) -> ObjectKey {
        self.find(object_type, id).unwrap_or_else(|| self.add_id(object_type, id))
    }

    fn add_id(&mut self, object_type: TypeKey, id: &str) -> ObjectKey {
        let object = self.links.add(object_type);
        self.ids.add(object.0, object_type, id);
        object
    }

    /// The key of an object, or of the wildcard of its type, by type and id.
    pub(crate) fn find(&self, object_type: TypeKey, id: &str) -> Option<ObjectKey> {
        let is_type = |object| self.links.type_of(ObjectKey(object)) == object_type;
        self.ids.find(object_type, id, is_type).map(ObjectKey)
    }

    /// Returns the key of a type, or `None` if the type has not been interned.
    pub(crate) fn type_named(&self, object_type: &str) -> Option<TypeKey> {
        self.names.object_type(object_type)
    }

    pub(crate) fn is_wildcard(&self, object: ObjectKey) -> bool {
        !self.wildcards.is_empty() && self.wildcards.get(&self.type_of(object)) == Some(&object)
    }

    /// Returns the first unused type key.
    pub(crate) fn types_end(&self) -> u32 {
        self.names.types_end()
    }
}

impl Snapshot for TenantIndex {
    fn object(&self, object: &Object) -> Option<ObjectKey> {
        self.find(self.names.object_type(object.object_type.as_str())?, object.key.as_str())
    }

    fn prefetch<'a>(&self, objects: impl Iterator<Item = (&'a str, &'a str)>) {
        let hash = |(object_type, id)| Some(Hash::of_kind(self.names.object_type(object_type)?.0, id));
        let mut hashes = Vec::with_capacity(PREFETCH);
        hashes.extend(objects.filter_map(hash));
        self.links.prefetch(&self.ids.prefetch(&hashes));
    }

    fn object_with_hint(&self, object: &Object, hint: ObjectKey) -> Option<ObjectKey> {
        let is_right = hint.0 < self.objects_end()
            && self.ids.has_id(hint.0, object.key.as_str())
            && **self.names.type_name(self.type_of(hint)) == *object.object_type.as_str();
        if is_right { Some(hint) } else { self.object(object) }
    }

    fn wildcard(&self, object_type: &TypeName) -> Option<ObjectKey> {
        if self.wildcards.is_empty() {
            return None;
        }
        self.wildcards.get(&self.names.object_type(object_type.as_str())?).copied()
    }

    fn relation(&self, relation: &str) -> Option<RelationKey> {
        self.names.relation(relation)
    }

    #[inline]
    fn type_of(&self, object: ObjectKey) -> TypeKey {
        self.links.type_of(object)
    }

    fn program(&self) -> Option<&Program> {
        self.program.as_deref()
    }

    fn usersets_of(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge> {
        let usersets = self.links.between(Side::Up, subject, NodeKey::all_of(relation));
        usersets.map(move |row| self.edge(row.node, subject, row))
    }

    #[inline]
    fn subjects_of(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        self.links.list(Side::Down, userset).map(move |row| self.edge(userset, row.node, row))
    }

    #[inline]
    fn usersets_in(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        let first = NodeKey { relation: RelationKey(1), ..NodeKey::FIRST };
        let usersets = self.links.between(Side::Down, userset, [first, NodeKey::LAST]);
        usersets.map(move |row| self.edge(userset, row.node, row))
    }

    #[inline]
    fn between(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge> {
        self.row(userset, subject).into_iter().map(move |row| self.edge(userset, subject, row))
    }

    fn qualifier(&self, qualifier: QualifierKey) -> &Qualifier {
        self.qualifiers.get(qualifier)
    }

    fn has_grants(&self) -> bool {
        self.handles.len() > 0
    }

    fn grants_on(&self, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        items(&self.grants_on, scope).copied()
    }

    fn grants_on_count(&self, scope: ObjectKey) -> usize {
        count(&self.grants_on, scope)
    }

    fn grants_of(&self, subject: NodeKey) -> impl Iterator<Item = GrantRow> {
        items(&self.grants_of, subject).copied()
    }

    fn grants_of_count(&self, subject: NodeKey) -> usize {
        count(&self.grants_of, subject)
    }

    fn grants_between(&self, subject: NodeKey, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        // No grant has the last handle.
        let [first, last] = [GrantHandle(0), GrantHandle(u32::MAX)].map(|handle| GrantRow {
            subject,
            scope,
            handle,
            role: RoleKey(0),
            end: None,
            certainty: Bounds::NO,
        });
        self.grants_of.get(&subject).map_or_else(set::Iter::empty, |rows| rows.range(&first, &last)).copied()
    }

    fn granted_usersets(&self) -> Vec<(TypeKey, RelationKey)> {
        self.granted_usersets.keys().copied().collect()
    }

    fn risk(&self, subject: &Object) -> Option<Scored> {
        self.risks.get(subject).map(|score| Scored::At(*score))
    }

    fn scored(&self) -> impl Iterator<Item = &Object> {
        self.risks.keys()
    }

    fn has_old_rules(&self) -> bool {
        self.has_old_rules
    }

    fn has_locks(&self) -> bool {
        self.locks.len() > 0 || !self.deactivations.is_empty() || !self.contracts.is_empty()
    }

    fn contract_end(&self, subject: &Object) -> Option<Timestamp> {
        if self.contracts.is_empty() || self.has_old_rules { None } else { self.contracts.get(subject).copied() }
    }

    fn deactivated(&self, subject: &Object) -> Bounds {
        if self.deactivations.contains(subject) { Bounds::YES } else { Bounds::NO }
    }

    fn deactivations(&self) -> impl Iterator<Item = &Object> {
        self.deactivations.iter().chain(self.contracts.keys())
    }

    fn locks(&self, ends: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        self.locks.between(ends)
    }

    fn locked_usersets(&self) -> impl Iterator<Item = &[NodeKey]> {
        self.locks.usersets()
    }

    fn holds(&self, role: RoleKey, object_type: &TypeName, permission: &PermissionName) -> Bounds {
        self.roles.holds(role, object_type, permission)
    }

    fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds {
        self.roles.holds_all(role, object_type)
    }

    fn names_all(&self, object_type: &TypeName) -> bool {
        self.roles.names_all(object_type)
    }

    fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName> {
        self.roles.named_permissions(object_type)
    }

    fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        self.roles.names_permission(object_type, permission)
    }

    fn object_id(&self, object: ObjectKey, object_type: &TypeName) -> Option<Cow<'_, str>> {
        let is_of_type = **self.names.type_name(self.type_of(object)) == *object_type.as_str();
        // A vacant key has an empty ID.
        is_of_type.then(|| self.ids.id(object.0)).filter(|id| !matches!(*id, "" | WILDCARD)).map(Cow::Borrowed)
    }

    fn relation_name(&self, relation: RelationKey) -> Arc<str> {
        Arc::clone(self.names.relation_name(relation))
    }

    fn name(&self, node: NodeKey) -> Arc<str> {
        let object_type = self.names.type_name(self.type_of(node.object));
        let id = self.ids.id(node.object.0);
        if node.relation == RelationKey::NONE {
            return Arc::from(format!("{object_type}:{id}"));
        }
        Arc::from(format!("{object_type}:{id}#{}", self.names.relation_name(node.relation)))
    }

    fn grant_id(&self, grant: GrantHandle) -> GrantId {
        self.slot(grant).id.clone()
    }

    fn lock(&self, lock: LockHandle) -> Option<Arc<Lock>> {
        self.locks.get(lock).cloned()
    }

    fn role_id(&self, role: RoleKey) -> RoleId {
        self.roles.id(role).clone()
    }

    fn role(&self, role: &RoleId) -> Option<Arc<Role>> {
        self.roles.get(role).cloned()
    }
}
