//! The transaction dependency graph and its cycle detection.
//!
//! Direct real-time edges would connect nearly every pair of calls. Instead, returns form a chain in time order: each
//! call has an edge into the chain at its return, and the chain has edges to the calls invoked later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use petgraph::algo::tarjan_scc;
use petgraph::graph::{DiGraph, NodeIndex};

/// Calls, identified by index, and their ordering constraints.
#[derive(Default)]
pub(super) struct Graph {
    /// Each call's invocation time and the latest time at which it can have taken effect.
    calls: BTreeMap<usize, (u64, u64)>,
    before: BTreeSet<(usize, usize)>,
}

/// A call, or a node in the chain of returns.
#[derive(Clone, Copy, Debug)]
enum Stop {
    Call(usize),
    Return,
}

impl Graph {
    pub(super) fn add(&mut self, call: usize, invoked_us: u64, until_us: u64) {
        self.calls.insert(call, (invoked_us, until_us));
    }

    /// Records that `one` must precede `other`. Ignores calls that were not added.
    pub(super) fn before(&mut self, one: usize, other: usize) {
        if one != other && self.calls.contains_key(&one) && self.calls.contains_key(&other) {
            self.before.insert((one, other));
        }
    }

    /// Returns a shortest cycle for each strongly connected component.
    pub(super) fn circles(&self) -> impl Iterator<Item = Vec<usize>> {
        let (mut graph, mut places) = (DiGraph::<Stop, ()>::new(), BTreeMap::new());
        for call in self.calls.keys() {
            places.insert(*call, graph.add_node(Stop::Call(*call)));
        }
        for (one, other) in &self.before {
            graph.add_edge(places[one], places[other], ());
        }
        let mut returns: Vec<(u64, usize)> = self
            .calls
            .iter()
            .map(|(call, (_, until_us))| (*until_us, *call))
            .filter(|(us, _)| *us < u64::MAX)
            .collect();
        returns.sort_unstable();
        let mut chain: Vec<(u64, NodeIndex)> = Vec::new();
        for (until_us, call) in returns {
            let place = graph.add_node(Stop::Return);
            graph.add_edge(places[&call], place, ());
            if let Some((_, last)) = chain.last() {
                graph.add_edge(*last, place, ());
            }
            chain.push((until_us, place));
        }
        for (call, (invoked_us, _)) in &self.calls {
            // The comparison is strict because events in the same microsecond are concurrent.
            let later = chain.partition_point(|(until_us, _)| until_us < invoked_us);
            if let Some((_, last)) = later.checked_sub(1).map(|last| chain[last]) {
                graph.add_edge(last, places[call], ());
            }
        }
        let tied = tarjan_scc(&graph).into_iter().filter(|tied| tied.len() > 1).collect::<Vec<_>>();
        tied.into_iter().map(move |tied| shortest(&graph, &tied))
    }
}

/// Returns the calls on a shortest cycle through one of these nodes.
fn shortest(graph: &DiGraph<Stop, ()>, tied: &[NodeIndex]) -> Vec<usize> {
    let tied: BTreeSet<NodeIndex> = tied.iter().copied().collect();
    let circles = tied.iter().filter(|node| matches!(graph[**node], Stop::Call(_))).take(STARTS_MAX);
    let circles = circles.filter_map(|start| back_to(graph, &tied, *start));
    let shortest = circles.min_by_key(Vec::len).unwrap_or_default();
    let calls = shortest.into_iter().filter_map(|node| match graph[node] {
        Stop::Call(call) => Some(call),
        Stop::Return => None,
    });
    calls.collect()
}

/// The maximum number of calls from which to search for a shortest cycle.
const STARTS_MAX: usize = 200;

fn back_to(graph: &DiGraph<Stop, ()>, tied: &BTreeSet<NodeIndex>, start: NodeIndex) -> Option<Vec<NodeIndex>> {
    let (mut came_from, mut waiting) = (BTreeMap::new(), VecDeque::from([start]));
    while let Some(node) = waiting.pop_front() {
        for next in graph.neighbors(node).filter(|next| tied.contains(next)) {
            if next == start {
                let mut way = vec![node];
                while let Some(before) = came_from.get(way.last()?) {
                    way.push(*before);
                }
                way.reverse();
                return Some(way);
            }
            if let std::collections::btree_map::Entry::Vacant(place) = came_from.entry(next) {
                place.insert(node);
                waiting.push_back(next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn circles(calls: &[(u64, u64)], before: &[(usize, usize)]) -> Vec<Vec<usize>> {
        let mut graph = Graph::default();
        for (call, (from_us, until_us)) in calls.iter().enumerate() {
            graph.add(call, *from_us, *until_us);
        }
        for (one, other) in before {
            graph.before(*one, *other);
        }
        graph.circles().collect()
    }

    #[test]
    fn a_valid_order_has_no_cycle() {
        assert!(circles(&[(0, 9), (0, 9), (0, 9)], &[(0, 1), (1, 2), (0, 2)]).is_empty());
        assert!(circles(&[(0, 9), (10, 19)], &[(0, 1)]).is_empty());
        assert!(circles(&[(0, 9), (9, 19)], &[(1, 0)]).is_empty(), "equal times are concurrent");
        assert!(circles(&[(0, u64::MAX), (10, 19)], &[(1, 0)]).is_empty(), "an open call may take effect late");
    }

    #[test]
    fn cycles_are_found_including_through_real_time_edges() {
        let sorted = |mut cycle: Vec<usize>| {
            cycle.sort_unstable();
            cycle
        };
        let found = circles(&[(0, 9), (0, 9), (0, 9), (0, 9)], &[(0, 1), (1, 2), (2, 3), (3, 0), (1, 0)]);
        assert_eq!(found.into_iter().map(sorted).collect::<Vec<_>>(), [[0, 1]], "a shortest one");
        assert_eq!(circles(&[(0, 9), (10, 19)], &[(1, 0)]).into_iter().map(sorted).collect::<Vec<_>>(), [[0, 1]]);
    }
}
