//! Membership in a userset, by the rules for the subject of a grant or for the target of a lock.

use portcullis_model::{Clock, Object, Subject};

use super::{Evaluator, Side};
use crate::budget::{Budget, Error, Meter};
use crate::climb::{Choices, Climb, Goal};
use crate::conditions::Conditions;
use crate::locked_objects::LockedObjects;
use crate::members::Purpose;
use crate::order::Order;
use crate::snapshot::{Edge, NodeKey, Snapshot};
use crate::subject::CheckedSubject;
use crate::value::{Truth, Value};
use crate::walk::{Reached, Targets};

/// Returns whether `who` is `set` or one of its members, at least under a condition. A membership that may have expired does not
/// count, nor does one that gives no access because of a lock or an offboarding.
pub fn is_member<S: Snapshot>(
    snapshot: &S,
    who: &Subject,
    set: &Subject,
    clock: Clock,
    budget: &Budget<'_>,
) -> Result<bool, Error> {
    let (Subject::Userset { object, .. }, Some(node)) = (set, snapshot.subject(set)) else { return Ok(who == set) };
    Ok(Evaluator::new(snapshot, who, object, Some(clock).into(), budget).is_in(node, Purpose::Access)?.lower
        != Truth::No)
}

/// Returns the usersets with a grant that certainly contain `who`, and those with a lock that may, in arbitrary order.
pub fn groups_in_use<S: Snapshot>(
    snapshot: &S,
    who: &Object,
    clock: Clock,
    budget: &Budget<'_>,
) -> Result<Vec<Subject>, Error> {
    let subject = Subject::Object(who.clone());
    let checked = CheckedSubject::new(snapshot, &subject);
    let granted = Climb::new(snapshot, checked, &mut Choices::default()).to(Goal::Grantees, &mut Meter::new(budget))?;
    let granted = granted
        .into_iter()
        .filter(|node| snapshot.grants_of_count(*node) > 0)
        .map(|node| (node, Purpose::Access, Truth::Yes));
    let locked = snapshot.locks(NodeKey::USERSETS).map(|row| (row.target, Purpose::Lock, Truth::Conditional));
    let mut groups = Vec::new();
    for (node, purpose, least) in granted.chain(locked) {
        match Evaluator::new(snapshot, &subject, who, Some(clock).into(), budget).is_in(node, purpose) {
            Ok(value) if value.lower >= least => groups.extend(snapshot.name(node).parse::<Subject>()),
            Err(error) if !error.is_local() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(groups)
}

impl<S: Snapshot> Evaluator<'_, '_, S> {
    fn is_in(&mut self, set: NodeKey, purpose: Purpose) -> Result<Value, Error> {
        match &mut self.side {
            Side::BySchema(members) => {
                members.for_purpose(purpose, |members| members.decide_is_in(set))?.without_cycles().within_depth()
            }
            Side::Plain(meter) => {
                let mut groups = Reached::default();
                let snapshot = self.snapshot;
                let conditions = &mut Conditions::new(self.subject, self.eval_context);
                let (mut locked, mut failure) = (LockedObjects::default(), None);
                let mut own = Meter::new(meter.budget);
                let evaluate = |edge: &Edge| {
                    if purpose == Purpose::Lock {
                        return conditions.evaluate(snapshot, edge);
                    }
                    let stopped = locked.value(snapshot, edge.node.object, conditions, &mut own);
                    conditions
                        .giving(snapshot, edge)
                        .without(stopped.map_err(|error| failure = Some(error)).unwrap_or_default())
                };
                groups.groups_to(snapshot, Order::AsStored, self.checked, Targets::One(set), meter, evaluate)?;
                failure.map_or(Ok(()), Err)?;
                groups.value(set).within_depth()
            }
        }
    }
}
