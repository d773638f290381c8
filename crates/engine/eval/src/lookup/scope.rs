//! Collects the candidates of a resource lookup that is limited to a scope.
//!
//! Either the scope's descendants or the subject's resources may be few. Both are tried under growing limits, so the cost follows
//! the smaller side.

use std::collections::{HashMap, HashSet};

use foldhash::fast::FixedState;

use crate::budget::{ATTEMPT_MIN, Budget, Error, GROWTH, Meter};
use crate::containers::{children_of, parents_of};
use crate::snapshot::{NodeKey, ObjectKey, Snapshot};

/// Collects everything that the subject may reach.
type Reach<'a> = dyn Fn(&mut Meter<'_>) -> Result<Vec<NodeKey>, Error> + 'a;

/// Returns objects at or below `scope`, among them all those that `reach` finds there. Caveats are ignored.
pub(super) fn candidates<S: Snapshot>(
    snapshot: &S,
    scope: ObjectKey,
    reach: &Reach<'_>,
    budget: &Budget<'_>,
) -> Result<Vec<NodeKey>, Error> {
    let children = |parent| children_of(snapshot, NodeKey::object(parent)).map(|edge| edge.node.object);
    let mut visited = ATTEMPT_MIN.min(budget.visited);
    loop {
        let attempt = Budget { visited, ..*budget };
        let found = match from_subject(snapshot, scope, reach, &mut Meter::new(&attempt)) {
            Err(Error::VisitedExceeded { .. }) => closure([scope], children, &mut Meter::new(&attempt)),
            found => found,
        };
        match found {
            Err(Error::VisitedExceeded { .. }) if visited < budget.visited => {
                visited = visited.saturating_mul(GROWTH).min(budget.visited);
            }
            found => return Ok(found?.into_iter().map(NodeKey::object).collect()),
        }
    }
}

/// Objects outside the scope are left out here, so that one whose check would fail does not fail the lookup.
fn from_subject<S: Snapshot>(
    snapshot: &S,
    scope: ObjectKey,
    reach: &Reach<'_>,
    meter: &mut Meter<'_>,
) -> Result<HashSet<ObjectKey, FixedState>, Error> {
    let reached = reach(meter)?.into_iter().map(|node| node.object);
    let parents = |child| parents_of(snapshot, NodeKey::object(child)).map(|edge| edge.node.object);
    let mut children: HashMap<ObjectKey, Vec<ObjectKey>, FixedState> = HashMap::default();
    for child in closure(reached, parents, meter)? {
        parents(child).for_each(|parent| children.entry(parent).or_default().push(child));
    }
    closure([scope], |parent| children.get(&parent).into_iter().flatten().copied(), meter)
}

fn closure<I: Iterator<Item = ObjectKey>>(
    starts: impl IntoIterator<Item = ObjectKey>,
    next: impl Fn(ObjectKey) -> I,
    meter: &mut Meter<'_>,
) -> Result<HashSet<ObjectKey, FixedState>, Error> {
    let mut reached: HashSet<ObjectKey, FixedState> = starts.into_iter().collect();
    let mut waiting: Vec<ObjectKey> = reached.iter().copied().collect();
    while let Some(object) = waiting.pop() {
        for neighbour in next(object) {
            meter.visit()?;
            if reached.insert(neighbour) {
                waiting.push(neighbour);
            }
        }
    }
    Ok(reached)
}
