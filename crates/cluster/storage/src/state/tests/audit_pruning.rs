//! A pruned audit log keeps its heads and proofs, and stops growing.

use portcullis_audit::{commitments, tree};
use portcullis_machine::VERSION_SUPPORTED;
use portcullis_machine::command::{CompactHistory, PruneAudit, PruneChanges};

use super::changes::fill;
use super::commands::Commands;
use super::*;
use crate::state::tables::audit::{LEAF, LEAF_REASON, NAMED, PRUNED_NAMES, SALT, TREE_HASH};

fn newest(envelope: Envelope) -> Envelope {
    Envelope { version: VERSION_SUPPORTED, reason: Some("a reason".parse().unwrap()), ..envelope }
}

/// Prunes all that is older than the latest revision, and returns the index of the first leaf.
fn prune(bench: &mut Bench) -> u64 {
    let of_system = |command| newest(envelope(&TenantId::system(), command));
    let floor = Revision(bench.next - 1);
    bench.done(of_system(Command::CompactHistory(CompactHistory { floor })));
    bench.done(of_system(Command::PruneChanges(PruneChanges { upto: Revision(floor.0 - 1), kept: Vec::new() })));
    loop {
        bench.done(of_system(Command::PruneAudit(PruneAudit { before: u64::MAX })));
        let floor = bench.store.reader().present().unwrap().audit_floor().unwrap();
        if floor.sweep.is_none() {
            return floor.index;
        }
    }
}

#[test]
fn later_proofs_and_names_survive_any_history() {
    for seed in crate::rng::seeds("STATE_SEED", 2) {
        println!("replay with STATE_SEED={seed}");
        let (mut bench, mut commands) = (Bench::new(), Commands::new(seed));
        bench.raise_version();
        for _ in 0..3 {
            fill(&mut bench, &mut commands, 100);
            let before = bench.store.reader().present().unwrap();
            let size = before.tree_size().unwrap();
            let root = tree::root(size, |position| before.tree_hash(position)).unwrap();
            let first = prune(&mut bench);
            let after = bench.store.reader().present().unwrap();
            let hash = |position| after.tree_hash(position);
            let end = after.tree_size().unwrap();
            let head = (end, tree::root(end, hash).unwrap());
            assert!(tree::is_consistent(&tree::prove_consistency(size, end, hash).unwrap(), head, (size, root)));
            assert!(first > 0 && first <= size);
            for (leaf, index) in after.leaves(first, 1_000).unwrap().iter().zip(first..) {
                let proof = tree::prove_inclusion(index, end, hash).unwrap();
                assert!(tree::is_included(&proof, head, index, tree::leaf_hash(leaf)));
                for (_, commitment) in commitments(&String::from_utf8_lossy(leaf)) {
                    let was_known = index < size && before.opening(index, commitment).unwrap().is_some();
                    assert!(!was_known || after.opening(index, commitment).unwrap().is_some(), "leaf {index}");
                }
            }
            drop((before, after));
            assert_eq!(bench.store.sum, sum_of_all(&bench.store));
            bench.reopen();
        }
        let mut joined = Bench::empty();
        snapshots::install(&mut bench.store, &mut joined.store);
        assert_eq!(rows(&joined.store), rows(&bench.store));
    }
}

#[test]
fn the_log_of_a_tenant_that_churns_stops_growing() {
    let (mut bench, default) = (Bench::new(), TenantId::default_tenant());
    bench.raise_version();
    let tables =
        [LEAF.info, LEAF_REASON.info, NAMED.info, PRUNED_NAMES.info, SALT.info, TREE_HASH.info].map(|it| Some(it.tag));
    let mut sizes = Vec::new();
    for round in 0..6 {
        for nth in 0..100 {
            let member = format!("group:g{round}-{nth}#member@user:u{round}-{nth}");
            for update in [touch(&member), Update::Delete(member.parse().unwrap())] {
                bench.done(newest(write(&default, vec![update])));
            }
        }
        prune(&mut bench);
        sizes.push(rows(&bench.store).iter().filter(|(key, _)| tables.contains(&tag(key))).count());
    }
    assert!(sizes.iter().all(|size| *size < 60), "{sizes:?}");
}
