//! Tests that speculative apply matches the real apply.

use portcullis_machine::{Applied, EntryFilter, Extent, Precondition, Selected, VERSION_SUPPORTED, WriteSet};
use portcullis_model::{GrantFilter, TupleFilter};

use super::commands::*;
use super::*;
use crate::rng::{self, TestRng};
use crate::state::{LatestReader, SpeculativeState};

const SEEDS: u64 = 4;
const COMMANDS: u64 = 400;
const AHEAD_MAX: usize = 9;
const ALL: usize = 1_000;

/// Set `FORESIGHT_SEED` to run other sequences.
#[test]
fn speculative_outcomes_match_while_the_replica_catches_up() {
    let (mut refused, mut kept) = (0, 0);
    for seed in rng::seeds("FORESIGHT_SEED", SEEDS) {
        println!("replay with FORESIGHT_SEED={seed}");
        let mut rng = TestRng(seed ^ 0xf0e);
        let mut commands = Commands::new(seed);
        let folder = folder();
        let mut store = open(folder.path());
        store.apply(at(1), initialise()).unwrap();
        store.publish().unwrap();
        let mut waiting = std::collections::VecDeque::new();
        let mut speculative = SpeculativeState::begin(&store.reader()).unwrap();
        let mut next = 2;
        while next < COMMANDS {
            for _ in 0..=rng.below(AHEAD_MAX) {
                let due = store.reader().due(commands.now, commands.now.plus_ms(ERROR_MS), ALL).unwrap();
                let envelope = commands.next(&due);
                if speculative.at() + 1 != next || !speculative.is_ahead().unwrap() {
                    speculative = SpeculativeState::begin(&store.reader()).unwrap();
                    for (index, envelope, _) in &waiting {
                        let envelope: &Envelope = envelope;
                        speculative.decide(*index, envelope.clone()).unwrap().unwrap();
                    }
                } else {
                    kept += 1;
                }
                let predicted = speculative.decide(next, envelope.clone()).unwrap().unwrap();
                waiting.push_back((next, envelope, predicted));
                next += 1;
            }
            // The replica applies a random number of the waiting entries, sometimes all of them.
            for _ in 0..rng.below(waiting.len() + 1) {
                let (index, envelope, predicted) = waiting.pop_front().unwrap();
                let applied = store.apply(at(index), envelope).unwrap();
                refused += u32::from(applied.result.is_err());
                assert_eq!(applied, predicted, "entry {index}");
                if rng.below(3) == 0 {
                    store.publish().unwrap();
                }
            }
            store.publish().unwrap();
        }
    }
    assert!(refused > 100, "only {refused} were refused");
    assert!(kept > 100, "speculation continued over an advancing replica only {kept} times");
}

/// Set `OVERTAKING_SEED` to run other sequences.
#[test]
fn a_tenant_gets_the_same_outcomes_and_rows_without_the_entries_of_others() {
    let (mut compared, mut skipped) = (0, 0);
    for seed in rng::seeds("OVERTAKING_SEED", 2 * SEEDS) {
        println!("replay with OVERTAKING_SEED={seed}");
        let mut commands = Commands::new(seed);
        let folder = folder();
        let mut store = open(folder.path());
        store.apply(at(1), initialise()).unwrap();
        store.publish().unwrap();
        let mut next = 2;
        while next < COMMANDS {
            let due = store.reader().due(commands.now, commands.now.plus_ms(ERROR_MS), ALL).unwrap();
            let mut entries = Vec::new();
            let barrier = loop {
                let mut envelope = Envelope { version: VERSION_SUPPORTED, ..commands.next(&due) };
                if commands.rng.below(10) == 0 {
                    let other = tenant(commands.rng.one_of(&TENANTS));
                    let since = Revision(next + commands.rng.below(entries.len() + 1) as u64 - 1);
                    envelope.preconditions.push(Precondition::HoldingsSince(other, since));
                }
                if Extent::of(&envelope).is_none() {
                    break envelope;
                }
                entries.push(envelope);
            };
            let predicted = TENANTS.map(|name| overtake(&store, &tenant(name), &entries));
            let applied: Vec<_> =
                (next..).zip(entries).map(|(index, entry)| store.apply(at(index), entry).unwrap()).collect();
            store.publish().unwrap();
            let present = store.reader().present().unwrap();
            for (name, (outcomes, rows)) in TENANTS.into_iter().zip(predicted) {
                for name in [name, "system"] {
                    assert_eq!(contents(&rows, name), contents(&present, name), "{name} after entry {next}");
                }
                skipped += outcomes.iter().filter(|outcome| outcome.is_none()).count();
                for (early, real) in outcomes.into_iter().zip(&applied).filter_map(|(early, real)| Some((early?, real)))
                {
                    assert_eq!(
                        (early.revision, &early.result, early.change.at),
                        (real.revision, &real.result, real.change.at)
                    );
                    let exact = WriteSet::of_effects(real.change.revision, &real.change.effects);
                    assert!(
                        exact.is_none_or(|exact| exact.first_not_covered(&real.change.effects).is_none()),
                        "{real:?}"
                    );
                    compared += 1;
                }
            }
            next += applied.len() as u64;
            store.apply(at(next), barrier).unwrap();
            store.publish().unwrap();
            next += 1;
        }
    }
    assert!(compared > 2_000 && skipped > 2_000, "{compared} outcomes were compared, and {skipped} entries skipped");
}

/// Returns the outcomes of the entries that a tenant depends on, and the rows after them.
fn overtake(store: &Store, tenant: &TenantId, entries: &[Envelope]) -> (Vec<Option<Applied>>, LatestReader) {
    let mut filter = EntryFilter::new(tenant);
    'again: loop {
        let mut state = SpeculativeState::begin(&store.reader()).unwrap();
        let mut outcomes = Vec::new();
        for (index, entry) in (state.at() + 1..).zip(entries) {
            let extent = Extent::of(entry).unwrap();
            outcomes.push(match filter.select(Revision(index), &extent) {
                Selected::Restart => continue 'again,
                Selected::Skip => state.skip_stamped(index, extent.stamp).map(|()| None).unwrap(),
                Selected::Apply => Some(state.decide_within(index, entry.clone(), usize::MAX).unwrap().unwrap()),
            });
        }
        return (outcomes, state.reader().present().unwrap());
    }
}

fn contents(rows: &LatestReader, name: &str) -> String {
    let tenant = &tenant(name);
    let grants = rows.grants(tenant, &GrantFilter::default(), true, None, ALL).unwrap();
    let relationships = rows.relationships(tenant, &TupleFilter::default(), None, ALL).unwrap();
    format!("{:?} {grants:?} {relationships:?} {:?}", rows.revision(), rows.locks(tenant, None, ALL).unwrap())
}

#[test]
fn already_applied_entry_has_no_speculative_outcome() {
    let folder = folder();
    let mut store = open(folder.path());
    store.apply(at(1), initialise()).unwrap();
    store.publish().unwrap();
    let mut speculative = SpeculativeState::begin(&store.reader()).unwrap();
    let create = || envelope(&TenantId::system(), Command::CreateTenant(CreateTenant { id: tenant("t") }));
    store.apply(at(2), create()).unwrap();
    store.publish().unwrap();
    // Against the replica's current state the command would be refused, which is not its real outcome.
    assert_eq!(speculative.decide(2, create()).unwrap(), None);
    assert!(!speculative.is_ahead().unwrap());
}
