//! Simulation tests with scripted faults, and tests that a seed replays a run.

mod clocks;
mod commits;
mod guards;
mod liveness;
mod messages;
mod power;
mod regions;
mod replay;
mod shards;
mod slow_links;
mod stalls;
mod succession;

use anyhow::Result;
use portcullis_lease::{Fault, Faults};
use portcullis_sim::history::{Key, Operation, Outcome};
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::Shape;

/// The grant that the tests check.
const KEY: Key = Key(1);

/// Starts three voters that hold leases, with a grant that each of them allows.
fn granted(seed: u64) -> Result<Run> {
    let mut run = Run::new(seed, Shape::plain())?;
    run.form()?;
    assert_eq!(run.ask(1, KEY, Operation::Grant)?.outcome, Outcome::Done);
    for node in 1..=3 {
        let answer = run.ask(node, KEY, Operation::Check)?;
        assert!(matches!(answer.outcome, Outcome::Allow(_)), "{answer}");
    }
    Ok(run)
}

/// Checks that a scenario passes, and that it fails with a mutant.
fn needs(mutant: Fault, failure: &str, scenario: impl Fn(Faults) -> Result<()>) -> Result<()> {
    scenario(Faults::default())?;
    let error = scenario(Faults::plant(mutant)).expect_err("the mutant passes");
    assert!(error.to_string().contains(failure), "{error}");
    Ok(())
}

/// Returns a node that is not the leader.
fn follower(run: &Run) -> u64 {
    let leader = leader(&run.world);
    run.world.shape.nodes().find(|node| Some(*node) != leader).expect("INVARIANT: only one of three leads")
}

/// Performs `count` writes through a node.
fn write(run: &mut Run, node: u64, count: usize) -> Result<()> {
    for _ in 0..count {
        let key = run.world.new_grant();
        assert_eq!(run.ask(node, key, Operation::Grant)?.outcome, Outcome::Done);
    }
    Ok(())
}

/// Checks on `node` repeatedly for some simulated seconds. It must never allow, and the history must be valid.
fn never_allows(run: &mut Run, node: u64, seconds: u64) -> Result<()> {
    let end = run.sim.elapsed() + std::time::Duration::from_secs(seconds);
    while run.sim.elapsed() < end {
        let answer = run.ask(node, KEY, Operation::Check)?;
        assert!(!matches!(answer.outcome, Outcome::Allow(_)), "{answer}");
    }
    assert_eq!(portcullis_sim::check::check(&run.world.history()).0, []);
    Ok(())
}
