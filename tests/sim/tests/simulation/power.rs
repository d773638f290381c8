//! Power losses, and nodes that lag too far to catch up from the log.

use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_sim::fault::Fault;
use portcullis_sim::history::{Operation, Outcome};
use portcullis_sim::run::Run;
use portcullis_sim::world::Shape;

use crate::{follower, write};

#[test]
fn state_lost_in_a_power_loss_is_rebuilt_from_the_log() -> Result<()> {
    let mut lost = 0;
    for seed in 21..25 {
        let mut run = Run::new(seed, Shape::plain())?;
        run.form()?;
        let node = follower(&run);
        let other = run.world.shape.nodes().find(|other| *other != node).context("there are others")?;
        write(&mut run, other, 10)?;
        run.begin(Fault::Crash(node));
        let events = run.world.history().events;
        lost += events.iter().filter(|(_, event)| event.contains(portcullis_sim::fault::LOST)).count();
        run.end(Fault::Crash(node));
        run.until("it to start", Duration::from_secs(20), |world| world.hosts[&node].node().is_some())?;
        run.agree()?;
    }
    assert!(lost > 0, "no state has lost anything");
    Ok(())
}

/// The next leader's state predates the cluster version upgrade, and commands of the first version produce no audit
/// leaves.
#[test]
fn a_write_right_after_all_nodes_lose_their_state_has_an_audit_leaf() -> Result<()> {
    let mut run = Run::new(4_001, Shape::plain())?;
    run.form()?;
    for node in 1..=3 {
        run.begin(Fault::Crash(node));
        run.world.hosts[&node].lose_state()?;
    }
    // Without the third node, the new leader must wait out the old leases before it applies anything.
    (1..=2).for_each(|node| run.end(Fault::Crash(node)));
    run.until("one to start", Duration::from_secs(20), |world| world.hosts[&1].node().is_some())?;
    write(&mut run, 1, 1)?;
    run.end(Fault::Crash(3));
    run.agree().map(drop)
}

#[test]
fn a_lagging_node_is_sent_a_snapshot_and_serves_checks_from_it() -> Result<()> {
    let mut run = Run::new(31, Shape { snapshot_every: 10, ..Shape::plain() })?;
    run.form()?;
    let node = follower(&run);
    let other = run.world.shape.nodes().find(|other| *other != node).context("there are others")?;
    run.begin(Fault::Isolate(node));
    write(&mut run, other, 60)?;
    let revoked = run.world.new_grant();
    for asked in [Operation::Grant, Operation::Revoke] {
        assert_eq!(run.ask(other, revoked, asked)?.outcome, Outcome::Done);
    }
    assert_eq!(run.world.hosts[&node].snapshots(), 0);
    run.end(Fault::Isolate(node));
    run.until("a snapshot to be installed", Duration::from_secs(20), |world| world.hosts[&node].snapshots() > 0)?;
    run.until("a lease", Duration::from_secs(20), |world| {
        world.hosts[&node].node().is_some_and(|node| node.lease().epoch.is_some())
    })?;
    let answer = run.ask(node, revoked, Operation::Check)?;
    assert!(matches!(answer.outcome, Outcome::Deny(_)), "{answer}");
    run.agree()?;
    Ok(())
}
