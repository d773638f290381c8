//! Expands a permission on one object into a tree.
//!
//! The tree is the permission's expression with the subjects of each relation filled in. Usersets among those subjects
//! are listed but not followed; expanding one takes a separate request.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{Object, PermissionName};
use portcullis_schema::Mode;

use crate::budget::{Budget, Error, Meter};
use crate::conditions::is_kept;
use crate::granted::grants_above;
use crate::joined::require_listed_by_role;
use crate::key::RelationKey;
use crate::program::{Expr, ItemKey, Kind, Program};
use crate::snapshot::{NodeKey, ObjectKey, Snapshot, UNKNOWN};

/// The maximum number of nodes in a tree. A permission is expanded wherever it is named, so a short schema can have an
/// exponential number.
const NODES_MAX: u64 = 250_000;

/// The expansion of a relation, a permission or a subexpression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expanded {
    pub object: Arc<str>,
    /// The relation or permission.
    pub relation: Arc<str>,
    pub parts: Parts,
}

/// The children of a node in an expansion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parts {
    /// The direct subjects, sorted, regardless of their caveats and expiry.
    Subjects(Vec<Arc<str>>),
    /// Subjects in any child.
    Union(Vec<Expanded>),
    /// Subjects in every child.
    Intersection(Vec<Expanded>),
    /// Subjects in the first child but not in the second.
    Exclusion(Box<[Expanded; 2]>),
}

/// Expands a schema permission. Returns `None` for a permission that only roles list. A cycle in the data ends with an
/// empty subject list where it repeats.
pub fn expand<S: Snapshot>(
    snapshot: &S,
    resource: &Object,
    permission: &PermissionName,
    budget: &Budget<'_>,
) -> Result<Option<Expanded>, Error> {
    let item = snapshot
        .program()
        .and_then(|program| Some((program, program.item_named(&resource.object_type, permission.as_str())?)));
    let Some((program, item)) = item else {
        require_listed_by_role(snapshot, &resource.object_type, permission)?;
        return Ok(None);
    };
    let mut expansion =
        Expansion { snapshot, program, meter: Meter::new(budget), path: Vec::new(), nodes: 0, gives: true };
    let object = (snapshot.object(resource).unwrap_or(UNKNOWN), Arc::from(resource.to_string()));
    expansion.item(&object, item).map(Some)
}

struct Expansion<'a, 'b, S> {
    snapshot: &'a S,
    program: &'a Program,
    meter: Meter<'b>,
    /// The stack of items being expanded, outermost first.
    path: Vec<(ObjectKey, ItemKey)>,
    nodes: u64,
    /// Whether the current node gives access, so that it leaves out what an offboarding kept.
    gives: bool,
}

type Named = (ObjectKey, Arc<str>);

impl<S: Snapshot> Expansion<'_, '_, S> {
    fn item(&mut self, object: &Named, key: ItemKey) -> Result<Expanded, Error> {
        let program = self.program;
        let userset = (object.0, key);
        let item = program.item(key);
        let relation = self.snapshot.relation_name(item.name);
        if self.path.contains(&userset) {
            return Ok(Expanded { object: Arc::clone(&object.1), relation, parts: Parts::Subjects(Vec::new()) });
        }
        self.path.push(userset);
        self.meter.descend(u32::try_from(self.path.len()).unwrap_or(u32::MAX))?;
        let parts = match &item.kind {
            Kind::Group | Kind::Relation(_) => {
                Parts::Subjects(self.subjects(NodeKey { relation: item.name, object: object.0 })?)
            }
            // An alias of another permission becomes a union of one, so that both names appear.
            Kind::Permission(
                expr @ (Expr::Computed(_) | Expr::Arrow(_) | Expr::Nil | Expr::Itself | Expr::Granted(_)),
            ) => Parts::Union(vec![self.expr(object, &relation, expr)?]),
            Kind::Permission(expr) => self.expr(object, &relation, expr)?.parts,
        };
        self.path.pop();
        Ok(Expanded { object: Arc::clone(&object.1), relation, parts })
    }

    fn expr(&mut self, object: &Named, relation: &Arc<str>, expr: &Expr) -> Result<Expanded, Error> {
        self.nested(|expansion| expansion.expr_within(object, relation, expr))
    }

    fn expr_within(&mut self, object: &Named, relation: &Arc<str>, expr: &Expr) -> Result<Expanded, Error> {
        let parts = match expr {
            Expr::Nil => Parts::Subjects(Vec::new()),
            Expr::Itself => Parts::Subjects(vec![Arc::clone(&object.1)]),
            Expr::Granted(permission) => {
                let rows = grants_above(self.snapshot, object.0, permission, &mut self.meter)?;
                let rows = rows.iter().filter(|row| row.certainty.lower);
                let subjects: BTreeSet<Arc<str>> = rows.map(|row| self.snapshot.name(row.subject)).collect();
                let parts = Parts::Subjects(subjects.into_iter().collect());
                return Ok(Expanded { object: Arc::clone(&object.1), relation: "granted".into(), parts });
            }
            Expr::Computed(item) => return self.item(object, *item),
            Expr::Arrow(arrow) => return self.arrow(object, relation, &arrow.steps, arrow.target),
            Expr::Union(operands) => Parts::Union(self.all(object, relation, operands)?),
            Expr::Intersection(operands) => Parts::Intersection(self.all(object, relation, operands)?),
            Expr::Exclusion(operands) => {
                let [base, taken] = &**operands;
                let base = self.expr(object, relation, base)?;
                self.gives = !self.gives;
                let taken = self.expr(object, relation, taken)?;
                self.gives = !self.gives;
                Parts::Exclusion(Box::new([base, taken]))
            }
        };
        Ok(Expanded { object: Arc::clone(&object.1), relation: Arc::clone(relation), parts })
    }

    fn all(&mut self, object: &Named, relation: &Arc<str>, operands: &[Expr]) -> Result<Vec<Expanded>, Error> {
        operands.iter().map(|operand| self.expr(object, relation, operand)).collect()
    }

    fn arrow(
        &mut self,
        object: &Named,
        relation: &Arc<str>,
        steps: &[(RelationKey, Mode)],
        target: RelationKey,
    ) -> Result<Expanded, Error> {
        let Some(((followed, mode), steps)) = steps.split_first() else {
            let item = self.program.item_of(self.snapshot.type_of(object.0), target);
            let nobody = || Expanded {
                object: Arc::clone(&object.1),
                relation: self.snapshot.relation_name(target),
                parts: Parts::Subjects(Vec::new()),
            };
            return item.map_or_else(|| Ok(nobody()), |item| self.item(object, item));
        };
        let node = NodeKey { relation: *followed, object: object.0 };
        let mut objects: Vec<Named> = Vec::new();
        for edge in self.snapshot.subjects_of(node).filter(|edge| edge.certainty.lower) {
            self.meter.visit()?;
            if *mode == Mode::Any && self.gives && is_kept(self.snapshot, &edge) {
                continue;
            }
            let name = self.snapshot.name(NodeKey::object(edge.node.object));
            objects.push((edge.node.object, name));
        }
        objects.sort_by(|one, other| one.1.cmp(&other.1));
        objects.dedup();
        let all =
            objects.iter().map(|object| self.nested(|expansion| expansion.arrow(object, relation, steps, target)));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let parts = match mode {
            Mode::Any => Parts::Union(all),
            Mode::All => Parts::Intersection(all),
        };
        Ok(Expanded { object: Arc::clone(&object.1), relation: Arc::clone(relation), parts })
    }

    /// Builds a node one level further down.
    fn nested(&mut self, build: impl FnOnce(&mut Self) -> Result<Expanded, Error>) -> Result<Expanded, Error> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(Error::VisitedExceeded { max: NODES_MAX });
        }
        self.meter.enter()?;
        let node = build(self)?;
        self.meter.leave();
        Ok(node)
    }

    fn subjects(&mut self, node: NodeKey) -> Result<Vec<Arc<str>>, Error> {
        let mut subjects = Vec::new();
        for edge in self.snapshot.subjects_of(node).filter(|edge| edge.certainty.lower) {
            self.meter.visit()?;
            subjects.extend((!(self.gives && is_kept(self.snapshot, &edge))).then(|| self.snapshot.name(edge.node)));
        }
        subjects.sort();
        Ok(subjects)
    }
}
