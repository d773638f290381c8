//! Compares a store that loads in the background with one that never restarts, and counts the rows that a start and a past check read.

use std::sync::Arc;

use portcullis_fault::{Fault, Faults};
use portcullis_machine::command::RaiseVersion;
use portcullis_machine::{Effect, VERSION_SUPPORTED};

use super::commands::{Commands, TENANTS};
use super::costs::{Costs, assert_flat, delete, documents};
use super::*;
use crate::rng::{self, TestRng};
use crate::state::Loading;

const DEFERRED: Loading = Loading::Deferred { relationships_min: 1, calls: 25 };

fn restart(bench: &mut Bench, loading: Loading, faults: Faults) {
    let options = Options { loading, faults, ..bench.store.options.clone() };
    replace(&mut bench.store, || Store::open(bench.folder.path(), &options, &mut |_| {}).unwrap());
}

fn finish_loading(store: &mut Store) {
    while store.reader().load_progress().tenants > 0 {
        store.continue_loading().unwrap();
        std::thread::yield_now();
    }
}

fn allows(view: &View, subject: &str, resource: &str) -> bool {
    let (subject, permission, resource) =
        (subject.parse().unwrap(), "viewer".parse().unwrap(), resource.parse().unwrap());
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    judge(view.tenant(&tenant("t")).unwrap(), None, query, None).unwrap().bounds == Bounds::YES
}

/// Returns whether the two stores always agreed, and how many deletions arrived during a load.
fn agrees(seed: u64, faults: Faults) -> (bool, usize) {
    let (mut commands, mut rng) = (Commands::new(seed), TestRng(seed));
    let (mut steady, mut restarted, mut deletions) = (Bench::new(), Bench::new(), 0);
    for _ in 0..600 {
        let due = steady.store.reader().due(commands.now, commands.now.plus_ms(ERROR_MS), 1_000).unwrap();
        let envelope = commands.next(&due);
        let applied = steady.apply(envelope.clone());
        if restarted.store.reader().load_progress().tenants > 0 {
            deletions +=
                applied.change.effects.iter().filter(|it| matches!(it, Effect::DeleteRelationship { .. })).count();
        }
        let is_same = restarted.apply(envelope) == applied;
        let [ours, theirs] = [&restarted, &steady].map(|bench| Arc::clone(&bench.store.reader().view()));
        let is_complete = |name: &&str| {
            let [ours, theirs] = [&ours, &theirs].map(|view| view.resident.tenant(&tenant(name)));
            ours.zip(theirs).is_none_or(|(ours, theirs)| {
                ours.usage() == theirs.usage() && (ours.is_spilled() || ours.relationships() == theirs.relationships())
            })
        };
        if !is_same || answers(&ours) != answers(&theirs) || !TENANTS.iter().all(is_complete) {
            return (false, deletions);
        }
        drop(ours);
        match rng.below(80) {
            0 => restart(&mut restarted, DEFERRED, faults),
            1 => snapshots::install(&mut steady.store, &mut restarted.store),
            _ => {}
        }
    }
    (true, deletions)
}

/// Set `STATE_SEED` to run other sequences.
#[test]
fn a_load_changes_no_answer_and_a_lost_deletion_is_noticed() {
    let runs: Vec<_> = rng::seeds("STATE_SEED", 3).map(|seed| (seed, agrees(seed, Faults::default()))).collect();
    assert!(
        runs.iter().all(|(_, (agrees, _))| *agrees) && runs.iter().any(|(_, (_, deletions))| *deletions > 0),
        "{runs:?}"
    );
    assert!((0..20).any(|seed| !agrees(seed, Faults::plant(Fault::LoadDropsDeletion)).0));
}

#[test]
fn a_thread_loads_beside_writes_and_an_older_build_leaves_no_wrong_usage() {
    let mut bench = documents(2_000, u64::MAX);
    let background = Loading::InBackground { relationships_min: 100 };
    restart(&mut bench, background, Faults::default());
    assert!(bench.store.reader().view().resident.is_spilled(&tenant("t")));
    bench.done(delete("doc:d7", 1));
    finish_loading(&mut bench.store);
    let view = Arc::clone(&bench.store.reader().view());
    assert!(!allows(&view, "user:u7", "doc:d7") && allows(&view, "user:u8", "doc:d8"));
    assert_eq!(view.resident.tenant(&tenant("t")).unwrap().relationships(), 6_002);
    drop(view);

    restart(&mut bench, Loading::AtOpen, Faults::default());
    bench.done(delete("doc:d8", 1));
    restart(&mut bench, background, Faults::default());
    assert_eq!(bench.store.reader().view().resident.tenant(&tenant("t")).unwrap().usage().relationships, 6_001);
}

#[test]
fn a_spilled_tenant_returns_once_there_is_room() {
    let mut bench = documents(2_000, u64::MAX);
    bench.store.options.memory_budget_bytes = bench.store.reader().view().resident.bytes_estimate() / 2;
    restart(&mut bench, Loading::Deferred { relationships_min: 1, calls: 1 }, Faults::default());
    let is_spilled = |bench: &mut Bench| {
        (0..3).for_each(|_| _ = bench.store.continue_loading().unwrap());
        assert_eq!(bench.store.reader().load_progress().tenants, 0);
        bench.store.reader().view().resident.is_spilled(&tenant("t"))
    };
    assert!(is_spilled(&mut bench));
    bench.done(delete("doc:e*", u64::MAX));
    assert!(is_spilled(&mut bench));
    bench.done(delete("team:all", u64::MAX));
    bench.done(delete("doc:d1*", u64::MAX));
    assert!(!is_spilled(&mut bench));
    assert!(allows(&bench.store.reader().view(), "user:u7", "doc:d7"));
}

fn starts_and_past_checks(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (documents(size, u64::MAX), tenant("t"), Costs::default());
    // Below a recent cluster version, each start rebuilds the derived indexes.
    bench.done(envelope(&TenantId::system(), Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED })));
    let then = Revision(bench.next - 1);
    restart(&mut bench, DEFERRED, Faults::default());
    let next = bench.apply(delete("doc:d*", u64::MAX)).change;
    costs.of("a start and a check", || {
        restart(&mut bench, DEFERRED, Faults::default());
        assert!(allows(&bench.store.reader().view(), "user:bot", "doc:e7"));
    });
    let past = costs.of("a past check", || {
        let (view, _) = bench.store.reader().past(then).view(&here, None, &in_time).unwrap();
        assert!(allows(&view, "user:u7", "doc:d7") && allows(&view, "user:u7", "doc:z"));
        view
    });
    costs.of("the next revision", || {
        assert!(!allows(&past.after(&here, &next.effects, next.revision).unwrap(), "user:u7", "doc:d7"));
    });
    assert!(past.after(&here, [], Revision(next.revision.0 + 1)).is_none());
    costs
}

#[test]
fn a_start_and_a_past_check_read_the_same_rows_at_any_size() {
    assert_flat(starts_and_past_checks, 200);
}
