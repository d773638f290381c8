//! Rules out locked usersets from the subject's side, so that a check need not evaluate each of them.
//!
//! INVARIANT: a userset is ruled out only if no chain of relationships leads from the subject to it, however long, conditional or
//! uncertain. The caller evaluates the others as usual.

use super::Members;
use crate::budget::{Error, Meter};
use crate::climb::{Choices, Climb, Goal};
use crate::program::ItemKey;
use crate::snapshot::{NodeKey, Snapshot};
use crate::walk::is_among;

/// The visits that a climb may use for each lock: the fewest that evaluating the lock would take.
const VISITS_PER_LOCK: u64 = 2;
/// The further visits that it may use, for its plan.
const PLAN_VISITS: u64 = 32;

impl<S: Snapshot> Members<'_, '_, S> {
    /// Adds to `found` those of one list of [`Snapshot::locked_usersets`] that may be or contain the subject.
    pub(crate) fn lock_candidates(&mut self, targets: &[NodeKey], found: &mut Vec<NodeKey>) -> Result<(), Error> {
        found.extend(self.checked.nodes().filter(|node| is_among(*node, targets)));
        let Some(first) = targets.first() else { return Ok(()) };
        let Some(item) = self.program.item_of(self.snapshot.type_of(first.object), first.relation) else {
            return Ok(());
        };
        if self.program.item(item).kind.is_group() && self.collected_for_locks()? {
            self.memory.reached.intersect(targets, &mut self.meter, found);
        } else if let Some(reached) = self.climb_to_locks(item, targets.len())? {
            found.extend(reached.into_iter().filter(|node| is_among(*node, targets)));
        } else {
            found.extend_from_slice(targets);
        }
        Ok(())
    }

    /// Collects the subject's groups without an OpenFGA model's limit on depth, as [`Members::decide_is_in`] does.
    fn collected_for_locks(&mut self) -> Result<bool, Error> {
        let depth_max = self.meter.depth_max;
        self.meter.lift_model_depth();
        let collected = self.collected();
        self.meter.depth_max = depth_max;
        collected
    }

    /// Returns the usersets of `item` that may contain the subject, unless evaluating `count` locks is cheaper.
    fn climb_to_locks(&mut self, item: ItemKey, count: usize) -> Result<Option<Vec<NodeKey>>, Error> {
        // A climb follows an arrow only from the types that the schema allows.
        if count <= self.meter.wide() || self.snapshot.may_have_disallowed() {
            return Ok(None);
        }
        let mut choices = Choices::default();
        let mut climb = Climb::new(self.snapshot, self.checked, &mut choices);
        // With a meter of its own, a climb that fails takes nothing from the budget of later joins.
        let mut own = Meter::new(self.meter.budget);
        let limit = PLAN_VISITS + VISITS_PER_LOCK * count as u64;
        let reached = own.attempt(limit, |meter| climb.to(Goal::Item(item), meter))?;
        self.meter.exempt += own.total();
        Ok(reached)
    }
}
