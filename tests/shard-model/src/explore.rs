//! Visits every state of a model.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// Asserts that every invariant holds and that every example is reached.
pub(crate) fn assert_holds<M>(model: M)
where
    M: Model<State: Debug + Hash + Clone + PartialEq + Send + Sync, Action: Debug + Clone + PartialEq>
        + Send
        + Sync
        + 'static,
{
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

/// Asserts that a model with a broken rule violates the named invariant.
pub(crate) fn assert_violates<M>(model: M, invariant: &'static str)
where
    M: Model<State: Debug + Hash + Clone + PartialEq + Send + Sync, Action: Debug + Clone + PartialEq>
        + Debug
        + Send
        + Sync
        + 'static,
{
    assert_eq!(model.property(invariant).expectation, Expectation::Always);
    let checker = model.checker().finish_when(HasDiscoveries::AnyOf([invariant].into())).spawn_bfs().join();
    let path = checker.discovery(invariant).unwrap_or_else(|| panic!("{:?} keeps `{invariant}`", checker.model()));
    println!("{:?}: {:?}", checker.model(), path.into_actions());
}
