//! Finds the caveats between a resource and its subjects that a context does not decide.
//!
//! OpenFGA's `ListUsers` fails at such a caveat even if no result depends on it, and its clients' tests expect that.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::Subject;

use super::{Choices, Descent, Follow};
use crate::budget::{Budget, Error, Meter};
use crate::conditions::{Conditions, EvaluationContext};
use crate::lookup::SubjectQuery;
use crate::program::Program;
use crate::snapshot::{Edge, NodeKey, Snapshot};
use crate::value::{Unknown, Value};

pub(super) struct Gate<'a> {
    conditions: Conditions<'a>,
    /// Where the relationships with undecided caveats lead.
    behind: Vec<NodeKey>,
    missing: BTreeSet<Unknown>,
}

/// Returns the parameters that are missing for caveats on the way to the sought subjects. Fails if one cannot be evaluated.
pub fn missing_on_the_way<S: Snapshot>(
    snapshot: &S,
    query: SubjectQuery<'_>,
    eval_context: EvaluationContext<'_>,
    budget: &Budget<'_>,
) -> Result<BTreeSet<Arc<str>>, Error> {
    if !snapshot.program().is_some_and(Program::has_caveats) {
        return Ok(BTreeSet::new());
    }
    let meter = &mut Meter::new(budget);
    let anyone = Subject::Wildcard(query.subject_type.clone());
    let mut conditions = Conditions::new(&anyone, eval_context);
    conditions.is_unscored = true;
    let mut before = Descent::new(snapshot, query, Follow::Everything);
    before.gate = Some(Gate { conditions, behind: Vec::new(), missing: BTreeSet::new() });
    before.start(meter)?;
    before.all(&mut Choices::default(), meter)?;
    let Gate { conditions, behind, missing } = before.gate.expect("INVARIANT: a descent keeps its gate");

    let mut after = Descent::new(snapshot, query, Follow::Everything);
    for node in behind {
        after.arrive(node);
    }
    after.all(&mut Choices::default(), meter)?;
    let is_sought = |node: &NodeKey| snapshot.object_id(node.object, query.subject_type).is_some();
    if !after.has_wildcard() && !after.with_sought_relation().any(is_sought) {
        return Ok(BTreeSet::new());
    }
    let value = Value::unknown(missing);
    conditions.failure(&value).map_or_else(|| Ok(value.missing_names()), Err)
}

impl<S: Snapshot> Descent<'_, S> {
    /// Returns whether to follow a relationship, which leads to `next`.
    pub(super) fn passes(&mut self, edge: &Edge, next: NodeKey) -> bool {
        let Some(gate) = &mut self.gate else { return true };
        let value = gate.conditions.evaluate(self.snapshot, edge);
        if value.is_conditional() {
            gate.behind.push(next);
            gate.missing.extend(value.unknowns().cloned());
        }
        value.is_yes()
    }
}
