//! Upward traversal: from a subject through its groups, and from a resource through its ancestors.
//!
//! Certain edges are walked first, and uncertain or conditional ones second. A node is therefore certain if and only if
//! it was reached in the first phase, even if an uncertain path to it is shorter. In the second phase a node may be
//! reached again with a better value and is then expanded again. A value can improve only a few times, so the walk
//! terminates.
//!
//! An edge that makes a chain too long counts as [undecided](Value::too_deep), and so does all that is reached only through it.

mod wide;

use std::collections::{BTreeMap, VecDeque};

use crate::budget::{Error, Meter};
use crate::key::RelationKey;
use crate::snapshot::{Edge, NodeKey, Snapshot};
use crate::value::Value;

pub(crate) use wide::Targets;

/// The nodes reached by a walk, in order of distance, with their predecessors.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    /// The nodes, without duplicates, so that a cycle in the data ends where it repeats.
    pub(crate) nodes: Vec<NodeKey>,
    /// The number of leading nodes that are certain.
    certain: usize,
    /// The values of the remaining nodes.
    others: Vec<Value>,
    /// For each node, the position of its predecessor and the path length. A start node is its own predecessor.
    from: Vec<(usize, u32)>,
    /// The positions of the nodes, when there are too many to scan.
    positions: BTreeMap<NodeKey, usize>,
    /// Uncertain edges that leave certain nodes.
    uncertain: Vec<(usize, NodeKey, Value)>,
    /// Whether the walk left out nodes that lead to none of its [`Targets`].
    pub(crate) is_partial: bool,
}

/// Up to this many nodes, a linear scan is faster than a sorted map.
const SCAN_MAX: usize = 32;

impl Reached {
    /// Returns whether a node was reached, and with what certainty.
    #[inline]
    pub(crate) fn value(&self, node: NodeKey) -> Value {
        match self.position(node) {
            Some(position) => self.value_at(position),
            None => Value::NO,
        }
    }

    /// Adds the nodes of a sorted list that were reached to `found`. It iterates over the smaller side.
    pub(crate) fn intersect(&self, sorted: &[NodeKey], meter: &mut Meter<'_>, found: &mut Vec<NodeKey>) {
        meter.exempt += self.nodes.len().min(sorted.len()) as u64;
        if self.nodes.len() <= sorted.len() {
            found.extend(self.nodes.iter().filter(|node| is_among(**node, sorted)));
        } else {
            found.extend(sorted.iter().filter(|node| self.position(**node).is_some()));
        }
    }

    fn value_at(&self, position: usize) -> Value {
        match position.checked_sub(self.certain) {
            None => Value::YES,
            Some(position) => self.others[position].clone(),
        }
    }

    /// Returns whether a node was reached through more than `depth` edges.
    pub(crate) fn is_deeper_than(&self, depth: u32) -> bool {
        self.from.iter().any(|(_, length)| *length > depth)
    }

    /// Returns the path from a start node to a reached node, including both.
    pub(crate) fn path_to(&self, node: NodeKey) -> Vec<NodeKey> {
        let mut position = self.position(node).expect("INVARIANT: paths are requested only for reached nodes");
        let mut way = vec![node];
        while self.from[position].0 != position {
            position = self.from[position].0;
            way.push(self.nodes[position]);
        }
        way.reverse();
        way
    }

    /// Returns the nodes on the [path](Reached::path_to) to a node, without its two ends.
    pub(crate) fn between(&self, node: NodeKey) -> impl Iterator<Item = NodeKey> {
        let path = std::iter::successors(self.position(node), |position| Some(self.from[*position].0));
        path.take_while(|position| self.from[*position].0 != *position).skip(1).map(|position| self.nodes[position])
    }

    /// Returns the nodes that were reached through an edge.
    pub(crate) fn beyond_starts(&self) -> impl Iterator<Item = NodeKey> {
        self.nodes.iter().zip(&self.from).filter(|(_, (_, length))| *length > 0).map(|(node, _)| *node)
    }

    /// Visits every node reachable from `starts`, which are certain. Returns false if it stopped at more than `max`
    /// nodes or uncertain edges.
    pub(crate) fn walk<I: Iterator<Item = Edge>>(
        &mut self,
        starts: impl IntoIterator<Item = NodeKey>,
        max: usize,
        meter: &mut Meter<'_>,
        next: impl Fn(NodeKey) -> I,
        mut evaluate: impl FnMut(&Edge) -> Value,
    ) -> Result<bool, Error> {
        self.clear();
        for start in starts {
            self.add(start, (self.nodes.len(), 0));
        }
        let mut position = 0;
        while position < self.nodes.len() {
            for edge in next(self.nodes[position]) {
                meter.visit()?;
                let value = evaluate(&edge);
                if value.is_yes() && self.from[position].1 < meter.budget.depth {
                    self.step(position, edge.node);
                } else if !value.is_no() {
                    self.uncertain.push((position, edge.node, value));
                }
                if self.nodes.len().max(self.uncertain.len()) > max {
                    return Ok(false);
                }
            }
            position += 1;
        }
        self.certain = self.nodes.len();
        if self.uncertain.is_empty() {
            return Ok(true);
        }
        let mut waiting = VecDeque::new();
        for (from, node, value) in std::mem::take(&mut self.uncertain) {
            waiting.extend(self.improve(from, node, value, meter.budget.depth));
        }
        while let Some(position) = waiting.pop_front() {
            for edge in next(self.nodes[position]) {
                meter.visit()?;
                let value = self.value_at(position).and(evaluate(&edge));
                if !value.is_no() {
                    waiting.extend(self.improve(position, edge.node, value, meter.budget.depth));
                }
                if self.nodes.len() > max {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Follows an uncertain edge. Returns the position of the node if its value improved.
    fn improve(&mut self, from: usize, node: NodeKey, mut value: Value, depth_max: u32) -> Option<usize> {
        self.step(from, node);
        let position = self.position(node).expect("INVARIANT: a step reaches its node");
        let index = position.checked_sub(self.certain)?;
        // The second phase must not make a node certain.
        if self.from[from].1 >= depth_max && (value.is_yes() || self.from[position].1 > depth_max) {
            value = value.and(Value::too_deep(depth_max));
        }
        if index == self.others.len() {
            self.others.push(value);
            return Some(position);
        }
        let better = self.others[index].clone().or(value);
        let is_better = better != self.others[index];
        self.others[index] = better;
        is_better.then_some(position)
    }

    fn step(&mut self, from: usize, node: NodeKey) {
        if self.position(node).is_none() {
            self.add(node, (from, self.from[from].1 + 1));
        }
    }

    #[inline]
    fn position(&self, node: NodeKey) -> Option<usize> {
        if self.nodes.len() <= SCAN_MAX {
            self.nodes.iter().position(|reached| *reached == node)
        } else {
            self.positions.get(&node).copied()
        }
    }

    fn add(&mut self, node: NodeKey, from: (usize, u32)) {
        self.nodes.push(node);
        self.from.push(from);
        match self.nodes.len() {
            few if few <= SCAN_MAX => {}
            few if few == SCAN_MAX + 1 => self.positions.extend(self.nodes.iter().copied().zip(0..)),
            many => {
                self.positions.insert(node, many - 1);
            }
        }
    }

    fn clear(&mut self) {
        let Self { nodes, certain, others, from, positions, uncertain, is_partial } = self;
        nodes.clear();
        *certain = 0;
        others.clear();
        from.clear();
        if !positions.is_empty() {
            positions.clear();
        }
        *is_partial = false;
        uncertain.clear();
    }
}

/// Returns whether a sorted list has a node.
#[inline]
pub(crate) fn is_among(node: NodeKey, sorted: &[NodeKey]) -> bool {
    // The first test rules out an object among usersets without a search.
    sorted.first().is_some_and(|first| *first <= node)
        && sorted.binary_search_by_key(&node.sort_key(), |other| other.sort_key()).is_ok()
}

/// Returns the groups that directly contain a subject, in a tenant without a schema.
pub(crate) fn groups_of<S: Snapshot>(snapshot: &S, subject: NodeKey) -> impl Iterator<Item = Edge> {
    snapshot.usersets_of(subject, RelationKey::MEMBER)
}
