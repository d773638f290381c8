//! Tests that shards fail and scale independently.

use std::time::Duration;

use anyhow::Result;
use portcullis_lease::Fault as Mutant;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::{Operation, Outcome};
use portcullis_sim::run::Run;
use portcullis_sim::shards::costs::{self, cluster};
use portcullis_sim::shards::{self, Home, directory, formed, moves, ocean, rules, violations};

use crate::needs;

const LATE_ALLOW: &str = "an allow after the revocation returned";
/// Longer than any lease.
const OUTAGE: Duration = Duration::from_secs(6);

/// Grants and revokes through the first node, and checks both results at all of them.
fn serves(run: &mut Run, home: Home, nodes: [u64; 3]) -> Result<()> {
    let key = home.new_grant(&run.world);
    for write in [Operation::Grant, Operation::Revoke] {
        assert_eq!(run.ask(nodes[0], key, write)?.outcome, Outcome::Done, "{write:?}");
        for node in nodes {
            let answer = run.ask(node, key, Operation::Check)?;
            let is_granted = write == Operation::Grant;
            assert!(
                matches!((is_granted, answer.outcome), (true, Outcome::Allow(_)) | (false, Outcome::Deny(_))),
                "{answer}"
            );
        }
    }
    Ok(())
}

#[test]
fn a_shard_serves_without_the_root_and_a_revoked_right_waits_for_it() -> Result<()> {
    let mut run = formed(1, cluster(3, 1, 0))?;
    serves(&mut run, Home::System, [4, 1, 6])?;
    let right = Home::System.new_grant(&run.world);
    assert_eq!(run.ask(1, right, Operation::Grant)?.outcome, Outcome::Done);
    let cuts = ocean(&run.world.shape);
    for cut in &cuts {
        run.begin(*cut);
    }
    assert_eq!(run.ask(1, right, Operation::Revoke)?.outcome, Outcome::Unknown);
    assert!(matches!(run.ask(1, right, Operation::Check)?.outcome, Outcome::Deny(_)));
    assert!(
        matches!(run.ask(5, right, Operation::Check)?.outcome, Outcome::Allow(_)),
        "which is why it has not returned"
    );
    serves(&mut run, Home::Shard(0), [4, 5, 6])?;

    (4..=6).for_each(|node| run.begin(Fault::Crash(node)));
    (4..=6).for_each(|node| run.end(Fault::Crash(node)));
    run.pass(OUTAGE)?;
    serves(&mut run, Home::Shard(0), [5, 4, 6])?;

    for cut in cuts {
        run.end(cut);
    }
    run.pass(2 * OUTAGE)?;
    assert!(matches!(run.ask(5, right, Operation::Check)?.outcome, Outcome::Deny(_)), "without a retry");
    assert_eq!(violations(&run.world.shape.shards, &run.world.history()), []);
    Ok(())
}

#[test]
fn a_shard_without_a_majority_does_not_delay_another_on_its_last_node() -> Result<()> {
    let mut shape = cluster(5, 2, 0);
    shape.shards.voters = vec![vec![4, 5, 6], vec![4, 7, 8]];
    let mut run = formed(2, shape)?;
    let before = costs::revocation(&mut run, 4, Home::Shard(0))?;
    run.begin(Fault::Crash(7));
    run.begin(Fault::Crash(8));
    assert_ne!(run.ask(4, Home::Shard(1).new_grant(&run.world), Operation::Grant)?.outcome, Outcome::Done);
    let after = costs::revocation(&mut run, 4, Home::Shard(0))?;
    assert!(after <= before * 3 / 2, "{before:?}, then {after:?}");
    Ok(())
}

#[test]
fn a_revocation_in_a_region_does_not_wait_for_a_distant_root() -> Result<()> {
    let (alone, sharded) = costs::regional_revocations(3)?;
    assert!(sharded <= alone * 3 / 2, "{alone:?} without shards, {sharded:?} with");
    Ok(())
}

#[test]
fn four_shards_take_nearly_four_times_the_writes_of_one() -> Result<()> {
    let (one, four) = (costs::throughput(4, 1)?, costs::throughput(4, 4)?);
    assert!(four >= 3.5 * one, "{one} and {four} grants per second");
    Ok(())
}

#[test]
fn a_write_costs_the_nodes_outside_its_shard_nothing() -> Result<()> {
    let mut run = formed(5, cluster(3, 1, 0))?;
    let second = Duration::from_secs(1);
    run.pass(second)?;
    let idle = costs::messages(&mut run, |run| run.pass(5 * second))?;
    let log = |run: &Run| run.world.hosts[&1].node().map(|node| node.group_status().last_log);
    let before = log(&run);
    let busy = costs::messages(&mut run, |run| {
        let end = run.sim.elapsed() + 5 * second;
        while run.sim.elapsed() < end {
            run.ask(4, Home::Shard(0).new_grant(&run.world), Operation::Grant)?;
        }
        Ok(())
    })?;
    assert_eq!(log(&run), before);
    assert!((0..3).all(|node| busy[node] <= idle[node] * 11 / 10 + 2) && busy[3] > 2 * idle[3], "{idle:?}, {busy:?}");
    Ok(())
}

#[test]
fn the_messages_of_a_node_do_not_grow_with_the_cluster() -> Result<()> {
    let (small, large) = (costs::idle_messages(6, cluster(3, 1, 0))?, costs::idle_messages(6, cluster(12, 4, 20))?);
    assert!(small > 0 && large <= small * 11 / 10, "{small} and {large} messages for each replica");
    Ok(())
}

#[test]
fn a_revocation_waits_for_the_shards() -> Result<()> {
    needs(Mutant::NoWaitForShards, LATE_ALLOW, |faults| shards::run(7, Duration::from_secs(10), faults).map(drop))
}

#[test]
fn a_tenant_that_was_deleted_and_created_again_is_found_in_its_shard() -> Result<()> {
    directory::placed_again()
}

#[test]
fn a_slow_read_of_the_directory_does_not_restore_old_members() -> Result<()> {
    directory::members_change_during_read()
}

#[test]
fn a_stopped_leader_does_not_empty_the_members_of_the_directory() -> Result<()> {
    directory::leader_stops()
}

#[test]
fn a_late_batch_restores_no_right() -> Result<()> {
    needs(Mutant::CopyOfAnyPosition, LATE_ALLOW, rules::late_batch)
}

#[test]
fn a_dump_removes_what_the_root_has_revoked() -> Result<()> {
    needs(Mutant::DumpKeepsRows, LATE_ALLOW, rules::dump)
}

#[test]
fn a_copied_revocation_stops_the_writes_that_were_authorized_before_it() -> Result<()> {
    needs(Mutant::CopyReducesNothing, "a write committed after", rules::authorized_earlier)
}

#[test]
fn a_new_shard_serves_nobody_until_writes_wait_for_it() -> Result<()> {
    needs(Mutant::ServesWhileForming, LATE_ALLOW, rules::forming)
}

#[test]
fn a_revocation_that_changes_nothing_waits_for_the_shards_too() -> Result<()> {
    needs(Mutant::NoWaitIfUnchanged, LATE_ALLOW, rules::cut_off)
}

#[test]
fn tenants_move_back_and_forth_under_faults() -> Result<()> {
    (1..=3).try_for_each(|seed| shards::run(seed, Duration::from_secs(15), <_>::default()).map(drop))
}

#[test]
fn a_fence_stops_the_writes_that_follow_it() -> Result<()> {
    needs(Mutant::MoveWritesAfterFence, LATE_ALLOW, moves::revocations)
}

#[test]
fn a_fence_stops_every_lease_holder() -> Result<()> {
    needs(Mutant::MoveFenceUndeclared, LATE_ALLOW, moves::distant_holder)
}

#[test]
fn a_takeover_has_every_write_before_the_fence() -> Result<()> {
    needs(Mutant::MoveSkipsLastChanges, LATE_ALLOW, moves::revocations)
}

#[test]
fn a_takeover_waits_for_the_rights_that_the_source_had() -> Result<()> {
    needs(Mutant::MoveIgnoresPosition, "is accepted again", moves::older_rights)
}

#[test]
fn a_fenced_move_cannot_be_cancelled() -> Result<()> {
    needs(Mutant::MoveCancelledAfterFence, "has no owner", moves::late_cancellation)
}

#[test]
fn undelivered_events_move_with_their_tenant() -> Result<()> {
    needs(Mutant::MoveDropsEvents, "events were skipped", moves::undelivered_events)
}

#[test]
fn only_the_owner_of_a_tenant_delivers_its_events() -> Result<()> {
    moves::resumed_source()
}
