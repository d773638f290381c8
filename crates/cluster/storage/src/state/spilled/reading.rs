//! Reads a spilled tenant from disk for one evaluation.
//!
//! Reads are infallible from the evaluator's point of view. The first error is saved for the caller, which must then
//! discard the result.

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;

use elsa::FrozenVec;
use portcullis_eval::{
    Bounds, Edge, GrantHandle, GrantRow, LockHandle, LockRow, NodeKey, ObjectKey, Program, QualifierKey, RelationKey,
    RoleKey, Scored, Snapshot, TypeKey,
};
use portcullis_model::{GrantId, Lock, Object, PermissionName, Qualifier, Role, RoleId, Timestamp, TypeName};
use portcullis_schema::{AllowedSubject, Schema};

use super::Spilled;
use super::interner::Interner;
use super::kinds;
use super::rows::{Iterators, PastCursor, Range};
use crate::codec::DecodeError;
use crate::resident::{IndexedSnapshot, TenantIndex, TenantOverlay};
use crate::state::cursor::Seekable;
use crate::state::keys::Key;
use crate::state::reads::StoreError;
use crate::state::tables::relationships::{TUPLE, TUPLE_BY_SUBJECT, qualifier};

type Relation = (TypeKey, RelationKey);
/// The allowed subjects of a relation, if a schema defines them.
type Allowed<'a> = Option<&'a [AllowedSubject]>;

/// Reads a tenant's relationships from disk, for one evaluation or for several on one thread.
///
/// The caller must check [`Reading::failure`] before using the result of an evaluation.
pub struct Reading<'a> {
    of: Spilled<'a>,
    /// The key prefixes of the by-resource and by-subject relationship tables.
    by_resource: Key,
    by_subject: Key,
    interner: Interner<'a>,
    qualifiers: FrozenVec<Box<Qualifier>>,
    iterators: Iterators<'a>,
    /// Cached schema lookups, by relation.
    allowed: RefCell<Vec<(Relation, Allowed<'a>)>>,
    failure: OnceCell<StoreError>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(of: Spilled<'a>, overlay: Option<&'a TenantOverlay>) -> Self {
        let keys = of.snapshot.keys;
        Self {
            by_resource: TUPLE.prefix(keys, of.tenant),
            by_subject: TUPLE_BY_SUBJECT.prefix(keys, of.tenant),
            interner: Interner::new(of.index, overlay),
            qualifiers: FrozenVec::new(),
            iterators: Iterators::new(of.snapshot),
            allowed: RefCell::default(),
            failure: OnceCell::new(),
            of,
        }
    }

    /// Returns the first read error, if any. If there is one, all results from this reader are invalid.
    pub fn failure(self) -> Option<StoreError> {
        self.failure.into_inner()
    }

    /// Returns the schema, if every stored relationship fits it.
    fn schema(&self) -> Option<&'a Schema> {
        if self.of.index.has_model() { None } else { self.of.index.program().map(Program::schema) }
    }

    /// Which subjects a relation may have, if there is a schema.
    fn allowed(&self, userset: NodeKey) -> Allowed<'a> {
        let schema = self.schema()?;
        let cache_key = (self.interner.type_of(userset.object), userset.relation);
        if let Some((_, known)) = self.allowed.borrow().iter().find(|(of, _)| *of == cache_key) {
            return *known;
        }
        let name = self.interner.object_name(userset.object);
        let object_type = name.split_once(':').map_or("", |(object_type, _)| object_type);
        let allowed = kinds::allowed(Some(schema), object_type, &self.interner.relation_name(userset.relation));
        self.allowed.borrow_mut().push((cache_key, allowed));
        allowed
    }

    /// Returns the types of the usersets that the schema, or any model, allows in a relation.
    fn userset_types(&self, userset: NodeKey) -> Option<Vec<&'a TypeName>> {
        if !self.of.index.has_model() {
            return self.allowed(userset).map(kinds::userset_types);
        }
        let object_type: TypeName = self.interner.object_name(userset.object).split_once(':')?.0.parse().ok()?;
        let name = self.interner.relation_name(userset.relation);
        let relations = self.of.index.schemas().filter_map(|schema| schema.relation_storing(&object_type, &name));
        Some(kinds::userset_types(relations.flat_map(|relation| &relation.subjects)))
    }

    /// Returns the key prefix of a userset's relationships.
    fn prefix_of(&self, userset: NodeKey) -> Key {
        let object = self.interner.object_name(userset.object);
        let (object_type, id) = object.split_once(':').unwrap_or_default();
        let key = self.by_resource.clone().text(object_type).text(id);
        key.text(&self.interner.relation_name(userset.relation))
    }

    /// Maps `read` over the rows in a range.
    fn scan<'s>(
        &'s self,
        range: Range,
        read: impl Fn(&[u8], &[u8]) -> Result<Option<Edge>, StoreError> + 's,
    ) -> impl Iterator<Item = Edge> + 's {
        let mut past = self.of.past.map(|past| Box::new(PastCursor::new(past, &range)));
        let mut cursor = self.iterators.cursor(range);
        std::iter::from_fn(move || {
            loop {
                let row = if let Some(past) = &mut past { past.next() } else { cursor.next() };
                let edge = row.transpose()?.and_then(|(rest, value)| read(rest, value));
                match edge {
                    Ok(Some(edge)) => return Some(edge),
                    Ok(None) => {}
                    Err(error) => return self.fail(error),
                }
            }
        })
    }

    fn fail<T>(&self, error: StoreError) -> Option<T> {
        // Only the first error is kept.
        let _ = self.failure.set(error);
        None
    }

    /// Converts a by-resource row to an edge.
    fn downward(&self, rest: &[u8], value: &[u8]) -> Result<Option<Edge>, StoreError> {
        let subject = text(rest).and_then(|subject| self.interner.subject(subject));
        let node = subject.ok_or_else(|| damaged(rest))?;
        Ok(Some(Edge { node, certainty: Bounds::YES, qualifier: self.qualifier_in(rest, value)? }))
    }

    /// Converts a by-subject row to an edge. Returns `None` if the row was written after the version.
    fn upward(
        &self,
        subject: NodeKey,
        relation: RelationKey,
        rest: &[u8],
        mark: &[u8],
    ) -> Result<Option<Edge>, StoreError> {
        let object = text(rest).and_then(|object| self.interner.object(object));
        let node = NodeKey { relation, object: object.ok_or_else(|| damaged(rest))? };
        if mark.is_empty()
            && self.of.past.is_none()
            && !self.of.index.has_model()
            && !kinds::may_be_qualified(self.allowed(node))
        {
            return Ok(Some(Edge { node, certainty: Bounds::YES, qualifier: None }));
        }
        // Only the by-resource row holds the qualifier and the revision.
        match self.joining(node, subject)? {
            None if self.of.past.is_none() => Err(damaged(rest)),
            edge => Ok(edge.map(|edge| Edge { node, ..edge })),
        }
    }

    fn joining(&self, userset: NodeKey, subject: NodeKey) -> Result<Option<Edge>, StoreError> {
        let key = self.prefix_of(userset).text(&self.interner.name(subject));
        let edge = |value: &[u8]| {
            Ok(Edge { node: subject, certainty: Bounds::YES, qualifier: self.qualifier_in(key.as_bytes(), value)? })
        };
        match self.of.past {
            Some(past) => past.row(&key)?.as_deref().map(edge).transpose(),
            None => self.of.snapshot.get(&key)?.as_deref().map(edge).transpose(),
        }
    }

    fn qualifier_in(&self, key: &[u8], value: &[u8]) -> Result<Option<QualifierKey>, StoreError> {
        let qualifier = qualifier(key, value)?;
        if qualifier.is_none() {
            return Ok(None);
        }
        self.qualifiers.push(Box::new(qualifier));
        let number = u32::try_from(self.qualifiers.len()).ok().and_then(std::num::NonZeroU32::new);
        Ok(Some(QualifierKey(number.expect("INVARIANT: an evaluation visits fewer than 2^32 rows"))))
    }
}

fn damaged(key: &[u8]) -> StoreError {
    StoreError::Damaged { key: key.to_vec(), source: DecodeError::Empty }
}

/// The text of the last part of a key.
fn text(part: &[u8]) -> Option<&str> {
    str::from_utf8(part.strip_suffix(&[0])?).ok()
}

impl IndexedSnapshot for Reading<'_> {
    fn index(&self) -> &TenantIndex {
        self.of.index
    }

    fn is_wildcard(&self, object: ObjectKey) -> bool {
        self.interner.object_name(object).ends_with(":*")
    }
}

impl Snapshot for Reading<'_> {
    fn object(&self, object: &Object) -> Option<ObjectKey> {
        self.interner.object(&object.to_string())
    }

    fn wildcard(&self, object_type: &TypeName) -> Option<ObjectKey> {
        self.interner.object(&format!("{object_type}:*"))
    }

    fn relation(&self, relation: &str) -> Option<RelationKey> {
        Some(self.interner.relation(relation))
    }

    fn type_of(&self, object: ObjectKey) -> TypeKey {
        self.interner.type_of(object)
    }

    fn program(&self) -> Option<&Program> {
        self.of.index.program()
    }

    fn usersets_of(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge> {
        let name = self.interner.name(subject);
        let relation_name = self.interner.relation_name(relation);
        let may_be = self.schema().is_none_or(|schema| kinds::may_be_in_any(schema, &relation_name, &name));
        let rows = may_be.then(|| {
            let prefix = self.by_subject.clone().text(&name).text(&relation_name);
            self.scan(Range::after(prefix), move |rest, mark| self.upward(subject, relation, rest, mark))
        });
        rows.into_iter().flatten()
    }

    fn subjects_of(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        self.scan(Range::after(self.prefix_of(userset)), |rest, row| self.downward(rest, row))
    }

    fn usersets_in(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        let all = Range::after(self.prefix_of(userset));
        let ranges: Vec<Range> = match self.userset_types(userset) {
            None => vec![all],
            Some(types) => types.into_iter().map(|object_type| all.narrowed(&format!("{object_type}:"))).collect(),
        };
        let rows = ranges.into_iter().flat_map(|range| self.scan(range, |rest, row| self.downward(rest, row)));
        rows.filter(|edge| edge.node.relation != RelationKey::NONE)
    }

    fn between(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge> {
        let may_be = self.allowed(userset).is_none_or(|allowed| kinds::may_be(allowed, &self.interner.name(subject)));
        let found = if may_be { self.joining(userset, subject) } else { Ok(None) };
        found.unwrap_or_else(|error| self.fail(error)).into_iter()
    }

    fn qualifier(&self, qualifier: QualifierKey) -> &Qualifier {
        let position = qualifier.0.get() as usize - 1;
        self.qualifiers.get(position).expect("INVARIANT: a row's qualifier key refers to a qualifier that was read")
    }

    fn has_grants(&self) -> bool {
        self.of.index.has_grants()
    }

    fn grants_on(&self, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        self.of.index.grants_on(scope)
    }

    fn grants_on_count(&self, scope: ObjectKey) -> usize {
        self.of.index.grants_on_count(scope)
    }

    fn grants_of(&self, subject: NodeKey) -> impl Iterator<Item = GrantRow> {
        self.of.index.grants_of(subject)
    }

    fn grants_of_count(&self, subject: NodeKey) -> usize {
        self.of.index.grants_of_count(subject)
    }

    fn grants_between(&self, subject: NodeKey, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        self.of.index.grants_between(subject, scope)
    }

    fn granted_usersets(&self) -> Vec<(TypeKey, RelationKey)> {
        self.of.index.granted_usersets()
    }

    fn risk(&self, subject: &Object) -> Option<Scored> {
        self.of.index.risk(subject)
    }

    fn scored(&self) -> impl Iterator<Item = &Object> {
        self.of.index.scored()
    }

    fn has_old_rules(&self) -> bool {
        self.of.index.has_old_rules()
    }

    fn contract_end(&self, subject: &Object) -> Option<Timestamp> {
        self.of.index.contract_end(subject)
    }

    fn has_locks(&self) -> bool {
        self.of.index.has_locks()
    }

    fn deactivated(&self, subject: &Object) -> Bounds {
        self.of.index.deactivated(subject)
    }

    fn deactivations(&self) -> impl Iterator<Item = &Object> {
        self.of.index.deactivations()
    }

    fn locks(&self, ends: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        self.of.index.locks(ends)
    }

    fn locked_usersets(&self) -> impl Iterator<Item = &[NodeKey]> {
        self.of.index.locked_usersets()
    }

    fn holds(&self, role: RoleKey, object_type: &TypeName, permission: &PermissionName) -> Bounds {
        self.of.index.holds(role, object_type, permission)
    }

    fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds {
        self.of.index.holds_all(role, object_type)
    }

    fn names_all(&self, object_type: &TypeName) -> bool {
        self.of.index.names_all(object_type)
    }

    fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName> {
        self.of.index.named_permissions(object_type)
    }

    fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        self.of.index.names_permission(object_type, permission)
    }

    fn relation_name(&self, relation: RelationKey) -> Arc<str> {
        self.interner.relation_name(relation)
    }

    fn name(&self, node: NodeKey) -> Arc<str> {
        self.interner.name(node)
    }

    fn grant_id(&self, grant: GrantHandle) -> GrantId {
        self.of.index.grant_id(grant)
    }

    fn lock(&self, lock: LockHandle) -> Option<Arc<Lock>> {
        self.of.index.lock(lock)
    }

    fn role_id(&self, role: RoleKey) -> RoleId {
        self.of.index.role_id(role)
    }

    fn role(&self, role: &RoleId) -> Option<Arc<Role>> {
        self.of.index.role(role)
    }
}
