//! Leaders that crash, transfer leadership or are removed at moments when the successor has no spare voter.

use std::time::Duration;

use anyhow::Result;
use portcullis_fault::Point;
use portcullis_model::NodeId;
use portcullis_sim::failpoints::FailpointAction;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::{Operation, Outcome};
use portcullis_sim::host::Order;
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::{Shape, World};

use crate::{KEY, never_allows, write};

/// The simulated timeout for each wait.
const PATIENCE: Duration = Duration::from_secs(20);

/// Forms a cluster with node 1 as the leader.
fn formed(seed: u64, shape: Shape) -> Result<Run> {
    let mut run = Run::new(seed, shape)?;
    run.form()?;
    assert_eq!(leader(&run.world), Some(1));
    Ok(run)
}

fn members(world: &World, seen_by: u64) -> Vec<u64> {
    let nodes = world.hosts[&seen_by].node().map(|node| node.group_status().nodes);
    nodes.into_iter().flatten().map(|member| member.id.0).collect()
}

/// The scenario that seed 7884 found.
#[test]
fn a_new_leader_sends_the_snapshot_that_its_majority_needs() -> Result<()> {
    let mut run = formed(7_884, Shape { learners: 1, snapshot_every: 10, ..Shape::plain() })?;
    run.begin(Fault::Crash(3));
    write(&mut run, 1, 60)?;
    let visible = |world: &World| world.hosts[&2].node().map(|node| node.visible().0);
    run.until("node 2 to publish the writes", PATIENCE, |world| visible(world) >= world.written().into_iter().max())?;
    let before = visible(&run.world);

    // The learner's lease keeps a committed revocation from becoming visible.
    run.begin(Fault::Crash(4));
    run.world.hosts[&1].order(Order::Ask(KEY, Operation::Revoke));
    run.pass(Duration::from_millis(300))?;
    run.begin(Fault::Crash(1));
    run.end(Fault::Crash(3));
    run.until("a snapshot to be installed", PATIENCE, |world| world.hosts[&3].snapshots() > 0)?;
    assert_eq!(visible(&run.world), before, "the revocation has not been declared visible");
    assert_eq!(run.world.hosts[&2].node().and_then(|node| node.group_status().applied), before);

    write(&mut run, 3, 1)?;
    never_allows(&mut run, 2, 1)?;
    run.end(Fault::Crash(1));
    run.end(Fault::Crash(4));
    run.agree().map(drop)
}

#[test]
fn a_leader_is_removed_by_one_request() -> Result<()> {
    for voters in [2, 3] {
        let mut run = formed(41, Shape { voters, ..Shape::plain() })?;
        run.begin(Fault::Remove(1));
        run.until("it to be gone", PATIENCE, |world| !members(world, 2).contains(&1))?;
        write(&mut run, 2, 1)?;
    }
    Ok(())
}

/// That voter has the longest log, so no other node can be elected.
#[test]
fn a_voter_whose_removal_was_interrupted_can_lead() -> Result<()> {
    let mut run = formed(42, Shape::plain())?;
    let dies = Fault::At(1, Point::MembershipBeforeRemoval, FailpointAction::Die, 0);
    run.begin(dies);
    run.world.remove(3);
    run.world.hosts[&1].order(Order::Remove(3));
    let is_retired =
        |world: &World| world.hosts[&2].node().is_some_and(|node| node.is_retired(NodeId(3)).is_ok_and(|is| is));
    run.until("its id to be retired", PATIENCE, |world| is_retired(world))?;
    run.begin(Fault::Split(1, 2));
    let key = run.world.new_grant();
    run.world.hosts[&1].order(Order::Ask(key, Operation::Grant));
    run.until("the leader to die", PATIENCE, |world| world.hosts[&1].trap.is_dead())?;
    run.until("node 3 to lead", PATIENCE, |world| leader(world) == Some(3))?;
    write(&mut run, 2, 1)?;
    assert!(matches!(run.ask(2, key, Operation::Check)?.outcome, Outcome::Allow(_)));
    Ok(())
}

#[test]
fn leadership_is_handed_over_once_a_majority_votes() -> Result<()> {
    let mut run = formed(43, Shape { voters: 5, ..Shape::plain() })?;
    let term = |world: &World| world.hosts[&2].node().map(|node| node.group_status().term);
    let before = term(&run.world);
    for node in 3..=5 {
        run.begin(Fault::Crash(node));
        run.end(Fault::Crash(node));
    }
    run.world.hosts[&1].order(Order::Transfer(Some(2)));
    run.until("node 2 to lead", PATIENCE, |world| leader(world) == Some(2))?;
    assert_eq!(term(&run.world), before.map(|term| term + 1), "no election is lost");
    Ok(())
}
