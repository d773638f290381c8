//! Compares inline and out-of-line lists with plain maps, and checks that old versions stay unchanged.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::rng::{self, TestRng};

const SEEDS: u64 = 8;
const STEPS: usize = 6_000;
const KEEP_EVERY: usize = 1_500;
/// The number of objects, which is more than two blocks hold.
const OBJECTS_MAX: usize = 40;
/// Relation keys, some of them too large to pack.
const RELATIONS_OF_NODES: [u32; 5] = [0, 1, RELATIONS - 1, RELATIONS, u32::MAX];

/// The reference model.
#[derive(Clone, Default)]
struct Plain {
    types: Vec<TypeKey>,
    rows: BTreeMap<(bool, NodeKey), BTreeMap<NodeKey, bool>>,
}

fn random_node(rng: &mut TestRng, objects: usize) -> NodeKey {
    let object = rng.below(objects);
    let relation = RelationKey(RELATIONS_OF_NODES[rng.below(8).saturating_sub(3)]);
    NodeKey { relation, object: ObjectKey(u32::try_from(object).unwrap()) }
}

fn random_step(links: &mut Links, plain: &mut Plain, rng: &mut TestRng) {
    if plain.types.len() < 2 || plain.types.len() < OBJECTS_MAX && rng.below(40) == 0 {
        let object_type = TypeKey([0, 7, u32::MAX - 1][rng.below(3)]);
        assert_eq!(links.add(object_type).0 as usize, plain.types.len());
        plain.types.push(object_type);
    }
    let side = [Side::Up, Side::Down][rng.below(2)];
    // Half of all rows belong to the same two objects, so that some lists are long.
    let objects = if rng.below(2) == 0 { 2 } else { plain.types.len() };
    let (node, other) = (random_node(rng, objects), random_node(rng, OBJECTS_MAX));
    let key = (side == Side::Up, node);
    let rows = plain.rows.entry(key).or_default();
    // Lists grow, and from time to time one is emptied.
    if rng.below(200) == 0 {
        for (node_there, qualified) in std::mem::take(rows) {
            links.remove(side, node, Row { node: node_there, qualified });
        }
    }
    if let Some(qualified) = rows.remove(&other) {
        links.remove(side, node, Row { node: other, qualified });
    } else {
        let qualified = rng.below(4) == 0;
        links.insert(side, node, Row { node: other, qualified });
        rows.insert(other, qualified);
    }
    if rows.is_empty() {
        plain.rows.remove(&key);
    }
}

fn compare(links: &Links, plain: &Plain) {
    assert_eq!(links.end() as usize, plain.types.len());
    for (object, object_type) in (0..).map(ObjectKey).zip(&plain.types) {
        assert_eq!(links.type_of(object), *object_type);
        for relation in RELATIONS_OF_NODES.map(RelationKey) {
            for side in [Side::Up, Side::Down] {
                let node = NodeKey { relation, object };
                let rows = plain.rows.get(&(side == Side::Up, node)).cloned().unwrap_or_default();
                let expected: Vec<Row> =
                    rows.iter().map(|(node, known)| Row { node: *node, qualified: *known }).collect();
                assert!(links.list(side, node).eq(expected.iter().copied()), "{side:?} of {node:?}");
                for other in RELATIONS_OF_NODES.map(RelationKey) {
                    let ends = NodeKey::all_of(other);
                    let some = expected.iter().copied().filter(|row| row.node.relation == other);
                    assert!(links.between(side, node, ends).eq(some), "{side:?} of {node:?} to {other:?}");
                }
                for one in expected {
                    assert!(links.between(side, node, [one.node, one.node]).eq([one]));
                }
            }
        }
    }
}

/// Set `LINKS_SEED` to run other sequences.
#[test]
fn lists_match_plain_maps_and_old_versions_are_immutable() {
    let mut forms = (0, 0);
    for seed in rng::seeds("LINKS_SEED", SEEDS) {
        println!("replay with LINKS_SEED={seed}");
        let (mut rng, mut links, mut plain) = (TestRng(seed), Links::default(), Plain::default());
        let mut kept = Vec::new();
        for step in 1..=STEPS {
            random_step(&mut links, &mut plain, &mut rng);
            if step % KEEP_EVERY == 0 {
                kept.push((links.clone(), plain.clone()));
            }
        }
        for (links, plain) in &kept {
            compare(links, plain);
            let long = plain.rows.values().filter(|rows| rows.len() > INLINE_MAX).count();
            forms = (forms.0 + plain.rows.len() - long, forms.1 + long);
        }
        // After all rows are removed, only the object headers use memory.
        for ((up, node), rows) in std::mem::take(&mut plain.rows) {
            let side = if up { Side::Up } else { Side::Down };
            for (other, qualified) in rows {
                links.remove(side, node, Row { node: other, qualified });
            }
        }
        assert_eq!((links.apart.len(), links.rows_apart), (0, 0));
        assert_eq!(links.words, links.blocks.len() * OBJECTS);
    }
    let (short, long) = forms;
    assert!(short > 1_000 && long > 20, "{short} short and {long} long lists are too few to mean anything");
}

#[test]
fn rows_inserted_in_bulk_match_plain_maps() {
    for seed in rng::seeds("LINKS_SEED", SEEDS) {
        println!("replay with LINKS_SEED={seed}");
        let (mut rng, mut single, mut plain) = (TestRng(seed), Links::default(), Plain::default());
        for _ in 0..STEPS {
            random_step(&mut single, &mut plain, &mut rng);
        }
        let (mut links, mut new, mut rows) = (Links::default(), NewRows::default(), Vec::new());
        for object_type in &plain.types {
            links.add(*object_type);
        }
        for (&(is_up, node), others) in &plain.rows {
            let side = if is_up { Side::Up } else { Side::Down };
            rows.extend(others.iter().map(|(&other, &qualified)| (side, node, Row { node: other, qualified })));
        }
        let mut inserted = Vec::new();
        while !rows.is_empty() {
            let (side, node, row) = rows.swap_remove(rng.below(rows.len()));
            new.insert(&mut links, side, node, row);
            inserted.push((side, node, row));
            if rng.below(500) == 0 {
                new.flush(&mut links);
            }
        }
        new.flush(&mut links);
        compare(&links, &plain);
        for (side, node, row) in inserted {
            assert_eq!(links.find(side, node, row.node), Some(row));
            links.remove(side, node, row);
        }
        assert_eq!((links.apart.len(), links.rows_apart, links.words), (0, 0, links.blocks.len() * OBJECTS));
    }
}

/// Many lists of one object, each of them short.
#[test]
fn block_size_is_bounded() {
    let mut links = Links::default();
    let object = links.add(TypeKey(3));
    let mut all = BTreeSet::new();
    for relation in 0..400_u32 {
        for other in 0..20 {
            let node = NodeKey { relation: RelationKey(relation), object };
            let row = Row { node: NodeKey::object(ObjectKey(other)), qualified: false };
            links.insert(Side::Down, node, row);
            all.insert((node, row));
        }
    }
    assert!(links.blocks.get(0).unwrap().len() < WORDS_MAX + 400);
    let nodes: BTreeSet<NodeKey> = all.iter().map(|(node, _)| *node).collect();
    let listed = nodes.iter().flat_map(|node| links.list(Side::Down, *node).map(move |row| (*node, row)));
    assert!(listed.eq(all));
}
