//! Broken links that leave a connected majority. Each scenario must pass, and must fail with the mutant of the rule that it needs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_consensus::Timing;
use portcullis_lease::{Fault, Faults};
use portcullis_sim::bulk;
use portcullis_sim::host::Order;
use portcullis_sim::impairment::Impairment;
use portcullis_sim::liveness::{formed, impair, judge, keep_revoking, lease, limit};
use portcullis_sim::nemesis::leader;
use portcullis_sim::run::Run;
use portcullis_sim::world::{Shape, World};

use crate::needs;

const SECOND: Duration = Duration::from_secs(1);

fn shape(voters: u64, timing: Timing, faults: Faults) -> Shape {
    Shape { voters, timing, faults, ..Shape::plain() }
}

/// Impairs both directions of the links between two sets of nodes.
fn separate(run: &mut Run, some: &[u64], others: &[u64], impairment: Impairment) {
    for (one, other) in some.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
        impair(run, one, other, impairment);
        impair(run, other, one, impairment);
    }
}

/// Judges the liveness rule after `fault`.
fn recovers(seed: u64, shape: Shape, fault: impl Fn(&mut Run)) -> Result<Run> {
    let time = limit(&shape) + lease(&shape).length();
    let mut run = formed(seed, shape)?;
    keep_revoking(&mut run, time)?;
    fault(&mut run);
    let outage = judge(&mut run, time)?.at_majority;
    ensure!(outage <= limit(&run.world.shape), "no majority served for {outage:?}");
    Ok(run)
}

fn term(world: &World, node: u64) -> Option<u64> {
    world.hosts[&node].node().map(|node| node.group_status().term)
}

#[test]
fn a_leader_whose_links_drop_large_packets_gives_way() -> Result<()> {
    needs(Fault::StalledLeaderStays, "no voter revoked", |faults| {
        [Timing::LAN, Timing::WAN].into_iter().try_for_each(|timing| {
            recovers(1, shape(3, timing, faults), |run| separate(run, &[1], &[2, 3], Impairment::SizeLimited)).map(drop)
        })
    })
}

#[test]
fn a_leader_that_reaches_only_a_minority_falls_silent() -> Result<()> {
    needs(Fault::UnconfirmedLeaderStays, "no voter revoked", |faults| {
        let fault = |run: &mut Run| {
            separate(run, &[1], &[3, 4], Impairment::Cut);
            separate(run, &[5], &[1, 2, 3, 4], Impairment::Cut);
        };
        recovers(2, shape(5, Timing::LAN, faults), fault).map(drop)
    })
}

#[test]
fn a_voter_behind_the_same_broken_tunnel_is_not_elected() -> Result<()> {
    needs(Fault::PlainPreVote, "", |faults| {
        (1..=10).try_for_each(|seed| {
            let fault = |run: &mut Run| separate(run, &[1, 2], &[3, 4, 5], Impairment::SizeLimited);
            let run = recovers(seed, shape(5, Timing::LAN, faults), fault)?;
            let led = run.world.hosts[&2].node().is_some_and(|node| node.lease_status().counts.granted > 0);
            ensure!(!led, "node 2 was elected with seed {seed}");
            Ok(())
        })
    })
}

#[test]
fn the_leader_preference_does_not_bring_a_stalled_leader_back_at_once() -> Result<()> {
    needs(Fault::StalledLeaderReturns, "node 1 leads again", |faults| {
        let mut run = recovers(3, shape(3, Timing::WAN, faults), |run| {
            run.world.hosts[&1].order(Order::Prefer(run.world.shape.region(1).into_iter().collect()));
            run.pass(SECOND).unwrap();
            separate(run, &[1], &[2, 3], Impairment::SizeLimited);
        })?;
        separate(&mut run, &[1], &[2, 3], Impairment::Fine);
        let leads = |world: &Arc<World>| leader(world) == Some(1);
        ensure!(run.until("node 1", SECOND * 15, leads).is_err(), "node 1 leads again");
        run.until("node 1 to be preferred again", SECOND * 60, leads)
    })
}

#[test]
fn a_silent_leader_resumes_if_only_it_can_lead() -> Result<()> {
    let mut run = formed(4, Shape::plain())?;
    let (first_term, limit) = (term(&run.world, 1), limit(&run.world.shape));
    keep_revoking(&mut run, limit)?;
    separate(&mut run, &[1], &[2, 3], Impairment::Cut);
    separate(&mut run, &[2], &[3], Impairment::Cut);
    run.pass(SECOND * 5)?;
    separate(&mut run, &[1], &[2], Impairment::Fine);
    judge(&mut run, limit + SECOND)?;
    assert_eq!((leader(&run.world), term(&run.world, 1)), (Some(1), first_term));
    Ok(())
}

#[test]
fn slow_disks_on_all_voters_cause_no_election() -> Result<()> {
    let mut run = formed(6, Shape::plain())?;
    let (keys, first_term) = (bulk::grants(&mut run, 8)?, term(&run.world, 1));
    run.world.hosts.values().for_each(|host| host.disk.slow_down(Some(2_000)));
    keys.into_iter().try_for_each(|key| bulk::revoke(&mut run, 1, key).map(drop))?;
    assert_eq!(term(&run.world, 1), first_term);
    Ok(())
}

/// Revokes at node 1 after each `pause`, while the links of a learner are impaired. Returns when each revocation that took longer than
/// `slow` ended, and the alarms at the end.
fn beside_learner(
    faults: Faults,
    impairment: Impairment,
    (count, pause): (usize, Duration),
    slow: Duration,
) -> Result<(Vec<Duration>, Vec<String>)> {
    let mut run = formed(5, Shape { learners: 1, ..shape(3, Timing::WAN, faults) })?;
    let (keys, first_term) = (bulk::grants(&mut run, count)?, term(&run.world, 1));
    separate(&mut run, &[4], &[1, 2, 3], impairment);
    let (start, mut delayed) = (run.sim.elapsed(), Vec::new());
    for key in keys {
        run.pass(pause)?;
        if bulk::revoke(&mut run, 1, key)? > slow {
            delayed.push(run.sim.elapsed().saturating_sub(start));
        }
    }
    assert_eq!(term(&run.world, 1), first_term, "a holder caused an election");
    let report = run.world.hosts[&1].node().and_then(|node| node.monitor().own_replication());
    Ok((delayed, report.into_iter().flat_map(|report| report.alarms).map(|alarm| alarm.to_string()).collect()))
}

#[test]
fn a_flapping_learner_costs_one_stall() -> Result<()> {
    needs(Fault::ShortQuarantine, "stalls ended", |faults| {
        let flapping = Impairment::Flapping { down: SECOND * 6, up: SECOND * 6 };
        let (stalls, alarms) = beside_learner(faults, flapping, (30, SECOND), SECOND)?;
        ensure!(stalls.len() == 1, "stalls ended at {stalls:?}");
        let names_it = |alarm: &String| alarm.starts_with("HOLDER_QUARANTINED: node 4") && alarm.contains("--roster");
        ensure!(alarms.iter().any(names_it), "{alarms:?}");
        Ok(())
    })
}

#[test]
fn a_slow_holder_delays_revocations_for_at_most_two_leases() -> Result<()> {
    needs(Fault::SlowHolderRenewed, "slow revocations ended", |faults| {
        let delay = Duration::from_millis(400);
        [(8, SECOND * 3), (30, SECOND / 2)].into_iter().try_for_each(|pace| {
            let (slow, _) = beside_learner(faults, Impairment::Slow(delay), pace, delay)?;
            ensure!(slow.last().is_some_and(|last| *last <= SECOND * 10), "slow revocations ended at {slow:?}");
            Ok(())
        })
    })
}
