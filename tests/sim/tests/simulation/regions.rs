//! Tests the round trips that a revocation costs, and that checks cost none (docs/operate/regions.md).

use std::time::Duration;

use anyhow::Result;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::{By, Outcome};
use portcullis_sim::regions::{FIVE, THREE, measure, spread};
use portcullis_sim::world::World;

#[test]
fn a_revocation_takes_only_the_necessary_network_legs_and_a_check_none() -> Result<()> {
    // These cases include leaders with no majority nearby, serving callers that have one.
    for (map, voters, leading) in [(&THREE, 3, 1), (&THREE, 3, 2), (&FIVE, 3, 0), (&FIVE, 5, 3)] {
        let mut run = spread(1, map, voters, leading, Duration::from_secs(5))?;
        for row in measure(&mut run, map, leading, 4)? {
            // No protocol could be faster. A revocation may take up to 12% longer, because of disk syncs.
            let least = row.direct;
            assert!(row.by_leader >= least, "{row:?}");
            for took in &row.alone {
                assert!((least..=least * 112 / 100).contains(took), "{row:?}");
                assert!(*took <= least + Duration::from_millis(10), "{row:?}");
            }
            // Appends are pipelined, so a write does not wait for the round trip of the one before it.
            assert!(row.behind.iter().all(|took| *took <= least + Duration::from_millis(10)), "{row:?}");
            for check in &row.others {
                assert_eq!((check.outcome, check.took()), (Outcome::Allow(By::Lease), Some(Duration::ZERO)), "{check}");
            }
        }
    }
    Ok(())
}

#[test]
fn the_loss_of_the_leaders_region_rarely_pauses_checks() -> Result<()> {
    let mut paused = Vec::new();
    for (seed, leading) in (1..=20).zip((0..3).cycle()) {
        let mut run = spread(seed, &THREE, 3, leading, Duration::from_secs(5))?;
        let lost = leading as u64 + 1;
        run.pass(Duration::from_millis(1_000 + seed * 37))?;
        run.begin(Fault::Isolate(lost));
        let survivors_hold_leases = |world: &World| {
            world
                .hosts
                .values()
                .all(|host| host.id == lost || host.node().is_some_and(|node| node.lease().epoch.is_some()))
        };
        let end = run.sim.elapsed() + Duration::from_secs(6);
        while run.sim.elapsed() < end && survivors_hold_leases(&run.world) {
            run.step()?;
        }
        if run.sim.elapsed() < end {
            paused.push(seed);
        }
    }
    assert!(paused.len() <= 2, "a survivor was without a lease with the seeds {paused:?}");
    Ok(())
}
