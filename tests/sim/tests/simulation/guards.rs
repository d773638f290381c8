//! Tests the rules of guarded writes.

use anyhow::Result;
use portcullis_lease::Fault as Mutant;
use portcullis_sim::guards::{self, LATE_WRITE};

use crate::needs;

#[test]
fn a_revocation_overtakes_a_guard_and_refuses_its_write() -> Result<()> {
    needs(Mutant::GuardNotRevalidated, LATE_WRITE, guards::revoked_meanwhile)
}

#[test]
fn so_does_a_ban() -> Result<()> {
    needs(Mutant::GuardIgnoresAdditions, LATE_WRITE, guards::banned_meanwhile)
}

#[test]
fn a_guard_sees_what_is_not_yet_in_the_log() -> Result<()> {
    needs(Mutant::GuardIgnoresQueued, LATE_WRITE, |faults| guards::revocation_queued(faults, false))
}

#[test]
fn a_guard_sees_the_proposal_of_a_cancelled_call() -> Result<()> {
    needs(Mutant::GuardIgnoresCancelled, LATE_WRITE, |faults| guards::revocation_queued(faults, true))
}

#[test]
fn mutual_removal_leaves_one_administrator() -> Result<()> {
    needs(Mutant::GuardByUpperBound, LATE_WRITE, guards::mutual_removal)
}

#[test]
fn a_verdict_stays_in_its_term() -> Result<()> {
    needs(Mutant::GuardInAnyTerm, LATE_WRITE, guards::leader_returns)
}

#[test]
fn a_verdict_expires() -> Result<()> {
    needs(Mutant::GuardByOldClock, LATE_WRITE, guards::expires_meanwhile)
}

#[test]
fn a_dependency_set_includes_pending_writes() -> Result<()> {
    needs(Mutant::GuardDependenciesWithoutOverlay, LATE_WRITE, guards::joins_pending_ban)
}

#[test]
fn a_retry_gets_the_first_result() -> Result<()> {
    needs(Mutant::GuardRefusesEarly, "another result", guards::retried)
}

#[test]
fn unrelated_deletions_do_not_starve_a_slow_guard() -> Result<()> {
    guards::slow_among_deletions()
}
