//! Leases under clock steps, stopped processes, and drift beyond the assumed bound.

use std::time::Duration;

use anyhow::Result;
use portcullis_sim::check::check;
use portcullis_sim::clocks::PauseKind;
use portcullis_sim::fault::Fault;
use portcullis_sim::history::{By, Operation, Outcome};

use crate::{KEY, follower, granted, never_allows};

/// Partitions a holder while its lease is fresh and revokes the grant on another node, which must wait for that lease
/// to expire.
fn revoked_behind(run: &mut portcullis_sim::run::Run, holder: u64) -> Result<()> {
    run.begin(Fault::Isolate(holder));
    let other = run.world.shape.nodes().find(|node| *node != holder).expect("INVARIANT: there are others");
    let revoked = run.ask(other, KEY, Operation::Revoke)?;
    assert_eq!(revoked.outcome, Outcome::Done);
    assert!(revoked.returned > Some(revoked.invoked + Duration::from_millis(1_500)), "{revoked}");
    Ok(())
}

#[test]
fn an_expired_lease_stays_expired_when_the_clocks_step_back() -> Result<()> {
    for (seed, back_ms) in [(1, 1_500), (2, 2_500), (3, 9_000)] {
        let mut run = granted(seed)?;
        let holder = follower(&run);
        revoked_behind(&mut run, holder)?;
        run.begin(Fault::JumpBack(holder, back_ms));
        never_allows(&mut run, holder, 14)?;
    }
    Ok(())
}

#[test]
fn a_clock_that_goes_backwards_ends_the_lease_at_once() -> Result<()> {
    let mut run = granted(4)?;
    let holder = follower(&run);
    run.begin(Fault::Isolate(holder));
    run.begin(Fault::JumpBack(holder, 50));
    let answer = run.ask(holder, KEY, Operation::Check)?;
    assert_eq!(answer.outcome, Outcome::Unknown, "its lease would have lasted: {answer}");
    Ok(())
}

#[test]
fn a_resumed_process_does_not_serve_under_its_old_lease() -> Result<()> {
    for stood in [PauseKind::Process, PauseKind::Machine] {
        let mut run = granted(5)?;
        let holder = follower(&run);
        run.begin(Fault::Suspend(holder, stood));
        revoked_behind(&mut run, holder)?;
        // The node resumes while still partitioned, so it receives no messages.
        run.end(Fault::Suspend(holder, stood));
        never_allows(&mut run, holder, 5)?;
    }
    Ok(())
}

/// Checks the checker: if the drift assumption is violated and a stale allow results, it is detected.
#[test]
fn a_clock_slower_than_the_drift_bound_causes_a_detected_violation() -> Result<()> {
    let mut run = granted(6)?;
    let holder = follower(&run);
    run.begin(Fault::Rate(holder, -500_000));
    revoked_behind(&mut run, holder)?;
    let answer = run.ask(holder, KEY, Operation::Check)?;
    assert_eq!(answer.outcome, Outcome::Allow(By::Lease));
    let (violations, _) = check(&run.world.history());
    assert_eq!(violations[0].what, "an allow after the revocation returned");
    Ok(())
}
