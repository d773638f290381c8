//! Dependencies between relations and permissions.

use std::collections::BTreeSet;

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};
use portcullis_model::{RelationName, TypeName};

use crate::graph::{Edge, EdgeKind, Graph};
use crate::schema::Schema;

/// A relation or permission of a definition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The definition.
    pub object_type: TypeName,
    /// The name of the relation or permission.
    pub name: RelationName,
    pub is_permission: bool,
}

impl Schema {
    /// Returns the relations and permissions, in any definition, that a member depends on, sorted by type and name. The
    /// member itself is included if it is recursive. Returns `None` if there is no such member.
    pub fn dependencies(&self, object_type: &TypeName, name: &str) -> Option<Vec<Reference>> {
        let graph = self.graph();
        let id = graph.id(object_type, name)?;
        Some(references(graph, graph.reach(graph.nodes[id].edges.iter().copied()).all))
    }

    /// Returns the relations and permissions that depend on a member, sorted by type and name. These are the ones that
    /// a relationship stored under the member can affect. Returns `None` if there is no such member.
    pub fn dependents(&self, object_type: &TypeName, name: &str) -> Option<Vec<Reference>> {
        let graph = self.graph();
        let id = graph.id(object_type, name)?;
        let reversed = graph.reversed();
        let mut reached = BTreeSet::new();
        let mut waiting = reversed[id].clone();
        while let Some(edge) = waiting.pop() {
            if reached.insert(edge.to) {
                // An arrow follows only the objects stored under a relation, not the members of its usersets.
                waiting.extend(reversed[edge.to].iter().filter(|edge| edge.way != EdgeKind::Followed));
            }
        }
        Some(references(graph, reached))
    }

    /// Returns whether adding a relationship to a relation can remove access, because some permission reaches the
    /// relation through the right side of a `-` or follows it with `.all`. Such a write must not be acknowledged before
    /// it is in effect on every node. Also true for permissions that are reached this way. False if there is no such
    /// member.
    pub fn takes_away(&self, object_type: &TypeName, name: &str) -> bool {
        self.node_storing(object_type, name).is_some_and(|id| self.subtracted().contains(&id))
    }

    /// Returns whether a relation or permission can depend on its own negation if the data has a cycle, as with `view =
    /// viewer - parent->view` when an object is its own grandparent. False if there is no such member.
    pub fn wavers(&self, object_type: &TypeName, name: &str) -> bool {
        !self.wavering().is_empty()
            && self.graph().id(object_type, name).is_some_and(|id| self.wavering().contains(&id))
    }
}

/// Returns the nodes that can depend on their own negation: those on a reference cycle that has a non-monotone edge.
pub(crate) fn wavering(graph: &Graph) -> BTreeSet<usize> {
    let counts = |edge: &&Edge| edge.way != EdgeKind::Followed;
    let mut references = DiGraph::<(), ()>::with_capacity(graph.nodes.len(), 0);
    let indices: Vec<NodeIndex> = graph.nodes.iter().map(|_| references.add_node(())).collect();
    for (from, node) in graph.nodes.iter().enumerate() {
        for edge in node.edges.iter().filter(counts) {
            references.add_edge(indices[from], indices[edge.to], ());
        }
    }
    let mut cycle_of = vec![0; graph.nodes.len()];
    let circles = kosaraju_scc(&references);
    for (number, cycle) in circles.iter().enumerate() {
        for index in cycle {
            cycle_of[index.index()] = number;
        }
    }
    let mut wavering = BTreeSet::new();
    for (from, node) in graph.nodes.iter().enumerate() {
        let takes = |edge: &&Edge| edge.takes && cycle_of[edge.to] == cycle_of[from];
        if node.edges.iter().filter(counts).any(|edge| takes(&edge)) {
            wavering.extend(circles[cycle_of[from]].iter().map(|index| index.index()));
        }
    }
    wavering
}

/// Returns the nodes for which adding subjects can remove access elsewhere.
pub(crate) fn subtracted(graph: &Graph) -> BTreeSet<usize> {
    let edges = graph.nodes.iter().flat_map(|node| node.edges.iter());
    let taking: Vec<Edge> = edges.filter(|edge| edge.takes).copied().collect();
    graph.reach(taking).all
}

fn references(graph: &Graph, ids: BTreeSet<usize>) -> Vec<Reference> {
    let mut references: Vec<Reference> = ids
        .into_iter()
        .map(|id| &graph.nodes[id])
        .map(|node| Reference {
            object_type: node.object_type.clone(),
            name: node.name.clone(),
            is_permission: node.is_permission,
        })
        .collect();
    references.sort();
    references
}
