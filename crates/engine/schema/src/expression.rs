//! Permission expressions.

use portcullis_model::RelationName;

/// The expression of a permission. It is at most `limit::NESTING_MAX` levels deep, so traversals may recurse.
///
/// Unions and intersections are flattened: a chain of the same operator is one node, however it was parenthesised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expression {
    /// `nil`: the empty set.
    Nil,
    /// `self`: the object itself, as a subject.
    SelfObject,
    /// `granted`: the subjects that a grant gives this permission on the object.
    Granted,
    /// A relation or permission of the same definition.
    Computed(RelationName),
    /// `folder->view`: a relation or permission on the objects that a relation leads to.
    Arrow(Arrow),
    /// `a + b`: the subjects in any operand. Has at least two operands.
    Union(Vec<Expression>),
    /// `a & b`: the subjects in every operand. Has at least two operands.
    Intersection(Vec<Expression>),
    /// `a - b`: the subjects in the first operand but not in the second.
    Exclusion(Box<Expression>, Box<Expression>),
}

/// An arrow, which follows one or more relations to other objects and evaluates a target on them.
///
/// `a->b->c` has the steps `a` and `b` and the target `c`. It holds on an object if `b->c` holds on one of the objects
/// that `a` leads to. It does not hold on objects of a type that lacks the next relation or the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrow {
    /// The relations to follow, in order. At least one, at most `limit::ARROWS_MAX`.
    pub steps: Vec<ArrowHop>,
    /// The relation or permission to evaluate on the final objects.
    pub target: RelationName,
}

/// One relation of an arrow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArrowHop {
    /// The relation to follow. The first belongs to the definition itself, and each later one to the types that the
    /// previous step leads to.
    pub relation: RelationName,
    /// Whether the rest of the arrow must hold on any or on all of the objects.
    pub mode: Mode,
}

/// Whether the rest of an arrow must hold on any or on all of the objects that a relation leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `folder->view` and `folder.any(view)`: on at least one object.
    Any,
    /// `folder.all(view)`: on every object, and there must be at least one.
    All,
}

impl Expression {
    /// Returns whether the expression has the term `granted`, in which case grants count only there.
    pub fn names_granted(&self) -> bool {
        match self {
            Self::Granted => true,
            Self::Nil | Self::SelfObject | Self::Computed(_) | Self::Arrow(_) => false,
            Self::Union(operands) | Self::Intersection(operands) => operands.iter().any(Self::names_granted),
            Self::Exclusion(base, taken) => base.names_granted() || taken.names_granted(),
        }
    }

    /// Returns the leaves (names, arrows, `nil`, `self` and `granted`) from left to right, each with whether it is on the right of
    /// a `-`.
    pub fn leaves(&self) -> Vec<(&Expression, bool)> {
        let mut leaves = Vec::new();
        let mut waiting = vec![(self, false)];
        while let Some((expression, subtracted)) = waiting.pop() {
            match expression {
                Self::Nil | Self::SelfObject | Self::Granted | Self::Computed(_) | Self::Arrow(_) => {
                    leaves.push((expression, subtracted));
                }
                Self::Union(operands) | Self::Intersection(operands) => {
                    waiting.extend(operands.iter().rev().map(|operand| (operand, subtracted)));
                }
                Self::Exclusion(base, taken) => waiting.extend([(&**taken, true), (&**base, subtracted)]),
            }
        }
        leaves
    }
}
