//! Reconciles random tenants in small writes, and asks the evaluator about every revision on the way.

#[path = "../../../../cluster/storage/src/state/tests/steps/scenario.rs"]
mod scenario;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_eval::{Budget, Query, check};
use portcullis_machine::memory::Memory;
use portcullis_machine::script::{Machine, play};
use portcullis_machine::{Applied, Classifier, Envelope, Fatal, VERSION_SUPPORTED};
use portcullis_model::{Clock, Relationship, Revision, Timestamp, Tuple};
use portcullis_storage::resident::{IndexedSnapshot, TenantOverlay};
use portcullis_storage::state::View;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::command::configuration::sandbox::Sandbox;
use scenario::Scenario;

const SEEDS: u64 = 500;
const NOW: Timestamp = Timestamp(1_800_000_000_000);
const TENANT: &str = "acme";
const SINGLE: Limit = Limit { updates: 1, bytes: usize::MAX };

/// A fault that the test must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    IgnoresOlderModels,
    IgnoresStrictEntitlements,
    IgnoresLocks,
    /// What both gives and takes is split like the rest.
    SplitsBoth,
}

#[test]
fn no_revision_allows_what_neither_end_allows_and_the_end_is_that_of_one_write() {
    assert_eq!(first_violation(None), None);
}

#[test]
fn plans_that_overlook_a_rule_are_found() {
    for mutant in
        [Mutant::IgnoresOlderModels, Mutant::IgnoresStrictEntitlements, Mutant::IgnoresLocks, Mutant::SplitsBoth]
    {
        assert!(first_violation(Some(mutant)).is_some(), "{mutant:?}");
    }
}

#[test]
fn what_fits_is_one_write_and_what_cannot_be_ordered_is_refused() {
    let updates =
        ["a", "b", "c", "d"].map(|user| Update::Touch(format!("group:g#member@user:{user}").parse().unwrap()));
    let impacts = [Impact::Gives, Impact::Both, Impact::Takes, Impact::Both];
    let request =
        v1::WriteRelationshipsRequest { updates: updates.iter().map(wire_update).collect(), ..Default::default() };
    let size = request.encoded_len();
    let within = |bytes| order(&updates, &impacts, Limit { updates: usize::MAX, bytes }, SINGLE);
    assert_eq!(within(size).unwrap(), [[2, 1, 3, 0]]);
    assert_eq!(within(size - 1).unwrap(), [vec![2], vec![1, 3], vec![0]]);
    assert!(within(size / 2 - 1).unwrap_err().to_string().starts_with("2 changes, such as `group:g#member@user:b`"));
}

fn first_violation(mutant: Option<Mutant>) -> Option<String> {
    let empty = World::empty();
    let tenant = TENANT.parse().unwrap();
    let mut long_runs = 0;
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let below = &mut |max: usize| random.random_range(0..max);
        let scenario = Scenario::draw(below);
        let [old, new] = [(); 2].map(|()| scenario.tuples(below));
        let mut world = empty.with(&scenario, None);
        world.write(&difference(&[], &old));
        // Only those who are eligible get a grant.
        world.play("as user:a\nrequest a e user:a r doc:a\nas user:b\nrequest b e user:b r doc:a");

        let updates = difference(&old, &new);
        let mut seen = empty.with(&scenario, mutant);
        // Only then does the classifier read relationships. A mutant's models may not allow them.
        if scenario.schemas.is_empty() {
            seen.write(&difference(&[], &old));
        }
        let classifier = Classifier::of(&seen.state, &tenant).unwrap();
        let impacts: Vec<Impact> =
            updates.iter().map(|one| classifier.classify(&world.state, &tenant, one).unwrap()).collect();
        let max = Limit { updates: impacts.iter().filter(|impact| **impact == Impact::Both).count().max(1), ..SINGLE };
        let mut writes = order(&updates, &impacts, max, SINGLE).unwrap();
        if mutant == Some(Mutant::SplitsBoth) {
            writes = SINGLE.split(&updates, writes.concat());
        }
        long_runs += u64::from(writes.len() > 2);

        let mut atomic = world.clone();
        atomic.write(&updates);
        let either = &world.allowed(&scenario) | &atomic.allowed(&scenario);
        for write in writes {
            let write: Vec<Update> = write.into_iter().map(|at| updates[at].clone()).collect();
            world.write(&write);
            let wrong = &world.allowed(&scenario) - &either;
            if !wrong.is_empty() {
                return Some(format!("seed {seed}: {wrong:?} after {write:?} in {scenario:?}"));
            }
        }
        let end = |world: &mut World| (world.allowed(&scenario), world.play("show live role r"));
        if end(&mut world) != end(&mut atomic) {
            return Some(format!("seed {seed}: the end differs from that of one write in {scenario:?}"));
        }
    }
    assert!(long_runs > SEEDS / 2, "only {long_runs} runs had several writes");
    None
}

fn difference(old: &[String], new: &[String]) -> Vec<Update> {
    let tuple = |text: &String| text.parse::<Tuple>().unwrap();
    let gone = old.iter().filter(|text| !new.contains(text)).map(|text| Update::Delete(tuple(text).relationship));
    let added = new.iter().filter(|text| !old.contains(text)).map(|text| Update::touch(tuple(text)));
    let last: BTreeMap<Relationship, Update> = gone.chain(added).map(|one| (one.relationship().clone(), one)).collect();
    last.into_values().collect()
}

/// The state machine, with the index that checks read.
#[derive(Clone)]
struct World {
    state: Memory,
    view: Arc<View>,
    /// What the next `write-relationships` of a script writes.
    updates: Vec<Update>,
}

impl World {
    fn empty() -> Self {
        let sandbox = Sandbox::new(Vec::new(), NOW).unwrap();
        let view = Arc::clone(&sandbox.reader().view());
        let mut world = Self { state: Memory::default(), view, updates: Vec::new() };
        world.play(&format!("in system\ninitialise {:032} 1\nraise-version {VERSION_SUPPORTED}", 0));
        world
    }

    /// Adds the scenario's tenant without relationships, and without what the mutant overlooks.
    fn with(&self, scenario: &Scenario, mutant: Option<Mutant>) -> Self {
        let create =
            if scenario.is_store { format!("create-store {TENANT} name") } else { format!("create-tenant {TENANT}") };
        let mut lines = vec![format!("in system\n{create}\nin {TENANT}")];
        let skipped =
            if mutant == Some(Mutant::IgnoresOlderModels) { scenario.schemas.len().saturating_sub(1) } else { 0 };
        for (number, schema) in scenario.schemas.iter().enumerate().skip(skipped) {
            let verb = if scenario.is_store { format!("write-model {number}") } else { "write-schema".to_owned() };
            lines.push(format!("{verb} {schema}"));
        }
        lines.push("create-role r doc#view".to_owned());
        lines
            .extend(scenario.grants.iter().enumerate().map(|(n, (who, on))| format!("create-grant g{n} {who} r {on}")));
        if mutant != Some(Mutant::IgnoresStrictEntitlements) {
            lines.extend(scenario.eligible.map(|who| format!("strict yes create-entitlement e r doc:a {who}")));
        }
        if mutant != Some(Mutant::IgnoresLocks) {
            lines.extend(scenario.locks.iter().enumerate().map(|(n, target)| format!("create-lock l{n} {target}")));
        }
        let mut world = self.clone();
        let played = world.play(&lines.join("\n"));
        assert!(!played.contains("REFUSED"), "{played}");
        world
    }

    fn write(&mut self, updates: &[Update]) {
        for update in updates {
            self.updates.push(Update::Delete(update.relationship().clone()));
            // Unlike a touch, this can write what only an older model allows.
            if !matches!(update, Update::Delete(_)) {
                self.updates.push(Update::CreateIfAbsent(Box::new(wire_update(update).relationship.parse().unwrap())));
            }
        }
        let played = self.play("write-relationships touch");
        assert!(!played.contains("REFUSED"), "{played}");
    }

    fn play(&mut self, lines: &str) -> String {
        play(&format!("clock {NOW} 0\nin {TENANT}\n{lines}"), move || self).unwrap()
    }

    /// Returns the allowed checks, each with its model.
    fn allowed(&self, scenario: &Scenario) -> BTreeSet<([&'static str; 3], usize)> {
        let index = self.view.resident.tenant(&TENANT.parse().unwrap()).unwrap();
        let mut allowed = BTreeSet::new();
        for model in 0..scenario.schemas.len().max(1) {
            let mut overlay = TenantOverlay::default();
            if scenario.is_store {
                overlay.pin(index.model(Some(&format!("{model:026}").parse().unwrap())).unwrap().1);
            }
            let snapshot = index.with_overlay(&overlay);
            for question in scenario.questions() {
                let query = Query {
                    subject: &question[0].parse().unwrap(),
                    permission: &question[1].parse().unwrap(),
                    resource: &question[2].parse().unwrap(),
                };
                let clock = Some(Clock { reading: NOW, error_ms: 0 });
                if check(&snapshot, query, clock, &Budget::new(&|| false)).unwrap().bounds.lower {
                    allowed.insert((question, model));
                }
            }
        }
        allowed
    }
}

impl Machine for &mut World {
    type State = Memory;

    fn apply(&mut self, _: Revision, mut envelope: Envelope) -> Result<Applied, Fatal> {
        if let Command::WriteRelationships(write) = &mut envelope.command {
            write.updates = std::mem::take(&mut self.updates);
        }
        let revision = Revision(self.view.revision.0 + 1);
        let applied = Machine::apply(&mut self.state, revision, envelope)?;
        let tenant: TenantId = TENANT.parse().unwrap();
        let effects = applied.change.effects.iter().filter(|effect| effect.describe().tenant == Some(&tenant));
        self.view = Arc::new(self.view.after(&TenantId::default_tenant(), effects, revision).unwrap());
        Ok(applied)
    }

    fn state(&self) -> &Memory {
        &self.state
    }
}
