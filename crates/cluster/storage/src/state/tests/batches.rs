//! Tests that the state does not depend on how entries are split into batches.

use std::collections::BTreeMap;

use portcullis_machine::memory::Memory;
use portcullis_machine::{State, apply};

use super::commands::*;
use super::differential::compare;
use super::*;
use crate::rng::{self, TestRng};

const SEEDS: u64 = 3;
const COMMANDS: u64 = 400;
const ALL: usize = 1_000;

/// The expected state after an entry.
struct TimePosition {
    envelope: Envelope,
    sum: Sum,
    answers: Vec<(String, Bounds)>,
}

/// Set `BATCH_SEED` to run other sequences.
#[test]
fn batch_boundaries_do_not_affect_the_state() {
    for seed in rng::seeds("BATCH_SEED", SEEDS) {
        println!("replay with BATCH_SEED={seed}");
        let mut rng = TestRng(seed ^ 0xbad);
        let mut commands = Commands::new(seed);
        // One store is written after each entry. The other is batched at random and occasionally crashes in mid-batch.
        let (mut memory, mut single, mut cut) = (Memory::default(), Bench::empty(), Bench::empty());
        let mut moments = BTreeMap::new();
        for index in 1..=COMMANDS {
            let due = single.store.reader().due(commands.now, commands.now.plus_ms(ERROR_MS), ALL).unwrap();
            let envelope = if index == 1 { initialise() } else { commands.next(&due) };
            let expected = apply(&memory, Revision(index), envelope.clone()).unwrap();
            memory.apply_change(&expected.change);
            assert_eq!(single.apply(envelope.clone()), expected);
            assert_eq!(cut.store.apply(at(index), envelope.clone()).unwrap(), expected);
            let (sum, answers) = (single.store.sum, answers(&single.store.reader().view()));
            assert_eq!(cut.store.sum, sum, "hash at {index}");
            moments.insert(index, TimePosition { envelope, sum, answers });
            if rng.below(9) == 0 {
                // The apply path sees pending rows through every kind of read.
                compare(&cut.store.reads, &memory);
            }
            if rng.below(8) == 0 {
                cut.store.publish().unwrap();
                check(&cut.store, &moments);
            } else {
                check_pending(&cut.store, index);
            }
            if rng.below(60) == 0 {
                crash(&mut cut, &moments);
            }
        }
        cut.store.publish().unwrap();
        check(&cut.store, &moments);
        assert!(rows(&cut.store) == rows(&single.store), "the rows differ");
        for (revision, moment) in &moments {
            let version =
                single.store.reader().view_at(&TenantId::default_tenant(), Revision(*revision)).unwrap().unwrap();
            assert_eq!(version.revision, Revision(*revision));
            assert!(
                answers(&version) == moment.answers,
                "the version at {revision} differs from the one published then"
            );
        }
    }
}

/// Asserts that the stored rows are exactly the state after the last published entry.
fn check(store: &Store, moments: &BTreeMap<u64, TimePosition>) {
    let Some(applied) = store.applied() else { return assert_eq!(sum_of_all(store), Sum::default()) };
    let moment = &moments[&applied.index];
    assert_eq!(sum_of_all(store), moment.sum, "sum over the rows at {}", applied.index);
    assert!(answers(&store.reader().view()) == moment.answers, "answers at {}", applied.index);
    assert_eq!(store.reader().view().revision, Revision(applied.index));
    // Every version since the store was opened, retained or rebuilt, matches the one that was published.
    for revision in applied.index.saturating_sub(40)..applied.index {
        if let Some(version) = store.reader().view_at(&TenantId::default_tenant(), Revision(revision)).unwrap() {
            let expected = moments.get(&revision).map(|moment| moment.answers.clone());
            assert!(answers(&version) == expected.unwrap_or_default(), "the version at {revision}");
        }
    }
}

/// Asserts that readers do not see pending rows.
fn check_pending(store: &Store, index: u64) {
    let reader = store.reader();
    assert!(reader.view().revision < Revision(index));
    assert!(reader.view_at(&TenantId::default_tenant(), Revision(index)).unwrap().is_none());
    assert_eq!(reader.change(Revision(index)).unwrap(), None);
}

/// Crashes in mid-batch and restarts at the last published entry.
fn crash(bench: &mut Bench, moments: &BTreeMap<u64, TimePosition>) {
    let published = bench.store.reader().view().revision.0;
    bench.reopen();
    assert_eq!(bench.store.applied().map_or(0, |applied| applied.index), published);
    check(&bench.store, moments);
    for (index, moment) in moments.range(published + 1..) {
        bench.store.apply(at(*index), moment.envelope.clone()).unwrap();
        assert_eq!(bench.store.reader().state_hash(Revision(*index)), Some(moment.sum));
    }
}

/// An oversized batch is flushed early, at an entry boundary.
#[test]
fn oversized_batch_is_flushed_early() {
    let mut bench = Bench::new();
    let here = TenantId::default_tenant();
    let written = |bench: &Bench| bench.store.reader().change(Revision(2)).unwrap().is_some();
    let mut sums = BTreeMap::new();
    while !written(&bench) {
        bench.next += 1;
        let updates = (0..500).map(|n| touch(&format!("group:g{}#member@user:u{n}", bench.next))).collect();
        bench.store.apply(at(bench.next - 1), write(&here, updates)).unwrap();
        sums.insert(bench.next - 1, bench.store.sum);
        assert!(bench.next < 200, "nothing is written");
    }
    let last = bench.next - 1;
    assert_eq!(bench.store.reader().view().revision, Revision(1), "it is not published");
    assert_eq!(
        bench.store.reader().present().unwrap().revision(),
        Revision(last),
        "the stored rows record their own revision"
    );
    // The next entry is pending again, and is lost on reopening.
    bench.store.apply(at(last + 1), write(&here, vec![touch("group:g#member@user:a")])).unwrap();
    bench.reopen();
    assert_eq!(bench.store.applied(), Some(at(last)));
    assert_eq!(sum_of_all(&bench.store), sums[&last]);
    assert_eq!(bench.store.reads.last_stamp().unwrap(), NOW);
}

/// A partially applied entry must not reach the disk with the next batch.
#[test]
#[should_panic(expected = "nothing is written after a failure")]
fn partial_entry_is_never_written() {
    let mut bench = Bench::new();
    bench.store.whole = false;
    drop(bench.store.publish());
}
