//! Walks downwards from a resource to the subjects that may have a permission on it.

use std::collections::{BTreeSet, HashSet};

use foldhash::fast::FixedState;
use portcullis_model::{ObjectKey as ObjectId, Permission};

use super::{SubjectCandidates, SubjectQuery, id_of};
use crate::budget::{Budget, Error, Meter};
use crate::granted::grants_above;
use crate::joined::require_listed_by_role;
use crate::program::{Expr, Kind, Program};
use crate::snapshot::{NodeKey, ObjectKey, RelationKey, Snapshot};

/// Collects the candidate subjects, including those that may have to be excluded from a wildcard. `budget` applies to
/// the whole traversal.
pub fn subject_candidates<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    budget: &Budget<'_>,
) -> Result<SubjectCandidates, Error> {
    let mut descent = Descent { snapshot, meter: Meter::new(budget), reached: HashSet::default(), waiting: Vec::new() };
    let resource = snapshot.object(query.resource);
    if let Some(program) = snapshot.program() {
        match program.item_named(&query.resource.object_type, query.permission.as_str()) {
            None => require_listed_by_role(snapshot, &query.resource.object_type, query.permission)?,
            Some(item) => {
                let relation = program.item(item).name;
                if let Some(object) = resource {
                    descent.arrive(NodeKey { relation, object });
                }
            }
        }
    }
    if let Some(resource) = resource {
        let permission = Permission { object_type: query.resource.object_type.clone(), name: query.permission.clone() };
        descent.by_grants(resource, &permission)?;
    }
    descent.all()?;
    let mut found = descent.matching(query);
    if found.1 && snapshot.has_locks() {
        // Locked subjects must be excluded from the wildcard.
        snapshot.locks([NodeKey::FIRST, NodeKey::LAST]).for_each(|row| descent.arrive(row.target));
        descent.all()?;
        found = descent.matching(query);
        for subject in snapshot.deactivations().filter(|subject| subject.object_type == *query.subject_type) {
            descent.meter.visit()?;
            found.0.insert(subject.key.clone());
        }
    }
    // An object may have a permission on itself even if nothing is stored about it.
    if query.resource.object_type == *query.subject_type {
        found.0.insert(query.resource.key.clone());
    }
    let (ids, wildcard) = found;
    Ok(SubjectCandidates { ids: ids.into_iter().collect(), wildcard })
}

struct Descent<'a, 'b, S> {
    snapshot: &'a S,
    meter: Meter<'b>,
    /// Subjects, and usersets that lead to them.
    reached: HashSet<NodeKey, FixedState>,
    waiting: Vec<NodeKey>,
}

impl<S: Snapshot> Descent<'_, '_, S> {
    fn arrive(&mut self, node: NodeKey) {
        if self.reached.insert(node) && node.relation != RelationKey::NONE {
            self.waiting.push(node);
        }
    }

    /// Adds the subjects of grants on an object and its ancestors.
    fn by_grants(&mut self, object: ObjectKey, permission: &Permission) -> Result<(), Error> {
        for row in grants_above(self.snapshot, object, permission, &mut self.meter)? {
            self.arrive(row.subject);
        }
        Ok(())
    }

    fn all(&mut self) -> Result<(), Error> {
        let snapshot = self.snapshot;
        while let Some(node) = self.waiting.pop() {
            let object_type = snapshot.type_of(node.object);
            let item =
                snapshot.program().and_then(|program| Some((program, program.item_of(object_type, node.relation)?)));
            match item.map(|(program, item)| (program, &program.item(item).kind)) {
                Some((program, Kind::Permission(expr))) => self.expr(program, node.object, expr)?,
                Some((_, Kind::Group | Kind::Relation(_))) | None => {
                    for edge in snapshot.subjects_of(node) {
                        self.meter.visit()?;
                        self.arrive(edge.node);
                    }
                }
            }
        }
        Ok(())
    }

    fn expr(&mut self, program: &Program, object: ObjectKey, expr: &Expr) -> Result<(), Error> {
        match expr {
            Expr::Nil => {}
            Expr::Itself => self.arrive(NodeKey::object(object)),
            Expr::Granted(permission) => self.by_grants(object, permission)?,
            Expr::Computed(item) => self.arrive(NodeKey { relation: program.item(*item).name, object }),
            Expr::Arrow(arrow) => {
                let mut objects = vec![object];
                for (relation, _) in &arrow.steps {
                    let mut next = Vec::new();
                    for object in objects {
                        for edge in self.snapshot.subjects_of(NodeKey { relation: *relation, object }) {
                            self.meter.visit()?;
                            next.push(edge.node.object);
                        }
                    }
                    next.sort_unstable();
                    next.dedup();
                    objects = next;
                }
                for object in objects {
                    self.arrive(NodeKey { relation: arrow.target, object });
                }
            }
            // The excluded side is followed too, because it gives the exceptions to a wildcard.
            Expr::Union(operands) | Expr::Intersection(operands) => {
                for operand in operands {
                    self.expr(program, object, operand)?;
                }
            }
            Expr::Exclusion(operands) => {
                for operand in &**operands {
                    self.expr(program, object, operand)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the IDs of the reached nodes that match the query, and whether a wildcard was reached.
    fn matching(&self, query: SubjectQuery<'_>) -> (BTreeSet<ObjectId>, bool) {
        let snapshot = self.snapshot;
        let wildcard = snapshot.wildcard(query.subject_type).map(NodeKey::object);
        let wildcard = wildcard.filter(|wildcard| query.subject_relation.is_none() && self.reached.contains(wildcard));
        let relation = match query.subject_relation {
            None => Some(RelationKey::NONE),
            Some(relation) => snapshot.relation(relation.as_str()),
        };
        let of_type = format!("{}:", query.subject_type);
        let mut ids = BTreeSet::new();
        for node in self.reached.iter().filter(|node| Some(node.relation) == relation) {
            let name = snapshot.name(NodeKey::object(node.object));
            ids.extend(name.starts_with(&of_type).then(|| id_of(&name)).flatten());
        }
        (ids, wildcard.is_some())
    }
}
