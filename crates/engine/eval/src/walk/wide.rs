//! Upward walks that are too wide to complete: a subject in a million groups, or a resource with a million parents.
//!
//! Only the nodes that have a grant or a lock matter to the caller. If the part of the graph below those targets is
//! smaller than the part above the start, it is collected downwards, and the walk follows only its edges. Every path
//! from the start to a target lies within it, so each target gets the same value as in a full walk.

use std::collections::{HashMap, HashSet};

use foldhash::fast::FixedState;

use super::{Reached, groups_of};
use crate::budget::{ATTEMPT_MIN, Error, GROWTH, Meter};
use crate::climb::{Choices, Climb, Goal};
use crate::containers::{children_of, parents_of};
use crate::key::RelationKey;
use crate::order::Order;
use crate::snapshot::{Edge, NodeKey, Snapshot};
use crate::subject::CheckedSubject;
use crate::value::Value;

/// The nodes whose values the caller of a walk needs.
#[derive(Clone, Copy)]
pub(crate) enum Targets<'a> {
    /// The subjects of the grants on these scopes.
    GrantsOn(&'a [NodeKey]),
    /// The scopes of the grants that this subject may have.
    GrantsOf(CheckedSubject),
    /// The targets of the locks in a key range.
    Locks([NodeKey; 2]),
    /// This node alone.
    One(NodeKey),
}

impl Targets<'_> {
    fn nodes<S: Snapshot>(self, snapshot: &S, meter: &mut Meter<'_>) -> Result<Vec<NodeKey>, Error> {
        let mut nodes = Vec::new();
        match self {
            Self::GrantsOn(scopes) => {
                for row in scopes.iter().flat_map(|scope| snapshot.grants_on(scope.object)) {
                    meter.visit()?;
                    nodes.push(row.subject);
                }
            }
            Self::GrantsOf(checked) => {
                let grantees = Climb::new(snapshot, checked, &mut Choices::default()).to(Goal::Grantees, meter)?;
                for row in grantees.into_iter().flat_map(|grantee| snapshot.grants_of(grantee)) {
                    meter.visit()?;
                    nodes.push(NodeKey::object(row.scope));
                }
            }
            Self::One(node) => nodes.push(node),
            Self::Locks(ends) => nodes.extend(snapshot.locks(ends).map(|row| row.target)),
        }
        Ok(nodes)
    }
}

/// The upward edges of each node.
type Subgraph = HashMap<NodeKey, Vec<Edge>, FixedState>;
type Next<'a> = dyn Fn(NodeKey) -> Box<dyn Iterator<Item = Edge> + 'a> + 'a;
/// Collects the subgraph below the targets.
type Below<'a> = dyn Fn(&mut Meter<'_>) -> Result<Subgraph, Error> + 'a;

impl Reached {
    /// Walks the groups of a subject in a tenant without a schema. Returns false if there are too many, in which case
    /// [`Reached::finish_groups`] must follow.
    pub(crate) fn groups<S: Snapshot>(
        &mut self,
        snapshot: &S,
        order: Order,
        checked: CheckedSubject,
        meter: &mut Meter<'_>,
        evaluate: impl FnMut(&Edge) -> Value,
    ) -> Result<bool, Error> {
        let groups = |node| order.apply(snapshot, groups_of(snapshot, node));
        self.walk(checked.nodes(), meter.groups_max(), meter, groups, evaluate)
    }

    /// Walks at least those groups of a subject that lead to `targets`, in a tenant without a schema.
    pub(crate) fn groups_to<S: Snapshot>(
        &mut self,
        snapshot: &S,
        order: Order,
        checked: CheckedSubject,
        targets: Targets<'_>,
        meter: &mut Meter<'_>,
        mut evaluate: impl FnMut(&Edge) -> Value,
    ) -> Result<(), Error> {
        if self.groups(snapshot, order, checked, meter, &mut evaluate)? {
            return Ok(());
        }
        self.finish_groups(snapshot, order, checked, targets, meter, evaluate)
    }

    /// Like [`Reached::groups_to`], for a subject that is known to have too many groups.
    #[cold]
    pub(crate) fn finish_groups<S: Snapshot>(
        &mut self,
        snapshot: &S,
        order: Order,
        checked: CheckedSubject,
        targets: Targets<'_>,
        meter: &mut Meter<'_>,
        mut evaluate: impl FnMut(&Edge) -> Value,
    ) -> Result<(), Error> {
        let members = |group: NodeKey| {
            let nested = snapshot.usersets_in(group);
            let direct = checked.nodes().flat_map(move |subject| snapshot.between(group, subject));
            (group.relation == RelationKey::MEMBER).then(|| direct.chain(nested)).into_iter().flatten()
        };
        self.race(
            &checked.nodes().collect::<Vec<_>>(),
            meter,
            &|node| Box::new(order.apply(snapshot, groups_of(snapshot, node))),
            &mut evaluate,
            &|meter| below(snapshot, order, targets, meter, members),
        )
    }

    /// Walks at least those ancestors of a resource that lead to `targets`.
    pub(crate) fn ancestors<S: Snapshot>(
        &mut self,
        snapshot: &S,
        order: Order,
        resource: Option<NodeKey>,
        targets: Targets<'_>,
        meter: &mut Meter<'_>,
        mut evaluate: impl FnMut(&Edge) -> Value,
    ) -> Result<(), Error> {
        let parents = |node| order.apply(snapshot, parents_of(snapshot, node));
        if self.walk(resource, meter.costly(), meter, parents, &mut evaluate)? {
            return Ok(());
        }
        let children = |scope| children_of(snapshot, scope);
        self.race(resource.as_slice(), meter, &|node| Box::new(parents(node)), &mut evaluate, &|meter| {
            below(snapshot, order, targets, meter, children)
        })
    }

    /// Tries both directions with growing limits.
    fn race(
        &mut self,
        starts: &[NodeKey],
        meter: &mut Meter<'_>,
        next: &Next<'_>,
        evaluate: &mut dyn FnMut(&Edge) -> Value,
        below: &Below<'_>,
    ) -> Result<(), Error> {
        let starts = || starts.iter().copied();
        let mut limit = ATTEMPT_MIN;
        while meter.may_attempt() {
            if let Some(subgraph) = meter.attempt(limit, below)? {
                let next = |node: NodeKey| subgraph.get(&node).into_iter().flatten().copied();
                self.walk(starts(), usize::MAX, meter, next, evaluate)?;
                self.is_partial = true;
                return Ok(());
            }
            limit *= GROWTH;
            let walk = |meter: &mut Meter<'_>| self.walk(starts(), usize::MAX, meter, next, &mut *evaluate);
            if meter.attempt(limit, walk)?.is_some() {
                return Ok(());
            }
        }
        self.walk(starts(), usize::MAX, meter, next, evaluate).map(drop)
    }
}

/// Collects the edges that lead up to the targets. `down` returns the edges from a node to the nodes below it.
fn below<S: Snapshot, I: Iterator<Item = Edge>>(
    snapshot: &S,
    order: Order,
    targets: Targets<'_>,
    meter: &mut Meter<'_>,
    down: impl Fn(NodeKey) -> I,
) -> Result<Subgraph, Error> {
    let mut subgraph = Subgraph::default();
    let mut seen = HashSet::<NodeKey, FixedState>::default();
    let mut waiting = targets.nodes(snapshot, meter)?;
    while let Some(node) = waiting.pop() {
        if !seen.insert(node) {
            continue;
        }
        for edge in down(node) {
            meter.visit()?;
            subgraph.entry(edge.node).or_default().push(Edge { node, ..edge });
            waiting.push(edge.node);
        }
    }
    if order == Order::ByName {
        for edges in subgraph.values_mut() {
            edges.sort_by_cached_key(|edge| snapshot.name(edge.node));
        }
    }
    Ok(subgraph)
}
