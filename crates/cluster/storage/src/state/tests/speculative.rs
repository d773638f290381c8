//! Tests that speculative apply matches the real apply.

use super::commands::*;
use super::*;
use crate::rng::{self, TestRng};
use crate::state::SpeculativeState;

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
