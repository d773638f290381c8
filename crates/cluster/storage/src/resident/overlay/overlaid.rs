//! A view of a tenant with the pending-write overlay applied.

mod model;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::sync::Arc;

use portcullis_eval::{
    Bounds, Edge, GrantHandle, GrantRow, LockHandle, LockRow, NodeKey, ObjectKey, Program, QualifierKey, RelationKey,
    RoleKey, Scored, Snapshot, TypeKey,
};
use portcullis_model::{
    GrantId, Lock, Object, Permission, PermissionName, PermissionPattern, Qualifier, Relationship, Role, RoleId,
    Timestamp, TypeName,
};

use super::{ContextualEdge, TenantOverlay};
use crate::resident::names::WILDCARD;
use crate::resident::tenant::TenantIndex;

/// A tenant snapshot that uses an index's keys for the names that the index knows, so an overlay can be applied to it.
pub trait IndexedSnapshot: Snapshot + Sized {
    fn index(&self) -> &TenantIndex;

    fn is_wildcard(&self, object: ObjectKey) -> bool;

    /// Applies a pending-write overlay, which must have been built for this tenant's index.
    fn with_overlay<'a>(&'a self, overlay: &'a TenantOverlay) -> Overlaid<'a, Self> {
        Overlaid { rows: self, overlay, program: overlay.model.as_deref().or(self.program()), hides_contextual: false }
    }
}

impl IndexedSnapshot for TenantIndex {
    fn index(&self) -> &TenantIndex {
        self
    }

    fn is_wildcard(&self, object: ObjectKey) -> bool {
        Self::is_wildcard(self, object)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Overlaid<'a, S> {
    rows: &'a S,
    overlay: &'a TenantOverlay,
    program: Option<&'a Program>,
    /// Whether this is a [view for locks](Snapshot::for_locks) without the contextual relationships.
    hides_contextual: bool,
}

impl<S: IndexedSnapshot> Overlaid<'_, S> {
    fn index(&self) -> &TenantIndex {
        self.rows.index()
    }

    /// Returns the certainty of a relationship in the index.
    fn certainty(&self, subject: NodeKey, userset: NodeKey, qualifier: Option<QualifierKey>) -> Bounds {
        let removed = &self.overlay.removed;
        // Writing a relationship again replaces its caveat. Under `.all`, one that fails is not outweighed by the added edge.
        let may_lose_caveat = qualifier.is_some_and(|key| {
            let (stored, added) = (self.rows.qualifier(key), &self.overlay.added);
            // Even a creation replaces a relationship that an offboarding kept.
            let replacing = if stored.is_kept() { &added.up } else { &added.replacing };
            stored.caveat.is_some() && replacing.contains(&(subject, userset))
        });
        // Filters are tested last: they match on names, which costs formatting and parsing for each edge.
        let is_uncertain = may_lose_caveat
            || removed.edges.contains(&(subject, userset))
            || !removed.relationships.is_empty() && {
                let relationship = self.relationship(subject, userset);
                removed.relationships.iter().any(|filter| filter.matches(&relationship))
            };
        if is_uncertain { Bounds::MAYBE } else { Bounds::YES }
    }

    /// Whether adding the relationship changes nothing, because it holds unconditionally, or stays as it is stored.
    fn is_known(&self, userset: NodeKey, subject: NodeKey) -> bool {
        let stays = |edge: Edge| {
            !self.overlay.added.replacing.contains(&(subject, userset))
                && self.certainty(subject, userset, edge.qualifier) == Bounds::YES
        };
        self.rows.between(userset, subject).any(|edge| edge.qualifier.is_none() || stays(edge))
    }

    /// Whether a contextual tuple makes an object a member in place of this edge.
    fn is_overridden(&self, userset: NodeKey, subject: NodeKey, edge: &Edge) -> bool {
        let contextual = &self.overlay.contextual;
        let overrides = |own: &ContextualEdge| own.certainty == Bounds::YES && own.qualifier != edge.qualifier;
        !contextual.qualifiers.is_empty()
            && !self.hides_contextual
            && subject.relation == RelationKey::NONE
            && contextual.down.get(&(self.stored(userset), subject)).is_some_and(overrides)
            && !self.is_wildcard(subject)
    }

    fn added_object(&self, name: std::fmt::Arguments<'_>) -> Option<ObjectKey> {
        // Avoids allocating the name when the overlay has nothing to compare it with.
        if self.overlay.added.objects.len() == 0 {
            return None;
        }
        let offset = self.overlay.added.objects.offset_of(&name.to_string())?;
        Some(ObjectKey(self.index().objects_end() + offset))
    }

    /// Returns the name of an object that only the overlay knows.
    fn added_name(&self, object: ObjectKey) -> Option<&Arc<str>> {
        self.overlay.added.objects.name(object.0.checked_sub(self.index().objects_end())?)
    }

    fn relationship(&self, subject: NodeKey, userset: NodeKey) -> Relationship {
        let text = format!("{}@{}", self.name(userset), self.name(subject));
        text.parse().expect("INVARIANT: an edge is a relationship")
    }

    fn row(&self, row: GrantRow) -> GrantRow {
        let removed = &self.overlay.removed;
        // The index records strictness by role, not by grant, so all of a holder's grants of such a role are uncertain.
        let is_uncertain = removed.grants.contains(&row.handle)
            || removed.filters.iter().any(|filter| filter.matches(&row))
            || !removed.requested_grants.is_empty()
                && row.end.is_some()
                && removed.requested_grants.contains_key(&self.rows.grant_id(row.handle))
            || removed.userset_owners.contains(&row.subject.object)
            || (removed.all_strict_holders || removed.strict_holders.contains(&row.subject))
                && self.index().strict.contains(&self.rows.role_id(row.role));
        GrantRow { certainty: if is_uncertain { Bounds::MAYBE } else { row.certainty }, ..row }
    }

    /// Returns the edges that may be added from `node` to the nodes between `first` and `last`.
    fn added(
        edges: &BTreeSet<(NodeKey, NodeKey)>,
        node: NodeKey,
        [first, last]: [NodeKey; 2],
    ) -> impl Iterator<Item = Edge> {
        let others = edges.range((node, first)..=(node, last));
        // The qualifier is unknown. The evaluator assumes that an uncertain edge may have any.
        others.map(|(_, other)| Edge { node: *other, certainty: Bounds::MAYBE, qualifier: None })
    }

    /// Adds the contextual relationships from `node` to the nodes between `first` and `last`.
    fn with_contextual(
        &self,
        edges: impl Iterator<Item = Edge>,
        contextual: &BTreeMap<(NodeKey, NodeKey), ContextualEdge>,
        node: NodeKey,
        [first, last]: [NodeKey; 2],
    ) -> impl Iterator<Item = Edge> {
        let applies = !self.hides_contextual;
        let own = if applies { contextual.range((node, first)..=(node, last)) } else { btree_map::Range::default() };
        let own =
            own.map(|(&(_, node), &ContextualEdge { certainty, qualifier, .. })| Edge { node, certainty, qualifier });
        let replaces = move |edge: &ContextualEdge| applies && edge.replaces;
        own.chain(edges.filter(move |edge| !contextual.get(&(node, edge.node)).is_some_and(replaces)))
    }

    /// Applies the overlay to `known`, which are the stored subjects of a userset within `ends`.
    fn subjects(
        &self,
        known: impl Iterator<Item = Edge>,
        userset: NodeKey,
        ends: [NodeKey; 2],
    ) -> impl Iterator<Item = Edge> {
        let known =
            known.map(move |edge| Edge { certainty: self.certainty(edge.node, userset, edge.qualifier), ..edge });
        let added = Self::added(&self.overlay.added.down, userset, ends);
        // An addition is kept beside a stored edge with a caveat or an expiration, because it may lift that condition.
        let edges = known.chain(added.filter(move |edge| !self.is_known(userset, edge.node)));
        self.with_contextual(edges, &self.overlay.contextual.down, userset, ends)
    }

    /// Whether a role's permissions may change, because a pending write affects it or a role that it inherits.
    fn is_role_uncertain(&self, role: RoleKey) -> bool {
        let overlay = self.overlay;
        if overlay.roles.is_empty() {
            return false;
        }
        // Stored inheritance is enough: a pending change to it affects the inheriting role, which this search reaches.
        let mut family = vec![self.role_id(role)];
        let mut position = 0;
        while let Some(role) = family.get(position) {
            if overlay.roles.contains(role) {
                return true;
            }
            let inherits = self.index().role(role).map_or_default(|role| role.inherits.clone());
            for inherited in inherits {
                if !family.contains(&inherited) {
                    family.push(inherited);
                }
            }
            position += 1;
        }
        false
    }

    /// Whether a role that may change names the pattern. A permission that no role names any more is an error, not a denial.
    fn may_be_dropped(&self, pattern: &PermissionPattern) -> bool {
        let mut roles = self.overlay.roles.iter().filter_map(|role| self.index().role(role));
        roles.any(|role| role.permissions.contains(pattern))
    }

    fn role_bounds(&self, role: RoleKey, known: impl FnOnce() -> Bounds) -> Bounds {
        // Tested first, because a role that is about to be created may have a key beyond the index too.
        if self.is_role_uncertain(role) {
            return Bounds::MAYBE;
        }
        // A role that does not exist and is not about to be created has no permissions.
        if role.0 >= self.index().roles_end() { Bounds::NO } else { known() }
    }
}

impl<S: IndexedSnapshot> Snapshot for Overlaid<'_, S> {
    fn object(&self, object: &Object) -> Option<ObjectKey> {
        self.rows.object(object).or_else(|| self.added_object(format_args!("{object}")))
    }

    fn object_with_hint(&self, object: &Object, hint: ObjectKey) -> Option<ObjectKey> {
        self.rows.object_with_hint(object, hint).or_else(|| self.added_object(format_args!("{object}")))
    }

    fn prefetch<'a>(&self, objects: impl Iterator<Item = (&'a str, &'a str)>) {
        self.rows.prefetch(objects);
    }

    fn wildcard(&self, object_type: &TypeName) -> Option<ObjectKey> {
        self.rows.wildcard(object_type).or_else(|| self.added_object(format_args!("{object_type}:*")))
    }

    fn relation(&self, relation: &str) -> Option<RelationKey> {
        self.rows.relation(relation).or_else(|| {
            let offset = self.overlay.added.relations.offset_of(relation)?;
            Some(RelationKey(self.index().relations_end() + offset))
        })
    }

    fn type_of(&self, object: ObjectKey) -> TypeKey {
        // A key beyond the index is not always the overlay's: a spilled tenant assigns further keys as it reads rows.
        let offset = object.0.checked_sub(self.index().objects_end());
        let added = offset.and_then(|offset| self.overlay.added.type_of(offset));
        added.unwrap_or_else(|| self.rows.type_of(object))
    }

    fn program(&self) -> Option<&Program> {
        self.program
    }

    fn for_locks(&self) -> impl Iterator<Item = Self> {
        let Self { rows, overlay, program: chosen, .. } = *self;
        let has_contextual = !overlay.contextual.is_derived && !overlay.contextual.down.is_empty();
        rows.index().distinct_models().flat_map(move |model| {
            let view = |hides_contextual| Self { rows, overlay, program: Some(model), hides_contextual };
            let is_chosen = chosen.is_some_and(|chosen| std::ptr::eq(chosen, model));
            (!is_chosen).then(|| view(false)).into_iter().chain(has_contextual.then(|| view(true)))
        })
    }

    fn usersets_of(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge> {
        let asked = relation;
        let relation = self.stored_relation(asked);
        let known = self.rows.usersets_of(subject, relation);
        let known =
            known.map(move |edge| Edge { certainty: self.certainty(subject, edge.node, edge.qualifier), ..edge });
        let added = Self::added(&self.overlay.added.up, subject, NodeKey::all_of(relation));
        let edges = known.chain(added.filter(move |edge| !self.is_known(edge.node, subject)));
        self.allowed_usersets(
            subject,
            asked,
            self.with_contextual(edges, &self.overlay.contextual.up, subject, NodeKey::all_of(relation)),
        )
    }

    fn subjects_of(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        let stored = self.stored(userset);
        self.allowed_subjects(
            userset,
            self.subjects(self.rows.subjects_of(stored), stored, [NodeKey::FIRST, NodeKey::LAST]),
        )
    }

    fn usersets_in(&self, userset: NodeKey) -> impl Iterator<Item = Edge> {
        let stored = self.stored(userset);
        self.allowed_subjects(userset, self.subjects(self.rows.usersets_in(stored), stored, NodeKey::USERSETS))
    }

    fn between(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge> {
        let stored = self.stored(userset);
        self.allowed_subjects(userset, self.subjects(self.rows.between(stored, subject), stored, [subject, subject]))
    }

    fn direct(&self, userset: NodeKey, subject: NodeKey) -> impl Iterator<Item = Edge> {
        self.between(userset, subject).filter(move |edge| !self.is_overridden(userset, subject, edge))
    }

    fn direct_usersets(&self, subject: NodeKey, relation: RelationKey) -> impl Iterator<Item = Edge> {
        self.usersets_of(subject, relation).filter(move |edge| !self.is_overridden(edge.node, subject, edge))
    }

    fn is_disallowed(&self, userset: NodeKey, subject: NodeKey) -> bool {
        let contextual = &self.overlay.contextual;
        contextual.has_disallowed
            && contextual.down.get(&(self.stored(userset), subject)).is_some_and(|edge| edge.certainty == Bounds::MAYBE)
    }

    fn may_have_disallowed(&self) -> bool {
        let contextual = &self.overlay.contextual;
        // A derived relationship counts under every model of a store, whichever of them allow it.
        contextual.has_disallowed || contextual.is_derived && !contextual.down.is_empty() && self.index().has_model()
    }

    fn qualifier(&self, qualifier: QualifierKey) -> &Qualifier {
        let contextual = self.overlay.contextual.qualifiers.get((u32::MAX - qualifier.0.get()) as usize);
        contextual.unwrap_or_else(|| self.rows.qualifier(qualifier))
    }

    fn has_grants(&self) -> bool {
        self.rows.has_grants() || !self.overlay.added.grants.is_empty()
    }

    fn grants_on(&self, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        let added = self.overlay.added.grants.iter().filter(move |row| row.scope == scope).copied();
        self.rows.grants_on(scope).map(|row| self.row(row)).chain(added)
    }

    fn grants_on_count(&self, scope: ObjectKey) -> usize {
        self.rows.grants_on_count(scope) + self.overlay.added.grants.iter().filter(|row| row.scope == scope).count()
    }

    fn grants_of(&self, subject: NodeKey) -> impl Iterator<Item = GrantRow> {
        let added = self.overlay.added.grants.iter().filter(move |row| row.subject == subject).copied();
        self.rows.grants_of(subject).map(|row| self.row(row)).chain(added)
    }

    fn grants_of_count(&self, subject: NodeKey) -> usize {
        let added = self.overlay.added.grants.iter().filter(|row| row.subject == subject).count();
        self.rows.grants_of_count(subject) + added
    }

    fn grants_between(&self, subject: NodeKey, scope: ObjectKey) -> impl Iterator<Item = GrantRow> {
        let added = self.overlay.added.grants.iter().filter(move |row| row.subject == subject && row.scope == scope);
        self.rows.grants_between(subject, scope).map(|row| self.row(row)).chain(added.copied())
    }

    fn granted_usersets(&self) -> Vec<(TypeKey, RelationKey)> {
        // A pending grant may be the first to its kind of userset. Omitting that kind would hide the grant from the
        // upper bound.
        let added = self.overlay.added.grants.iter().map(|row| row.subject);
        let added = added.filter(|subject| subject.relation != RelationKey::NONE);
        let added = added.map(|subject| (self.type_of(subject.object), subject.relation));
        let all: BTreeSet<_> = self.rows.granted_usersets().into_iter().chain(added).collect();
        all.into_iter().collect()
    }

    fn risk(&self, subject: &Object) -> Option<Scored> {
        let is_uncertain = self.overlay.risks.contains(subject);
        if is_uncertain { Some(Scored::InDoubt) } else { self.rows.risk(subject) }
    }

    fn scored(&self) -> impl Iterator<Item = &Object> {
        self.rows.scored().chain(&self.overlay.risks)
    }

    fn has_old_rules(&self) -> bool {
        self.rows.has_old_rules()
    }

    fn contract_end(&self, subject: &Object) -> Option<Timestamp> {
        // A pending change to the contract makes the subject's deactivation uncertain instead.
        self.rows.contract_end(subject).filter(|_| !self.overlay.deactivations.contains(subject))
    }

    fn has_locks(&self) -> bool {
        // Pending ones count too. Otherwise the evaluator would skip a tenant's first lock or deactivation, and allow
        // access that another node already denies.
        self.rows.has_locks() || !self.overlay.added.locks.is_empty() || !self.overlay.deactivations.is_empty()
    }

    fn deactivated(&self, subject: &Object) -> Bounds {
        self.overlay.deactivated(subject, self.rows.deactivated(subject))
    }

    fn deactivations(&self) -> impl Iterator<Item = &Object> {
        self.rows.deactivations().chain(&self.overlay.deactivations)
    }

    fn locks(&self, ends: [NodeKey; 2]) -> impl Iterator<Item = LockRow> {
        let known = self.rows.locks(ends).map(|row| {
            let is_uncertain = self.overlay.removed.locks.contains(&row.handle);
            LockRow { certainty: if is_uncertain { Bounds::MAYBE } else { row.certainty }, ..row }
        });
        let [first, last] = ends;
        let added = self.overlay.added.locks.iter().copied();
        known.chain(added.filter(move |row| (first..=last).contains(&row.target)))
    }

    fn locked_usersets(&self) -> impl Iterator<Item = &[NodeKey]> {
        let added = self.overlay.added.locks.iter().filter(|row| row.target.relation != RelationKey::NONE);
        self.rows.locked_usersets().chain(added.map(|row| std::slice::from_ref(&row.target)))
    }

    fn holds(&self, role: RoleKey, object_type: &TypeName, permission: &PermissionName) -> Bounds {
        self.role_bounds(role, || self.rows.holds(role, object_type, permission))
    }

    fn holds_all(&self, role: RoleKey, object_type: &TypeName) -> Bounds {
        self.role_bounds(role, || self.rows.holds_all(role, object_type))
    }

    fn names_all(&self, object_type: &TypeName) -> bool {
        self.rows.names_all(object_type) && !self.may_be_dropped(&PermissionPattern::All(object_type.clone()))
    }

    fn named_permissions(&self, object_type: &TypeName) -> Vec<PermissionName> {
        self.rows.named_permissions(object_type)
    }

    fn names_permission(&self, object_type: &TypeName, permission: &PermissionName) -> bool {
        let named = Permission { object_type: object_type.clone(), name: permission.clone() };
        self.rows.names_permission(object_type, permission) && !self.may_be_dropped(&PermissionPattern::One(named))
    }

    fn object_id(&self, object: ObjectKey, object_type: &TypeName) -> Option<Cow<'_, str>> {
        let Some(name) = self.added_name(object) else { return self.rows.object_id(object, object_type) };
        name.strip_prefix(object_type.as_str())?.strip_prefix(':').filter(|id| *id != WILDCARD).map(Cow::Borrowed)
    }

    fn relation_name(&self, relation: RelationKey) -> Arc<str> {
        let offset = relation.0.checked_sub(self.index().relations_end());
        let added = offset.and_then(|offset| self.overlay.added.relations.name(offset));
        added.map_or_else(|| self.rows.relation_name(relation), Arc::clone)
    }

    fn name(&self, node: NodeKey) -> Arc<str> {
        let added = self.added_name(node.object);
        // The two parts are resolved separately, because either may be known only to the overlay.
        let object = added.map_or_else(|| self.rows.name(NodeKey::object(node.object)), Arc::clone);
        if node.relation == RelationKey::NONE {
            return object;
        }
        Arc::from(format!("{object}#{}", self.relation_name(node.relation)))
    }

    fn grant_id(&self, grant: GrantHandle) -> GrantId {
        match grant.0.checked_sub(self.index().grants_end()) {
            None => self.rows.grant_id(grant),
            Some(offset) => self.overlay.added.ids[offset as usize].clone(),
        }
    }

    fn lock(&self, lock: LockHandle) -> Option<Arc<Lock>> {
        self.rows.lock(lock)
    }

    fn role_id(&self, role: RoleKey) -> RoleId {
        match role.0.checked_sub(self.index().roles_end()) {
            None => self.rows.role_id(role),
            Some(offset) => self.overlay.added.role_ids[offset as usize].clone(),
        }
    }

    fn role(&self, role: &RoleId) -> Option<Arc<Role>> {
        self.index().role(role)
    }
}
