//! Runs random histories of generated commands on the in-memory state.

use portcullis_model::{ClusterId, NodeId, Revision, TenantId};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, RngSeed, TestRunner};

use crate::command::{CreateRole, CreateTenant, Initialise, WriteSchema};
use crate::generator::{Commands, ERROR_MS, NOW, ROLES, SCHEMAS, TENANTS};
use crate::memory::Memory;
use crate::script::Machine;
use crate::{Applied, Command, Envelope, Precondition, Stamp, State, Target, VERSION_SUPPORTED};

/// The number of random commands in a history.
const LENGTH: usize = 120;

/// One command of a history, with the states before and after it.
pub(super) struct Moment<'a> {
    pub(super) before: &'a Memory,
    pub(super) envelope: &'a Envelope,
    pub(super) applied: &'a Applied,
    pub(super) after: &'a Memory,
}

/// Generates the seed of a history.
pub(super) fn history() -> impl Strategy<Value = u64> {
    any::<u64>().no_shrink()
}

/// Runs a history from an empty state, calls `look` after each command, and returns the final state.
pub(super) fn walk(
    seed: u64,
    mut look: impl FnMut(&Moment<'_>) -> Result<(), TestCaseError>,
) -> Result<Memory, TestCaseError> {
    let (mut state, mut commands) = (Memory::default(), Commands::new(seed));
    let mut first = first_commands().into_iter();
    for revision in (1..).map(Revision).take(first.len() + LENGTH) {
        let mut envelope = match first.next() {
            Some(envelope) => commands.converted(envelope),
            None => commands.next(&state.due(commands.now, commands.now.plus_ms(ERROR_MS))),
        };
        // The other envelopes keep their random revisions, as after a concurrent change.
        if revision.0 % 4 > 0 {
            correct_revisions(&mut envelope, &state);
        }
        let before = state.clone();
        let applied = Machine::apply(&mut state, revision, envelope.clone()).unwrap();
        look(&Moment { before: &before, envelope: &envelope, applied: &applied, after: &state })?;
    }
    Ok(state)
}

/// Creates the cluster, and most of the tenants and roles that the generator names.
fn first_commands() -> Vec<Envelope> {
    let envelope = |tenant: &str, command| Envelope {
        version: VERSION_SUPPORTED,
        tenant: tenant.parse().unwrap(),
        actor: super::admin(),
        reason: None,
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp { reading_ms: NOW.0, error_ms: ERROR_MS },
        salt: [7; 16],
        metadata: None,
        command,
    };
    let initialise = Command::Initialise(Initialise { cluster: ClusterId([1; 16]), node: NodeId(1) });
    let mut first = vec![envelope("system", initialise)];
    for id in ["t", "t1"] {
        first.push(envelope("system", Command::CreateTenant(CreateTenant { id: TenantId::new(id).unwrap() })));
    }
    first.push(envelope("t", Command::WriteSchema(WriteSchema { text: SCHEMAS[0].to_owned() })));
    for tenant in &TENANTS[..4] {
        for id in &ROLES[..3] {
            let (id, permissions) = (id.parse().unwrap(), ["document#view".parse().unwrap()].into());
            first.push(envelope(tenant, Command::CreateRole(CreateRole { id, permissions, inherits: [].into() })));
        }
    }
    first
}

/// Puts the state's revisions where the generator could only guess them.
fn correct_revisions(envelope: &mut Envelope, state: &Memory) {
    for precondition in &mut envelope.preconditions {
        let Precondition::At(target, at) = precondition else { continue };
        let modified = match target {
            Target::Role(id) => state.role(&envelope.tenant, id).unwrap().map(|role| role.modified),
            Target::Grant(id) => state.grant(&envelope.tenant, id).unwrap().map(|grant| grant.modified),
            Target::Relationship(_) | Target::Tuples(_) => None,
        };
        *at = modified.unwrap_or(*at);
    }
    let Command::NoteDeliveries(note) = &mut envelope.command else { return };
    for ((tenant, id), deliveries) in &mut note.webhooks {
        if let Some(webhook) = state.webhook(tenant, id).unwrap() {
            deliveries.created = webhook.created;
        }
    }
}

/// Returns a deterministic runner. A failure prints its case; set `PROPTEST_SEED` to generate different ones.
pub(crate) fn runner(cases: u32) -> TestRunner {
    let seed = std::env::var("PROPTEST_SEED").map_or(7, |seed| seed.parse().expect("a number"));
    println!("replay with PROPTEST_SEED={seed}");
    TestRunner::new(Config {
        cases,
        failure_persistence: None,
        rng_algorithm: RngAlgorithm::ChaCha,
        rng_seed: RngSeed::Fixed(seed),
        ..Config::default()
    })
}
