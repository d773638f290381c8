//! Replication over links with a long round trip and little bandwidth. All times are simulated.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use portcullis_consensus::Timing;
use portcullis_model::limit;
use portcullis_sim::bandwidth::transmission;
use portcullis_sim::bulk::{self, Import, Link};
use portcullis_sim::fault::Fault;
use portcullis_sim::host::Order;
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::{NEVER, Shape, World};

/// Time for the round trips around a transfer, and for the window to open.
const SLACK: Duration = Duration::from_secs(5);
/// 6.4 MB in batches of the size that the command line sends.
const BATCHES: Import = Import { number: 1, writes: 200, relationships: 16 };

fn link(mbit: u32, round_trip_ms: u64) -> Link {
    Link { mbit, round_trip: Duration::from_millis(round_trip_ms) }
}

/// Three voters, led by node 1.
fn formed(timing: Timing, snapshot_every: u64) -> Result<Run> {
    let mut run = Run::new(27, Shape { timing, snapshot_every, ..Shape::plain() })?;
    run.form()?;
    Ok(run)
}

fn term(world: &World) -> Option<u64> {
    world.hosts.values().filter_map(|host| Some(host.node()?.group_status().term)).max()
}

fn imported(world: &World, node: u64) -> u64 {
    world.hosts[&node].imported.load(Ordering::Relaxed)
}

fn visible(world: &World, node: u64) -> Option<u64> {
    world.hosts[&node].node().map(|node| node.visible().0)
}

#[test]
fn the_largest_entry_gets_through_without_an_election() -> Result<()> {
    let largest = Import { number: 1, writes: 1, relationships: limit::UPDATES_MAX };
    // The last link's round trip is too long for its timing profile: a heartbeat's reply takes longer than the
    // heartbeat interval.
    for (timing, link) in [(Timing::WAN, link(2, 400)), (Timing::WAN, link(1_000, 216)), (Timing::LAN, link(8, 216))] {
        for (taken_by, crossings) in [(1, 1), (2, 2)] {
            let mut run = formed(timing, NEVER)?;
            let (keys, first_term) = (bulk::grants(&mut run, 1)?, term(&run.world));
            bulk::slow_down(&mut run, link);
            run.world.hosts[&taken_by].order(Order::Import(largest));
            let max = (transmission(largest.bytes(), link.mbit) + SLACK) * crossings;
            run.until(&format!("the entry over {link:?}"), max, |world| imported(world, taken_by) == 1)?;
            bulk::revoke(&mut run, 3, keys[0])?;
            assert_eq!(term(&run.world), first_term, "{link:?}");
        }
    }
    Ok(())
}

#[test]
fn an_import_fills_the_link_and_revocations_pass_it() -> Result<()> {
    for (timing, link, taken_by) in
        [(Timing::WAN, link(8, 216), 1), (Timing::WAN, link(8, 216), 2), (Timing::LAN, link(8, 70), 1)]
    {
        let mut run = formed(timing, NEVER)?;
        let mut keys = bulk::grants(&mut run, 100)?.into_iter();
        bulk::slow_down(&mut run, link);
        run.pass(Duration::from_secs(11))?;
        let start = run.sim.elapsed();
        run.world.hosts[&taken_by].order(Order::Import(BATCHES));
        while imported(&run.world, taken_by) < BATCHES.writes
            && let Some(key) = keys.next()
        {
            let took = bulk::revoke(&mut run, 1, key)?;
            let one_batch = transmission(BATCHES.relationships * bulk::RELATIONSHIP_BYTES, link.mbit);
            assert!(took <= link.round_trip * 3 + one_batch, "{link:?}: a revocation took {took:?}");
        }
        assert_eq!(imported(&run.world, taken_by), BATCHES.writes);
        let took = run.sim.elapsed().saturating_sub(start);
        assert!(took <= transmission(BATCHES.bytes(), link.mbit) * 2, "{link:?}: the import took {took:?}");
    }
    Ok(())
}

#[test]
fn a_follower_catches_up_from_the_log_or_a_snapshot() -> Result<()> {
    let link = link(8, 216);
    // A snapshot holds each relationship in the state's rows and in a change record.
    for (snapshot_every, copies) in [(NEVER, 1), (20, 4)] {
        let mut run = formed(Timing::WAN, snapshot_every)?;
        let keys = bulk::grants(&mut run, 1)?;
        run.begin(Fault::Isolate(3));
        run.world.hosts[&1].order(Order::Import(BATCHES));
        run.until("the import", Duration::from_mins(1), |world| imported(world, 1) == BATCHES.writes)?;
        bulk::slow_down(&mut run, link);
        run.end(Fault::Isolate(3));
        let goal = visible(&run.world, 1);
        run.pass(SLACK)?;
        let took = bulk::revoke(&mut run, 1, keys[0])?;
        assert!(took <= link.round_trip * 2, "a concurrent revocation took {took:?}");
        let max = transmission(BATCHES.bytes() * copies, link.mbit) * 2;
        run.until("node 3 to catch up", max, |world| visible(world, 3) >= goal)?;
        assert_eq!(run.world.hosts[&3].snapshots() > 0, snapshot_every != NEVER);
    }
    Ok(())
}

#[test]
fn one_snapshot_suffices_under_steady_writes() -> Result<()> {
    let mut run = formed(Timing::WAN, 5)?;
    run.begin(Fault::Isolate(3));
    run.world.hosts[&1].order(Order::Import(BATCHES));
    run.until("the import", Duration::from_mins(1), |world| imported(world, 1) == BATCHES.writes)?;
    bulk::slow_down(&mut run, link(4, 100));
    run.pass(SLACK)?;
    let before = run.world.hosts[&3].snapshots();
    run.end(Fault::Isolate(3));
    let mut writes = 0;
    while visible(&run.world, 3).map(|index| index + 2) < visible(&run.world, 1) {
        bulk::grants(&mut run, 1)?;
        writes += 1;
        assert!(writes < 400, "node 3 does not catch up");
    }
    assert!(writes > 20, "the log would not have been purged");
    assert_eq!(run.world.hosts[&3].snapshots(), before + 1);
    Ok(())
}

#[test]
fn a_new_leader_finds_the_end_of_a_long_log_at_once() -> Result<()> {
    let (mut run, link) = (formed(Timing::WAN, NEVER)?, link(1_000, 200));
    let entries = Import { number: 1, writes: 2_000, relationships: 1 };
    run.world.hosts[&1].order(Order::Import(entries));
    run.until("the import", Duration::from_mins(1), |world| imported(world, 1) == entries.writes)?;
    bulk::slow_down(&mut run, link);
    run.pass(SLACK)?;
    run.begin(Fault::Crash(1));
    run.until("an election", Duration::from_secs(20), |world| leader(world).is_some())?;
    run.until("the first commit", link.round_trip * 3, |world| {
        let progress = leader(world).and_then(|leader| world.hosts[&leader].node()?.monitor().own_replication());
        progress.is_some_and(|report| report.progress.committed == report.progress.last_log)
    })
}
