//! Runs the evaluator's and the state machine's test scripts against a store.

use std::cell::RefCell;
use std::sync::Arc;

use portcullis_eval::memory::Fact;
use portcullis_eval::script::play;
use portcullis_machine::script::{self as machine_script, Machine};
use portcullis_machine::{Change, Effect, Fatal, Outcome, StoredSchema};
use portcullis_model::Tenant;

use super::*;
use crate::state::reads::Reads;
use crate::state::store::ApplyError;
use crate::state::tables::update_all;
use portcullis_machine::elevation::Put;

/// A store that script facts are written to. Scripts contain grants that no command could create, such as of a
/// nonexistent role, so facts are written directly as effects.
struct World {
    bench: Bench,
    known: usize,
}

impl World {
    fn new() -> Self {
        Self::within(u64::MAX)
    }

    /// Creates a fixture with a memory budget.
    fn within(memory_budget_bytes: u64) -> Self {
        let mut bench = Bench::within(memory_budget_bytes);
        let id = TenantId::default_tenant();
        apply_change(
            &mut bench,
            vec![
                Effect::ActiveVersion(portcullis_machine::VERSION_SUPPORTED),
                Effect::PutTenant(Tenant { id, created: Revision(1) }),
            ],
        );
        Self { bench, known: 0 }
    }

    /// Writes the new facts, and returns the view that is reloaded from the rows.
    fn load(&mut self, facts: &[Fact]) -> Arc<View> {
        let tenant = TenantId::default_tenant();
        let effects = facts[self.known..].iter().cloned().map(|fact| match fact {
            Fact::Role(role) => Effect::PutRole { tenant: tenant.clone(), role },
            Fact::Grant(grant) => Effect::PutGrant { tenant: tenant.clone(), grant },
            Fact::Tuple(tuple) => Effect::put(tenant.clone(), tuple),
            Fact::Lock(lock) => Effect::PutLock { tenant: tenant.clone(), lock },
            Fact::Deactivation(subject) => {
                let deactivation = portcullis_model::Deactivation { subject, ..crate::golden_tests::deactivation() };
                Effect::PutDeactivation { tenant: tenant.clone(), deactivation: Box::new(deactivation) }
            }
            Fact::Contract(subject, until) => {
                let external =
                    portcullis_model::External { subject, until, ..crate::golden_tests::elevation::external() };
                Effect::Elevation { tenant: tenant.clone(), put: Put::External(Box::new(external)) }
            }
            Fact::Risk(risk) => Effect::PutRisk { tenant: tenant.clone(), risk: Box::new(risk) },
            Fact::Schema(schema) => Effect::PutSchema {
                tenant: tenant.clone(),
                schema: Box::new(StoredSchema { text: schema.to_string(), written: Revision(1) }),
            },
        });
        self.known = facts.len();
        apply_change(&mut self.bench, effects.collect());
        let written = answers(&self.bench.store.reader().view());
        self.bench.reopen();
        let view = self.bench.store.reader().view().clone();
        assert_eq!(answers(&view), written, "the rows and the in-memory index diverged");
        view
    }
}

pub(super) fn apply_change(bench: &mut Bench, effects: Vec<Effect>) {
    let revision = Revision(bench.next);
    let Envelope { tenant, actor, reason, salt, metadata, command, .. } = create_tenant("t");
    let (result, repeats) = (Ok(Outcome::Done), None);
    let change = Change { revision, tenant, actor, reason, at: NOW, salt, metadata, command, result, repeats, effects };
    bench.store.write(at(bench.next), None, Some((&change, 1))).unwrap();
    update_all(bench.store.resident_mut(), &change.effects);
    bench.store.spill();
    bench.store.publish().unwrap();
    bench.next += 1;
}

impl Machine for Bench {
    type State = Reads;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        match self.store.apply(at(revision.0), envelope) {
            Ok(applied) => {
                requests::assert_listed(&self.store.reads);
                Ok(applied)
            }
            Err(ApplyError::Fatal(fatal)) => Err(fatal),
            Err(ApplyError::Store(error)) => panic!("{error}"),
        }
    }

    fn state(&self) -> &Reads {
        &self.store.reads
    }
}

#[test]
fn evaluator_scripts_give_the_same_results_over_a_store() {
    let here = TenantId::default_tenant();
    for (name, script) in scripts("eval") {
        let world = RefCell::new(World::new());
        let index = |facts: &[Fact]| {
            let view = world.borrow_mut().load(facts);
            view.resident.tenant(&here).unwrap().as_ref().clone()
        };
        same(&name, &script, play(&script, index));
    }
}

/// The same with all relationships spilled to disk.
#[test]
fn evaluator_scripts_give_the_same_results_when_spilled() {
    let here: &TenantId = Box::leak(Box::new(TenantId::default_tenant()));
    for (name, script) in scripts("eval") {
        let reading = |facts: &[Fact]| {
            let mut world = World::within(0);
            let loaded = world.load(facts);
            let mut resident = loaded.resident.clone();
            // A tenant without relationships is not spilled automatically.
            resident.spill(here);
            let view = View::published(resident, loaded.revision, &world.bench.store.reads);
            // Nothing owns the view that the script borrows, so it is leaked for the rest of the test.
            let view: &View = Box::leak(Box::new(view));
            let Some(Stored::Spilled(spilled)) = view.tenant(here) else { panic!("it was spilled") };
            spilled.read(None)
        };
        same(&name, &script, play(&script, reading));
    }
}

fn same<E: std::fmt::Display>(name: &str, script: &str, played: Result<String, E>) {
    let played = played.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(played == script, "{name} plays differently:\n{played}");
}

#[test]
fn machine_scripts_give_the_same_results_over_a_store() {
    for (name, script) in scripts("machine") {
        let played = machine_script::play(&script, Bench::empty).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(played == script, "{name} plays differently:\n{played}");
    }
}

/// Returns another crate's test scripts with their paths.
pub(super) fn scripts(of: &str) -> Vec<(String, String)> {
    let folder = format!("{}/../../engine/{of}/testscripts", env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {folder}");
    paths.iter().map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap())).collect()
}
