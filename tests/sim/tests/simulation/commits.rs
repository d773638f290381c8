//! Tests that followers learn of commits from `Visible` messages.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use portcullis_consensus::{LeaseStatus, Timing};
use portcullis_fault::Point;
use portcullis_lease::Fault as Mutant;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::Operation;
use portcullis_sim::host::Order;
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::Shape;

use crate::{needs, write};

const LEADER: u64 = 1;
const FOLLOWER: u64 = 3;
const LEARNER: u64 = 4;
const WRITES: u64 = 30;
/// Enough for a message to arrive, and much less than the interval between heartbeats.
const DELIVERY: Duration = Duration::from_millis(10);
/// Longer than a lease and an election.
const SETTLING: Duration = Duration::from_secs(6);

#[test]
fn a_lone_write_takes_one_append() -> Result<()> {
    let (appends, heartbeats_max) = appends_for_lone_writes()?;
    assert!(heartbeats_max < WRITES / 2);
    assert!(appends.iter().all(|count| *count <= WRITES + heartbeats_max), "{appends:?}");
    Ok(())
}

#[test]
fn an_entry_that_arrives_after_its_declaration_is_applied_at_once() -> Result<()> {
    let mut run = start(Shape::plain())?;
    run.begin(Fault::Unroster(LEARNER));
    run.pass(SETTLING)?;
    for _ in 0..WRITES {
        let arrival = run.world.now() + 4 * DELIVERY;
        run.world.hosts[&LEARNER].trap.hold_until(Point::TransportAppendReceived, arrival);
        write(&mut run, LEADER, 1)?;
        run.pass(DELIVERY)?;
        let status = lease_status(&run, LEARNER)?;
        assert!(status.visible > status.registered, "the declaration has not arrived first");
        run.pass(arrival.saturating_sub(run.world.now()) + DELIVERY)?;
        assert_eq!(published(&run, LEARNER)?, status.visible);
    }
    Ok(())
}

#[test]
fn a_declaration_commits_no_entry_of_a_deposed_leader() -> Result<()> {
    needs(Mutant::CommitUnmatched, "node 4 failed: its state differs", |faults| {
        let mut run = start(Shape { faults, ..Shape::plain() })?;
        let committed = published(&run, LEARNER)?;
        let splits = [2, 3].map(|voter| Fault::Split(LEADER, voter));
        for split in splits {
            run.begin(split);
        }
        run.world.hosts[&LEADER].order(Order::Ask(run.world.new_grant(), Operation::Grant));
        run.pass(5 * DELIVERY)?;
        ensure!(lease_status(&run, LEARNER)?.registered > committed, "the learner lacks the entry");

        // The learner gets the next leader's declarations, but not its entries.
        run.world.hosts[&LEARNER].trap.hold_until(Point::TransportAppendReceived, run.world.now() + 2 * SETTLING);
        run.pass(SETTLING)?;
        let next = leader(&run.world).context("there is no leader")?;
        write(&mut run, next, 1)?;
        run.pass(DELIVERY)?;
        ensure!(lease_status(&run, LEARNER)?.visible > committed, "the learner lacks the declaration");
        ensure!(published(&run, LEARNER)? == committed, "the learner has applied an entry that was never committed");

        for split in splits {
            run.end(split);
        }
        run.agree().map(drop)
    })
}

/// Returns the appends that a follower and a learner receive, and how many of them can be heartbeats.
fn appends_for_lone_writes() -> Result<([u64; 2], u64)> {
    let mut run = start(Shape::plain())?;
    let received = |run: &Run| {
        [FOLLOWER, LEARNER]
            .map(|node| run.world.hosts[&node].trap.counts().count(Point::TransportAppendReceived).passed)
    };
    let before = received(&run);
    let began = run.world.now();
    for _ in 0..WRITES {
        write(&mut run, LEADER, 1)?;
        let written = published(&run, LEADER)?;
        run.pass(DELIVERY)?;
        for node in [FOLLOWER, LEARNER] {
            ensure!(published(&run, node)? >= written, "node {node} is behind");
        }
    }
    let after = received(&run);
    let heartbeats_max = run.world.now().saturating_sub(began).as_millis() / Timing::LAN.heartbeat.as_millis() + 2;
    Ok(([after[0] - before[0], after[1] - before[1]], heartbeats_max.try_into()?))
}

/// Starts three voters and a learner, and waits until the new cluster's own writes are over.
fn start(shape: Shape) -> Result<Run> {
    let mut run = Run::new(1, Shape { learners: 1, way_ms_max: 2, ..shape })?;
    run.form()?;
    run.pass(SETTLING)?;
    Ok(run)
}

fn published(run: &Run, node: u64) -> Result<u64> {
    Ok(run.world.hosts[&node].node().context("the node is down")?.visible().0)
}

fn lease_status(run: &Run, node: u64) -> Result<LeaseStatus> {
    Ok(run.world.hosts[&node].node().context("the node is down")?.lease_status())
}
