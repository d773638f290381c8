//! Compares the audit log with the changes that it records.

use portcullis_audit::{Leaf, tree};
use portcullis_machine::{Change, old_rules};
use sha2::{Digest, Sha256};

use super::commands::Commands;
use super::*;
use crate::state::{AuditRecord, Evidence};

#[test]
fn every_change_has_a_matching_leaf_in_the_merkle_tree() {
    for seed in crate::rng::seeds("STATE_SEED", 3) {
        println!("replay with STATE_SEED={seed}");
        let mut bench = Bench::new();
        let mut commands = Commands::new(seed);
        let mut changes: Vec<Change> = Vec::new();
        for _ in 0..200 {
            let due = bench.store.reader().due(commands.now, commands.now, 100).unwrap();
            let envelope = commands.next(&due);
            let is_evidence = envelope.version >= old_rules::AUDIT;
            let change = bench.apply(envelope).change;
            if is_evidence {
                changes.push(change);
            }
        }
        bench.reopen();
        let present = bench.store.reader().present().unwrap();
        let leaves = present.leaves(0, usize::MAX).unwrap();
        assert_eq!((present.tree_size().unwrap(), leaves.len()), (changes.len() as u64, changes.len()));
        let mut span = tree::Span::default();
        for (nth, (bytes, change)) in leaves.iter().zip(&changes).enumerate() {
            let leaf = Leaf::from_bytes(bytes).unwrap();
            assert_eq!((leaf.index, leaf.revision), (nth as u64, change.revision.0));
            let opening = present.opening(leaf.index, &leaf.caller).unwrap();
            let caller = opening.map_or(leaf.caller.clone(), |opening| opening.value.into_owned());
            assert_eq!((leaf.refused, caller), (change.result.is_err(), change.actor.caller.to_string()));
            let (record, evidence) = present.audit_record(&leaf).unwrap();
            let json: serde_json::Value = serde_json::from_str(&record.to_json(leaf.index, None)).unwrap();
            assert_eq!(json["changes"].as_array().unwrap().len() as u64, leaf.changed);
            if let Evidence::Bytes(evidence) = evidence {
                assert_eq!(leaf.record, tree::hex(&Sha256::digest(&evidence)));
                assert_eq!(AuditRecord::from_evidence(&evidence), Some(record));
            } else {
                assert_eq!((evidence, &json["beforeRecorded"]), (Evidence::Secret, &false.into()));
            }
            span.push(tree::leaf_hash(bytes));
            let root = tree::root(span.size(), |place| present.tree_hash(place)).unwrap();
            assert_eq!(span.root(&[]), Some(root), "{} leaves", span.size());
        }
        assert_eq!(present.leaves(190, 3).unwrap(), leaves.iter().skip(190).take(3).cloned().collect::<Vec<_>>());
    }
}
