//! Tests the rules by which calls overtake another tenant's long command.

use anyhow::Result;
use portcullis_lease::Fault as Mutant;
use portcullis_sim::stalls::rules;

use crate::needs;

const LATE_ALLOW: &str = "an allow after the revocation returned";
const LATE_WRITE: &str = "after its caller's right was revoked";

#[test]
fn an_early_answer_waits_for_every_lease_holder() -> Result<()> {
    needs(Mutant::DelayedBeforeVisible, LATE_ALLOW, rules::holder_cut_off)
}

#[test]
fn a_node_without_a_lease_overtakes_only_entries_that_it_has() -> Result<()> {
    needs(Mutant::DelayedBeforeReceived, LATE_ALLOW, rules::entries_late)
}

#[test]
fn a_new_leader_answers_early() -> Result<()> {
    rules::new_leader()
}

#[test]
fn an_overtaken_entry_advances_the_time_and_a_wrong_answer_raises_the_alarm() -> Result<()> {
    needs(Mutant::OvertakesStamps, "INVARIANT_BROKEN", rules::stamped_earlier)
}

#[test]
fn no_write_overtakes_a_change_of_rights() -> Result<()> {
    needs(Mutant::OvertakesSystem, LATE_WRITE, rules::authorized_earlier)
}

#[test]
fn an_authorization_is_dated_by_the_entries_that_it_counted() -> Result<()> {
    needs(Mutant::AuthorizationPostdated, LATE_WRITE, rules::authorized_earlier)
}

#[test]
fn a_not_before_time_is_in_force_before_it_is_applied() -> Result<()> {
    needs(Mutant::PendingNotBeforeIgnored, "after its invalidation returned", rules::token_invalidated)
}
