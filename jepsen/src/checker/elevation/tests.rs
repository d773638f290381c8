//! Valid histories, and one invalid history for each kind of violation.

use super::*;
use crate::history::samples::{event, lost, of_events, ok, refused};
use crate::history::{EventOutcome, Request as _};
use crate::workload::elevation::Ending;

const KEY: u64 = 1;

fn call(deed: ClientAction, invoked_us: u64, came: EventOutcome) -> Event {
    assert!(
        deed.writes() || !matches!(came, EventOutcome::Unknown { .. }),
        "a read without a response is recorded as failed"
    );
    event(&deed, invoked_us, invoked_us + 5, came)
}

fn stands(standing: RequestState) -> EventOutcome {
    ok(Answer::Stands(standing), 3)
}

fn ask(approvals: u8, came: EventOutcome) -> Event {
    call(ClientAction::Ask { key: KEY, approvals, start_us: 0 }, 0, came)
}

fn review(reviewer: u8, agrees: bool, invoked_us: u64, came: EventOutcome) -> Event {
    call(ClientAction::Review { key: KEY, reviewer, agrees }, invoked_us, came)
}

fn stand(invoked_us: u64, standing: RequestState) -> Event {
    call(ClientAction::Stand { key: KEY }, invoked_us, stands(standing))
}

fn look(invoked_us: u64, is_allowed: bool) -> Event {
    call(ClientAction::Look { key: KEY }, invoked_us, ok(Answer::Allowed(is_allowed), 4))
}

fn held(is_over: bool, end_us: u64) -> Held {
    Held { id: id(KEY), is_over, end_us }
}

fn list(invoked_us: u64, held: &[Held]) -> Event {
    call(ClientAction::List { key: KEY }, invoked_us, ok(Answer::Grants(held.to_vec()), 4))
}

fn renew(invoked_us: u64, came: EventOutcome) -> Event {
    call(ClientAction::Renew { key: KEY }, invoked_us, came)
}

fn end(how: Ending, invoked_us: u64, came: EventOutcome) -> Event {
    call(ClientAction::End { key: KEY, how }, invoked_us, came)
}

fn done() -> EventOutcome {
    ok(Answer::Done, 5)
}

/// Returns a request that one reviewer approves between times 10 and 15.
fn agreed() -> Vec<Event> {
    vec![ask(1, stands(RequestState::Pending)), review(1, true, 10, stands(RequestState::Approved))]
}

fn found(events: impl IntoIterator<Item = Event>) -> Vec<Rule> {
    analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
}

fn after_agreement(events: impl IntoIterator<Item = Event>) -> Vec<Rule> {
    found(agreed().into_iter().chain(events))
}

#[test]
fn an_approved_grant_is_active_until_it_ends() {
    let relinquished = end(Ending::Relinquish, 50, done());
    let valid = [look(3, false), look(12, true), list(20, &[held(false, 900)]), look(48, true), relinquished];
    let after = [look(60, false), list(70, &[held(true, 900)]), stand(80, RequestState::Approved)];
    assert_eq!(after_agreement(valid.into_iter().chain(after)), []);
}

#[test]
fn a_request_has_one_decision_on_all_nodes() {
    assert_eq!(after_agreement([stand(20, RequestState::Denied)]), [Rule::DecidedTwice]);
    assert_eq!(after_agreement([stand(20, RequestState::Pending)]), [Rule::DecidedTwice], "it became pending again");
    assert_eq!(after_agreement([stand(12, RequestState::Pending)]), [], "the read may have come first");
    let withdrawn = call(ClientAction::Withdraw { key: KEY }, 10, stands(RequestState::Withdrawn));
    let open = || ask(1, stands(RequestState::Pending));
    assert_eq!(found([open(), withdrawn.clone(), stand(20, RequestState::Withdrawn)]), []);
    assert_eq!(found([open(), withdrawn.clone(), stand(20, RequestState::Expired)]), [Rule::DecidedTwice]);
    let approved = review(1, true, 10, lost());
    assert_eq!(found([open(), approved, withdrawn, look(20, true)]), [Rule::DecidedTwice], "access was granted anyway");
}

#[test]
fn access_without_enough_approvals_is_detected() {
    let two = || ask(2, stands(RequestState::Pending));
    let yes = |reviewer, invoked_us, came| review(reviewer, true, invoked_us, came);
    assert_eq!(found([two(), yes(1, 10, lost()), yes(2, 11, lost()), look(12, true)]), [], "both may have approved");
    assert_eq!(found([two(), yes(1, 10, lost()), look(12, true)]), [Rule::NotAgreed]);
    assert_eq!(found([two(), yes(1, 10, lost()), yes(1, 11, lost()), look(12, true)]), [Rule::NotAgreed], "one person");
    assert_eq!(found([two(), yes(1, 10, lost()), yes(2, 11, refused()), look(12, true)]), [Rule::NotAgreed]);
    assert_eq!(found([two(), yes(1, 10, lost()), yes(2, 30, lost()), look(12, true)]), [Rule::NotAgreed], "too early");
    assert_eq!(found([ask(0, refused()), look(12, true)]), [Rule::NotAgreed], "nobody asked");
    assert_eq!(found([ask(0, lost()), look(12, true)]), []);
}

#[test]
fn a_request_has_one_grant() {
    let other = Held { id: "another".to_owned(), ..held(true, 900) };
    assert_eq!(after_agreement([list(20, &[held(true, 900), other.clone()])]), [Rule::AppliedTwice]);
    assert_eq!(after_agreement([list(20, &[other])]), [Rule::AppliedTwice]);
    assert_eq!(after_agreement([list(20, &[])]), [Rule::Lost]);
    assert_eq!(after_agreement([list(12, &[])]), [], "it may have been read before");
}

#[test]
fn an_allow_after_the_ending_call_returned_is_detected() {
    for how in [Ending::Relinquish, Ending::Revoke, Ending::Consume] {
        assert_eq!(after_agreement([end(how, 20, done()), look(26, true)]), [Rule::AllowAfterRevoke]);
        assert_eq!(after_agreement([end(how, 20, done()), look(24, true)]), [], "it had not returned");
        assert_eq!(after_agreement([end(how, 20, refused()), look(26, true)]), []);
        assert_eq!(after_agreement([end(how, 20, lost()), look(26, true)]), [], "it may take place later");
    }
}

#[test]
fn an_allow_after_an_observed_end_is_detected() {
    assert_eq!(after_agreement([look(20, true), look(30, false), look(40, true)]), [Rule::CameBack]);
    assert_eq!(after_agreement([look(20, true), look(30, false), look(32, true)]), [], "the checks were concurrent");
    assert_eq!(after_agreement([list(20, &[held(true, 900)]), look(30, true)]), [Rule::CameBack]);
    assert_eq!(after_agreement([list(20, &[held(true, 900)]), list(30, &[held(false, 900)])]), [Rule::CameBack]);
    let renewed = renew(36, ok(Answer::Grants(vec![held(false, 950)]), 6));
    assert_eq!(after_agreement([look(20, true), look(30, false), renewed, look(50, true)]), [Rule::CameBack]);
    assert_eq!(after_agreement([look(12, false), look(30, true)]), [], "it had not begun");
}

#[test]
fn an_allow_at_or_after_the_end_time_is_detected() {
    let until = |end_us| list(20, &[held(false, end_us)]);
    assert_eq!(after_agreement([until(100), look(99, true)]), []);
    assert_eq!(after_agreement([until(100), look(100, true)]), [Rule::AfterEnd]);
    let renewed = renew(50, ok(Answer::Grants(vec![held(false, 200)]), 6));
    assert_eq!(after_agreement([until(100), renewed.clone(), look(150, true)]), []);
    assert_eq!(after_agreement([until(100), renewed, look(200, true)]), [Rule::AfterEnd]);
}

#[test]
fn an_allow_before_the_start_time_is_detected() {
    let later = || call(ClientAction::Ask { key: KEY, approvals: 0, start_us: 100 }, 0, stands(RequestState::Approved));
    assert_eq!(found([later(), look(95, true)]), [], "it may have been decided at the start time");
    assert_eq!(found([later(), look(94, true)]), [Rule::BeforeStart]);
}

#[test]
fn an_unknown_renewal_leaves_the_end_open_until_the_grant_is_listed() {
    let open = || [list(20, &[held(false, 100)]), renew(50, lost()), look(150, true)];
    assert_eq!(after_agreement(open()), []);
    assert_eq!(after_agreement(open().into_iter().chain([list(160, &[held(true, 180)])])), []);
    assert_eq!(after_agreement(open().into_iter().chain([list(160, &[held(true, 100)])])), [Rule::AfterEnd]);
}

#[test]
fn rules_still_apply_under_large_clock_offsets() {
    let rules = |events: Vec<Event>| {
        let mut history = of_events(agreed().into_iter().chain(events));
        history.run.nemeses = vec!["clock-far".to_owned()];
        analyse(&history).violations.into_iter().map(|violation| violation.rule).collect::<Vec<_>>()
    };
    assert_eq!(rules(vec![list(20, &[held(false, 100)]), look(100, true)]), [Rule::AfterEnd]);
    assert_eq!(rules(vec![look(20, true), look(30, false), look(40, true)]), [Rule::CameBack]);
}

#[test]
fn a_run_with_too_little_coverage_is_inconclusive() {
    let lacks = |events: Vec<Event>| analyse(&of_events(events)).untried.len();
    assert_eq!(lacks(vec![ask(0, lost())]), 5);
    let ended = [look(20, true), end(Ending::Revoke, 30, done()), look(40, false)];
    assert_eq!(lacks(agreed().into_iter().chain(ended).collect()), 3, "it was approved and ended");
    let ran_out = [look(20, true), list(30, &[held(false, 100)]), look(101, false)];
    assert_eq!(lacks(agreed().into_iter().chain(ran_out).collect()), 3, "it was approved and expired");
    assert_eq!(
        lacks(vec![ask(1, stands(RequestState::Pending)), review(3, false, 10, stands(RequestState::Denied))]),
        4
    );
}
