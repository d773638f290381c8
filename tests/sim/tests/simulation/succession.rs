//! Leaders that die, hand over or are removed, at moments at which the next one has no help to spare.

use std::time::Duration;

use anyhow::Result;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::Asked;
use portcullis_sim::host::Order;
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::{Shape, World};

use crate::{KEY, never_allows, write};

/// How long anything may take, simulated.
const PATIENCE: Duration = Duration::from_secs(20);

/// A cluster that node 1 leads.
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

/// What seed 7884 came upon.
#[test]
fn a_new_leader_sends_the_snapshot_that_its_majority_needs() -> Result<()> {
    let mut run = formed(7_884, Shape { learners: 1, snapshot_every: 10, ..Shape::plain() })?;
    run.begin(Fault::Crash(3));
    write(&mut run, 1, 60)?;
    let shown = |world: &World| world.hosts[&2].node().map(|node| node.visible().0);
    run.until("node 2 to show them", PATIENCE, |world| shown(world) >= world.written().into_iter().max())?;
    let before = shown(&run.world);

    // The lease of the learner keeps a revocation that is committed from becoming visible.
    run.begin(Fault::Crash(4));
    run.world.hosts[&1].order(Order::Ask(KEY, Asked::Revoke));
    run.pass(Duration::from_millis(300))?;
    run.begin(Fault::Crash(1));
    run.end(Fault::Crash(3));
    run.until("a snapshot to be installed", PATIENCE, |world| world.hosts[&3].snapshots() > 0)?;
    assert_eq!(shown(&run.world), before, "nobody has declared the revocation");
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
