//! Hides the relationships that an OpenFGA model does not allow. In any other tenant, every edge passes unchanged.

use portcullis_eval::{Allowed, Bounds, Edge, ModelFilter, NodeKey, RelationKey, Snapshot, SubjectShape, UNKNOWN};

use super::{IndexedSnapshot, Overlaid};

impl<'a, S: IndexedSnapshot> Overlaid<'a, S> {
    #[inline]
    fn filter(&self) -> Option<&'a ModelFilter> {
        self.program?.model_filter()
    }

    /// Returns the name that a relation's relationships are stored under.
    #[inline]
    pub(super) fn stored_relation(&self, relation: RelationKey) -> RelationKey {
        self.filter().map_or(relation, |filter| filter.stored(relation))
    }

    #[inline]
    pub(super) fn stored(&self, userset: NodeKey) -> NodeKey {
        NodeKey { relation: self.stored_relation(userset.relation), ..userset }
    }

    /// Filters the edges from a userset to its subjects.
    pub(super) fn allowed_subjects(
        &self,
        userset: NodeKey,
        edges: impl Iterator<Item = Edge>,
    ) -> impl Iterator<Item = Edge> {
        let allowed = self.filter().map(|filter| match userset.object {
            UNKNOWN => &[],
            object => filter.allowed(self.type_of(object), userset.relation),
        });
        // A relation that the model has dropped may have many tuples. Contextual edges come before them.
        let edges = edges.take_while(move |edge| {
            allowed.is_none_or(|allowed| !allowed.is_empty() || self.is_derived(userset, edge.node))
        });
        edges
            .filter_map(move |edge| allowed.map_or(Some(edge), |allowed| self.admit(allowed, userset, edge.node, edge)))
    }

    /// Filters the edges from a subject to its usersets, and gives these the relation that was asked for.
    pub(super) fn allowed_usersets(
        &self,
        subject: NodeKey,
        relation: RelationKey,
        edges: impl Iterator<Item = Edge>,
    ) -> impl Iterator<Item = Edge> {
        let filter = self.filter();
        edges.filter_map(move |edge| {
            let Some(filter) = filter else { return Some(edge) };
            let userset = NodeKey { relation, ..edge.node };
            let allowed = filter.allowed(self.type_of(userset.object), relation);
            self.admit(allowed, userset, subject, Edge { node: userset, ..edge })
        })
    }

    fn admit(&self, allowed: &[Allowed], userset: NodeKey, subject: NodeKey, edge: Edge) -> Option<Edge> {
        let shape = SubjectShape {
            object_type: self.type_of(subject.object),
            relation: subject.relation,
            is_wildcard: subject.relation == RelationKey::NONE && self.is_wildcard(subject),
        };
        let of_shape = || allowed.iter().filter(|allowed| allowed.subject == shape);
        let qualifier = edge.qualifier.map(|key| self.qualifier(key));
        if of_shape().any(|allowed| allowed.accepts(qualifier)) || self.is_derived(userset, subject) {
            return Some(edge);
        }
        // A pending write may give the relationship any condition.
        let may_apply = edge.certainty == Bounds::MAYBE && of_shape().next().is_some();
        may_apply.then_some(Edge { qualifier: None, ..edge })
    }

    /// Returns whether an adapter derived the relationship. It then counts under any model, as in any tenant.
    fn is_derived(&self, userset: NodeKey, subject: NodeKey) -> bool {
        let contextual = &self.overlay.contextual;
        contextual.is_derived && contextual.down.contains_key(&(self.stored(userset), subject))
    }

    pub(super) fn is_wildcard(&self, node: NodeKey) -> bool {
        self.added_name(node.object).map_or_else(|| self.rows.is_wildcard(node.object), |name| name.ends_with(":*"))
    }
}
