//! Resolves the schedule's roles to nodes.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::Target;

/// The last known roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Situation {
    /// The number of nodes. Their IDs start at 1.
    pub nodes: u64,
    /// The leader.
    pub leader: Option<u64>,
    /// The read lease holders.
    pub holders: BTreeSet<u64>,
}

/// Chooses a fault's targets. The result depends only on the situation and the seed.
pub struct Chooser<'a> {
    situation: &'a Situation,
    /// The random number generator for the fault's choices.
    pub rng: StdRng,
}

impl<'a> Chooser<'a> {
    /// Creates a chooser for a situation.
    pub fn new(situation: &'a Situation, rng: u64) -> Self {
        Self { situation, rng: StdRng::seed_from_u64(rng) }
    }

    /// Returns all nodes.
    pub fn all(&self) -> Vec<u64> {
        (1..=self.situation.nodes).collect()
    }

    /// Picks one of these nodes at random.
    pub fn any_of(&mut self, nodes: &[u64]) -> Option<u64> {
        nodes.choose(&mut self.rng).copied()
    }

    /// Picks a node with this role, or any node if none has it.
    pub fn one(&mut self, target: Target) -> u64 {
        let leader = self.situation.leader;
        let chosen = match target {
            Target::Leader => leader,
            Target::Holder => {
                let holders = self.situation.holders.iter().copied().filter(|holder| Some(*holder) != leader);
                let holders: Vec<u64> = holders.collect();
                self.any_of(&holders)
            }
            Target::Anybody | Target::Minority | Target::Everybody => None,
        };
        let all = self.all();
        chosen.or_else(|| self.any_of(&all)).expect("INVARIANT: a cluster has nodes")
    }

    /// Returns the nodes for a target.
    pub fn choose(&mut self, target: Target) -> Vec<u64> {
        match target {
            Target::Leader | Target::Holder | Target::Anybody => vec![self.one(target)],
            Target::Minority => {
                let first = self.one(Target::Anybody);
                self.minority_with(first)
            }
            Target::Everybody => self.all(),
        }
    }

    /// Returns the largest minority that includes `first`.
    pub fn minority_with(&mut self, first: u64) -> Vec<u64> {
        let mut others = self.all();
        others.retain(|node| *node != first);
        others.shuffle(&mut self.rng);
        let minority = others.len() / 2;
        others.truncate(minority.saturating_sub(1));
        others.push(first);
        others.sort_unstable();
        others
    }
}

#[cfg(test)]
pub(crate) mod samples {
    //! Situations for tests.

    use std::collections::BTreeSet;

    use super::Situation;

    /// Five nodes, of which 3 is the leader and 2 also holds a lease.
    pub(crate) fn five() -> Situation {
        Situation { nodes: 5, leader: Some(3), holders: BTreeSet::from([2, 3]) }
    }

    /// Three nodes with unknown roles.
    pub(crate) fn three() -> Situation {
        Situation { nodes: 3, ..Situation::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::samples::three;
    use super::*;

    #[test]
    fn any_node_is_picked_if_none_has_the_role() {
        let situation = three();
        let mut chooser = Chooser::new(&situation, 11);
        assert!((1..=3).contains(&chooser.one(Target::Leader)) && (1..=3).contains(&chooser.one(Target::Holder)));
        assert_eq!(chooser.choose(Target::Minority).len(), 1);
    }
}
