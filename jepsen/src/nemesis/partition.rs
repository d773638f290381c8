//! `partition`: partitions the network.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{
    DirectedLinks, Effect, Facility, Fault, Injection, Kind, ResolvedFault, between, from_each, nodes, to_each, ways,
};
use crate::injector::FaultContext;
use crate::schedule::{Chooser, Target};

pub(super) struct Partition;

/// The shape of a partition.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// One node can neither send nor receive.
    Isolate(Target),
    /// One node can send but not receive.
    Deafen(Target),
    /// One node can receive but not send.
    Mute(Target),
    /// A minority that includes the target is partitioned from the majority.
    Halve(Target),
    /// Two nodes cannot reach each other, but all other nodes reach both.
    Pair(Target),
    /// Each node reaches only its neighbors, so that every node sees a different majority.
    Ring,
    /// Two halves are connected only through one node.
    Bridge,
}

#[derive(Clone, Copy, Debug)]
struct Cut(Shape);

impl Kind for Partition {
    fn name(&self) -> &'static str {
        "partition"
    }

    fn describe(&self) -> &'static str {
        "partitions the network: one node in one or both directions; a minority; a pair; a ring of \
         majorities; two halves and a bridge"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        // Longer than an election and a lease, so that writes are acknowledged during the fault.
        (3_000, 10_000)
    }

    fn draw(&self, target: Target, simple: bool, rng: &mut StdRng) -> Arc<dyn Fault> {
        if simple {
            return Arc::new(Cut(Shape::Isolate(target)));
        }
        Arc::new(Cut(match rng.random_range(0..8) {
            0 | 1 => Shape::Isolate(target),
            2 => Shape::Deafen(target),
            3 => Shape::Mute(target),
            4 => Shape::Halve(target),
            5 => Shape::Pair(target),
            6 => Shape::Ring,
            _ => Shape::Bridge,
        }))
    }
}

impl Fault for Cut {
    fn blow(&self, chooser: &mut Chooser<'_>) -> ResolvedFault {
        let (what, victims, cuts) = aim(self.0, chooser);
        ResolvedFault { victims, what, act: Box::new(Cutting(cuts)) }
    }
}

/// The links that are blocked during the fault.
struct Cutting(DirectedLinks);

impl Injection for Cutting {
    fn strike(&mut self, _victims: &mut Vec<u64>, field: &mut FaultContext<'_>) -> anyhow::Result<()> {
        field.cut(&self.0)
    }

    fn end(&mut self, _victims: &[u64], field: &mut FaultContext<'_>) -> anyhow::Result<Effect> {
        // Partitions were verified before the nodes started.
        field.join_again().map(|()| Effect::Bit)
    }
}

fn aim(shape: Shape, chooser: &mut Chooser<'_>) -> (String, Vec<u64>, DirectedLinks) {
    let all = chooser.all();
    match shape {
        Shape::Isolate(target) => {
            let node = chooser.one(target);
            let cuts = ways([to_each(node, &all), from_each(&all, node)].concat());
            (format!("isolate node {node}"), vec![node], cuts)
        }
        Shape::Deafen(target) => {
            let node = chooser.one(target);
            (format!("block traffic to node {node}"), vec![node], ways(from_each(&all, node)))
        }
        Shape::Mute(target) => {
            let node = chooser.one(target);
            (format!("block traffic from node {node}"), vec![node], ways(to_each(node, &all)))
        }
        Shape::Halve(target) => {
            let first = chooser.one(target);
            let few = chooser.minority_with(first);
            let many: Vec<u64> = all.iter().copied().filter(|node| !few.contains(node)).collect();
            let cuts = ways(between(&few, &many));
            (format!("partition {} from the others", nodes(&few)), few, cuts)
        }
        Shape::Pair(target) => pair(target, chooser),
        Shape::Ring | Shape::Bridge if all.len() < 4 => pair(Target::Anybody, chooser),
        Shape::Ring => ring(chooser),
        Shape::Bridge => bridge(chooser),
    }
}

fn pair(target: Target, chooser: &mut Chooser<'_>) -> (String, Vec<u64>, DirectedLinks) {
    let one = chooser.one(target);
    let others: Vec<u64> = chooser.all().into_iter().filter(|node| *node != one).collect();
    let other = chooser.any_of(&others).unwrap_or(one);
    (format!("partition nodes {one} and {other} from each other"), vec![one, other], ways(between(&[one], &[other])))
}

fn ring(chooser: &mut Chooser<'_>) -> (String, Vec<u64>, DirectedLinks) {
    let mut ring = chooser.all();
    ring.shuffle(&mut chooser.rng);
    // Enough neighbors on each side to form a majority with the node.
    let reach = (ring.len() / 2).div_ceil(2);
    let distance = |one: usize, other: usize| one.abs_diff(other).min(ring.len() - one.abs_diff(other));
    let mut cuts = Vec::new();
    for (place, from) in ring.iter().enumerate() {
        let far = ring.iter().enumerate().filter(|(other, _)| distance(place, *other) > reach);
        cuts.extend(far.map(|(_, to)| (*from, *to)));
    }
    let text: Vec<String> = ring.iter().map(u64::to_string).collect();
    (format!("connect the nodes in the ring {}", text.join("-")), ring.clone(), ways(cuts))
}

fn bridge(chooser: &mut Chooser<'_>) -> (String, Vec<u64>, DirectedLinks) {
    let mut line = chooser.all();
    line.shuffle(&mut chooser.rng);
    let half = (line.len() - 1) / 2;
    let (left, right) = (&line[..half], &line[line.len() - half..]);
    let description =
        format!("connect {} and {} only through {}", nodes(left), nodes(right), nodes(&line[half..line.len() - half]));
    (description, [left, right].concat(), ways(between(left, right)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::samples::{five, three};

    fn cut(shape: Shape) -> (Vec<u64>, DirectedLinks) {
        let (_, victims, cuts) = aim(shape, &mut Chooser::new(&five(), 11));
        (victims, cuts)
    }

    /// Returns the number of nodes from which a node receives, including itself.
    fn heard(cuts: &DirectedLinks, node: u64) -> usize {
        (1..=5).filter(|other| !cuts.contains(&(*other, node))).count()
    }

    #[test]
    fn a_node_is_partitioned_in_one_or_both_directions() {
        let (_, isolated) = cut(Shape::Isolate(Target::Leader));
        assert_eq!((isolated.len(), heard(&isolated, 3), heard(&isolated, 1)), (8, 1, 4));
        let (_, deaf) = cut(Shape::Deafen(Target::Leader));
        assert_eq!((deaf.len(), heard(&deaf, 3), heard(&deaf, 1)), (4, 1, 5));
        let (_, mute) = cut(Shape::Mute(Target::Leader));
        assert_eq!((mute.len(), heard(&mute, 3), heard(&mute, 1)), (4, 5, 4));
        let (victims, pair) = cut(Shape::Pair(Target::Leader));
        assert_eq!((pair.len(), victims[0]), (2, 3));
    }

    #[test]
    fn halves_leave_a_majority_without_the_leader() {
        let (victims, halves) = cut(Shape::Halve(Target::Leader));
        assert!(victims.len() == 2 && victims.contains(&3));
        assert_eq!((halves.len(), heard(&halves, 3)), (12, 2));
    }

    #[test]
    fn in_a_ring_every_node_reaches_a_majority() {
        let (_, ring) = cut(Shape::Ring);
        assert!((1..=5).all(|node| heard(&ring, node) == 3), "{ring:?}");
    }

    #[test]
    fn only_the_bridge_node_reaches_all_nodes() {
        let (_, bridge) = cut(Shape::Bridge);
        let mut heard: Vec<usize> = (1..=5).map(|node| heard(&bridge, node)).collect();
        heard.sort_unstable();
        assert_eq!(heard, [3, 3, 3, 3, 5]);
    }

    #[test]
    fn three_nodes_make_neither_ring_nor_bridge() {
        for shape in [Shape::Ring, Shape::Bridge] {
            assert_eq!(aim(shape, &mut Chooser::new(&three(), 11)).2.len(), 2);
        }
    }
}
