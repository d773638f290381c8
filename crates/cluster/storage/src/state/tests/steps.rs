//! Compares the classifier of updates, and every revision of a change that is made in steps, with the evaluator.

mod scenario;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::command::DeleteTuples;
use portcullis_machine::outcome::Deleted;
use portcullis_machine::script::{Machine, play};
use portcullis_machine::{Fatal, Impact, Output, State, VERSION_SUPPORTED, old_rules};
use portcullis_model::{GrantFilter, Tuple, TupleFilter};

use super::commands::stores::model_id;
use super::*;
use crate::rng::{self, TestRng};
use crate::state::reads::Reads;
use scenario::Scenario;

const SEEDS: u64 = 300;
/// A time between the two expirations that a scenario uses.
const LATER: Timestamp = Timestamp(3_630_000_000_000);
const FILTERS: [&str; 9] =
    ["*", "doc", "doc:a", "group", "group:a#member", "*#parent", "*@user:a", "*@user:**", "*@folder:**"];

/// The allowed checks, each with its model and time.
type Allowed = BTreeSet<([&'static str; 3], usize, Timestamp)>;

/// A new tenant with a scenario.
struct World<'a> {
    bench: &'a mut Bench,
    tenant: TenantId,
    scenario: Scenario,
    rng: TestRng,
}

#[test]
fn updates_do_only_what_their_class_says_and_end_as_one_write_would() {
    let mut bench = Bench::new();
    bench.raise_version();
    let mut effective = BTreeMap::<Impact, u64>::new();
    for seed in rng::seeds("STEPS_SEED", SEEDS) {
        let mut atomic = World::new(&mut bench, seed);
        let updates = atomic.draw_updates();
        atomic.write(&updates);
        let expected = (atomic.allowed(), atomic.live_grants());

        let mut world = World::new(&mut bench, seed);
        let impacts = world.bench.store.reader().classify(&world.tenant, &updates).unwrap();
        let mut before = world.allowed();
        for impact in [Impact::None, Impact::Takes, Impact::Both, Impact::Gives] {
            let class = updates.iter().zip(&impacts).filter(|(_, its)| **its == impact);
            let class: Vec<Update> = class.map(|(update, _)| update.clone()).collect();
            for step in class.chunks(if impact == Impact::Both { usize::MAX } else { 1 }) {
                world.write(step);
                let after = world.allowed();
                let is_right = match impact {
                    Impact::None => after == before,
                    Impact::Takes => after.is_subset(&before),
                    Impact::Gives => after.is_superset(&before),
                    Impact::Both => true,
                };
                assert!(is_right, "STEPS_SEED={seed}: {impact:?} {step:?} in {:?}", world.scenario);
                *effective.entry(impact).or_default() += u64::from(after != before);
                before = after;
            }
        }
        assert_eq!((before, world.live_grants()), expected, "STEPS_SEED={seed}: {:?}", world.scenario);
    }
    for impact in [Impact::Takes, Impact::Both, Impact::Gives] {
        assert!(effective[&impact] > SEEDS / 4, "few updates changed a decision: {effective:?}");
    }
}

#[test]
fn no_step_of_a_deletion_allows_what_neither_end_state_allows() {
    assert_eq!(first_unsafe_deletion(VERSION_SUPPORTED), None);
}

#[test]
fn the_unsafe_steps_of_version_11_are_found() {
    assert_ne!(first_unsafe_deletion(old_rules::SAFE_STEPS - 1), None);
}

fn first_unsafe_deletion(version: u32) -> Option<String> {
    let mut bench = Bench::new();
    bench.raise_version();
    for seed in rng::seeds("STEPS_SEED", SEEDS) {
        let mut world = World::new(&mut bench, seed);
        let stored: Vec<Update> = world.tuples().into_iter().map(Update::touch).collect();
        for _ in 0..3 {
            let filter: TupleFilter = world.rng.one_of(&FILTERS).parse().unwrap();
            let mut kept = world.tuples();
            kept.retain(|tuple| !filter.matches(&tuple.relationship));
            let delete = DeleteTuples { filter, max: world.rng.one_of(&[1, 1, 3]), partly: true };
            let first = world.allowed();
            let mut between = Allowed::new();
            loop {
                let step = Envelope { version, ..envelope(&world.tenant, Command::DeleteTuples(delete.clone())) };
                let Deleted { deleted, more } = Deleted::from_outcome(world.bench.apply(step).result.unwrap()).unwrap();
                assert_eq!(more, world.tuples() != kept, "STEPS_SEED={seed}");
                if !more {
                    break;
                }
                assert!(deleted >= delete.max, "STEPS_SEED={seed}");
                between.extend(world.allowed());
            }
            let wrong = &(&between - &first) - &world.allowed();
            if !wrong.is_empty() {
                return Some(format!("STEPS_SEED={seed}: {} allowed {wrong:?} in {:?}", delete.filter, world.scenario));
            }
            world.write(&stored);
        }
    }
    None
}

impl<'a> World<'a> {
    fn new(bench: &'a mut Bench, seed: u64) -> Self {
        let mut rng = TestRng(seed);
        let scenario = Scenario::draw(&mut |max| rng.below(max));
        let id = tenant(&format!("t{}", bench.next));
        let create = if scenario.is_store { format!("create-store {id} name") } else { format!("create-tenant {id}") };
        let mut setup = vec![format!("in system\n{create}\nin {id}")];
        for (number, schema) in scenario.schemas.iter().enumerate() {
            let verb = if scenario.is_store { format!("write-model {number}") } else { "write-schema".to_owned() };
            setup.push(format!("{verb} {schema}"));
        }
        setup.push("create-role r doc#view".to_owned());
        setup
            .extend(scenario.grants.iter().enumerate().map(|(n, (who, on))| format!("create-grant g{n} {who} r {on}")));
        setup.extend(scenario.eligible.map(|who| format!("strict yes create-entitlement e r doc:a {who}")));
        setup.extend(scenario.locks.iter().enumerate().map(|(n, target)| format!("create-lock l{n} {target}")));
        let mut world = Self { bench, tenant: id, scenario, rng };
        let played = world.play(&setup.join("\n"));
        assert!(!played.contains("REFUSED"), "STEPS_SEED={seed}: {played}");
        let updates = world.draw_updates();
        world.write(&updates);
        // Only those who are eligible get a grant.
        world.play("as user:a\nrequest a e user:a r doc:a\nas user:b\nrequest b e user:b r doc:a");
        world
    }

    fn play(&mut self, lines: &str) -> String {
        let script = format!("clock {NOW} {ERROR_MS}\nin {}\n{lines}", self.tenant);
        play(&script, move || self).unwrap()
    }

    /// Returns updates that replace the stored relationships with other random ones.
    fn draw_updates(&mut self) -> Vec<Update> {
        let wanted = self.scenario.tuples(&mut |max| self.rng.below(max));
        let deletions = self.tuples().into_iter().map(|tuple| Update::Delete(tuple.relationship));
        let all = deletions.chain(wanted.iter().map(|text| Update::touch(text.parse().unwrap())));
        let last: BTreeMap<_, _> = all.map(|update| (update.relationship().clone(), update)).collect();
        last.into_values().collect()
    }

    fn write(&mut self, updates: &[Update]) {
        let mut sent = Vec::new();
        for update in updates {
            // Only an import's update can write what an older model allows.
            let imported = match update {
                Update::Touch(relationship) if self.scenario.is_store => Box::new(Tuple::from(relationship.clone())),
                Update::TouchQualified(tuple) if self.scenario.is_store => tuple.clone(),
                _ => {
                    sent.push(update.clone());
                    continue;
                }
            };
            sent.extend([Update::Delete(update.relationship().clone()), Update::CreateIfAbsent(imported)]);
        }
        self.bench.done(Envelope { version: VERSION_SUPPORTED, ..write(&self.tenant, sent) });
    }

    fn tuples(&self) -> Vec<Tuple> {
        self.bench.store.reads.tuples_where(&self.tenant, &TupleFilter::default(), 1_000, &|_| true).unwrap()
    }

    fn live_grants(&self) -> usize {
        State::live_grants(&self.bench.store.reads, &self.tenant, &GrantFilter::default(), 1_000).unwrap().len()
    }

    fn allowed(&self) -> Allowed {
        let view = self.bench.store.reader().view().clone();
        let index = view.resident.tenant(&self.tenant).unwrap();
        let mut allowed = Allowed::new();
        for model in 0..self.scenario.schemas.len().max(1) {
            let mut overlay = TenantOverlay::default();
            if self.scenario.is_store {
                overlay.pin(index.model(Some(&model_id(model))).unwrap().1);
            }
            let snapshot = index.with_overlay(&overlay);
            for question in self.scenario.questions() {
                let query = Query {
                    subject: &question[0].parse().unwrap(),
                    permission: &question[1].parse().unwrap(),
                    resource: &question[2].parse().unwrap(),
                };
                for reading in [NOW, LATER] {
                    let clock = Some(Clock { reading, error_ms: ERROR_MS });
                    if check(&snapshot, query, clock, &Budget::new(&in_time)).unwrap().bounds.lower {
                        allowed.insert((question, model, reading));
                    }
                }
            }
        }
        allowed
    }
}

impl Machine for &mut World<'_> {
    type State = Reads;

    fn apply(&mut self, _: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        Ok(Bench::apply(self.bench, envelope))
    }

    fn state(&self) -> &Reads {
        &self.bench.store.reads
    }
}
