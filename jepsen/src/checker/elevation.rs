//! Checks that access requests are decided once and that the resulting grants end permanently.
//!
//! A request has one decision, the same on every node, and one grant if it is approved. No access is granted before
//! enough approvals have been invoked; an approval counts from its invocation, even if its outcome is unknown. Once a
//! call that ends the grant has returned, or any client has observed the end, no node may contradict it and no renewal
//! may revive it. No check is allowed before the start or from the end onwards, in true time (the harness's clock).
//!
//! The leader assigns end times, so the checker takes them from responses. They only move later, so an allow at or
//! after the latest reported end is a violation. If a renewal's outcome is unknown, this rule applies only to allows
//! that were followed by a listing of the grant. Under clock faults outside the assumed bounds, start and end times are
//! not guaranteed, but everything else is.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, TypedEvent};
use crate::workload::elevation::{Answer, ClientAction, Held, RequestState, id};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "elevation", what: "access requests are decided once, and their grants end permanently", analyse };

/// An access request that was, or may have been, submitted.
struct Asked<'a> {
    event: &'a Event,
    /// The number of approvals required.
    approvals: u8,
    start_us: u64,
}

/// The observations about one request.
#[derive(Default)]
struct Request<'a> {
    asked: Option<Asked<'a>>,
    /// Approvals that took effect or may have, with their reviewers.
    agreed: Vec<(&'a Event, u8)>,
    /// The calls that ended its grant.
    ended: Vec<&'a Event>,
    /// Renewals with an unknown outcome.
    open: Vec<&'a Event>,
    /// The reported states of the request.
    stood: Vec<(&'a Event, RequestState)>,
    /// The listings of its user's grants.
    listed: Vec<(&'a Event, &'a [Held])>,
    /// The latest reported end time of its grant, and the call that reported it.
    latest: Option<(&'a Event, u64)>,
    /// The checks for its user, with their decisions.
    looks: Vec<(&'a Event, bool)>,
}

/// Coverage counters, in requests.
#[derive(Default)]
struct Seen {
    agreed: u64,
    refused: u64,
    later: u64,
    given_up: u64,
    ran_out: u64,
}

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let requests = requests(&events);
    let mut findings = Findings::default();
    let mut seen = Seen::default();
    for (key, request) in &requests {
        seen.add(request);
        findings.violations.extend(request.before_start().or_else(|| request.after_end()));
        findings.violations.extend(request.decided_twice());
        findings.violations.extend(request.not_agreed());
        findings.violations.extend(request.wrong_grants(*key));
        findings.violations.extend(request.allowed_after_it_was_ended().or_else(|| request.came_back()));
        findings.margin_us = [findings.margin_us, request.margin_us()].into_iter().flatten().min();
    }
    findings.untried = seen.lacks();
    let Seen { agreed, refused, later, given_up, ran_out } = seen;
    findings.facts.push(format!(
        "of {} requests, {agreed} were approved by reviewers and used, and {refused} denied or withdrawn; \
         {later} grants were seen to start later, {given_up} to be inactive after being ended, and {ran_out} \
         to expire",
        requests.len()
    ));
    findings.facts.extend(findings.margin_us.map(|us| format!("smallest margin: {us} us")));
    findings
}

fn requests<'a>(events: &'a [TypedEvent<'a, ClientAction>]) -> BTreeMap<u64, Request<'a>> {
    let mut requests: BTreeMap<u64, Request<'a>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in events {
        let request = requests.entry(deed.key()).or_default();
        match answer {
            Some(Answer::Stands(standing)) => request.stood.push((event, *standing)),
            Some(Answer::Grants(held)) => request.note_ends(event, held),
            Some(Answer::Allowed(is_allowed)) => request.looks.push((event, *is_allowed)),
            Some(Answer::Done) | None => {}
        }
        match (deed, answer) {
            (ClientAction::Ask { approvals, start_us, .. }, _) if event.may_have_happened() => {
                request.asked = Some(Asked { event, approvals: *approvals, start_us: *start_us });
            }
            (ClientAction::Review { reviewer, agrees: true, .. }, _) if event.may_have_happened() => {
                request.agreed.push((event, *reviewer));
            }
            (ClientAction::Renew { .. }, None) if event.may_have_happened() => request.open.push(event),
            (ClientAction::End { .. }, Some(_)) => request.ended.push(event),
            (ClientAction::List { .. }, Some(Answer::Grants(held))) => request.listed.push((event, held)),
            (
                ClientAction::Ask { .. }
                | ClientAction::Review { .. }
                | ClientAction::Withdraw { .. }
                | ClientAction::Renew { .. }
                | ClientAction::End { .. }
                | ClientAction::Stand { .. }
                | ClientAction::List { .. }
                | ClientAction::Look { .. },
                _,
            ) => {}
        }
    }
    requests
}

impl<'a> Request<'a> {
    fn note_ends(&mut self, event: &'a Event, held: &[Held]) {
        let reported = held.iter().map(|held| (event, held.end_us));
        self.latest = self.latest.into_iter().chain(reported).max_by_key(|(_, end_us)| *end_us);
    }

    fn allows(&self) -> impl Iterator<Item = &'a Event> {
        self.looks.iter().filter(|(_, is_allowed)| *is_allowed).map(|(look, _)| *look)
    }

    /// Returns the events that reveal a decision. An allow or a listed grant implies approval.
    fn decisions(&self) -> impl Iterator<Item = (&'a Event, RequestState)> {
        let stood = self.stood.iter().copied().filter(|(_, standing)| *standing != RequestState::Pending);
        let listed = self.listed.iter().filter(|(_, held)| !held.is_empty()).map(|(list, _)| *list);
        stood.chain(self.allows().chain(listed).map(|given| (given, RequestState::Approved)))
    }

    /// Finds two calls with different decisions, or a call that reports a pending request after a decision was
    /// observed.
    fn decided_twice(&self) -> Option<Violation> {
        let (first, decision) = self.decisions().min_by_key(|(observed, _)| observed.completed_us)?;
        let differs = self.decisions().find(|(_, other)| *other != decision).map(|(other, _)| other);
        let is_open = |(stood, standing): &&(&Event, RequestState)| {
            *standing == RequestState::Pending && first.completed_us < stood.invoked_us
        };
        let reopened = self.stood.iter().find(is_open).map(|(stood, _)| *stood);
        differs.or(reopened).map(|other| about(Rule::DecidedTwice, &[first, other]))
    }

    /// Finds evidence that the role was granted before enough approvals had been invoked.
    fn not_agreed(&self) -> Option<Violation> {
        let mut given = self.decisions().filter(|(_, decision)| *decision == RequestState::Approved);
        let (given, _) = given.find(|(given, _)| !self.is_agreed_by(given.completed_us))?;
        let asked = self.asked.iter().map(|asked| asked.event);
        let agreed = self.agreed.iter().map(|(review, _)| *review);
        let events: Vec<&Event> = asked.chain(agreed).chain([given]).collect();
        Some(about(Rule::NotAgreed, &events))
    }

    fn is_agreed_by(&self, at_us: u64) -> bool {
        let Some(asked) = self.asked.as_ref().filter(|asked| asked.event.invoked_us <= at_us) else { return false };
        let reviews = self.agreed.iter().filter(|(review, _)| review.invoked_us <= at_us);
        let reviewers: BTreeSet<u8> = reviews.map(|(_, reviewer)| *reviewer).collect();
        reviewers.len() >= usize::from(asked.approvals)
    }

    /// Finds a grant other than the request's own, or a missing grant after approval was observed.
    fn wrong_grants(&self, key: u64) -> Option<Violation> {
        let own = id(key);
        let is_more = |(_, held): &&(&Event, &[Held])| held.len() > 1 || held.iter().any(|held| held.id != own);
        if let Some((list, _)) = self.listed.iter().find(is_more) {
            return Some(about(Rule::AppliedTwice, &[list]));
        }
        let approved = self.decisions().filter(|(_, decision)| *decision == RequestState::Approved);
        let (observed, _) = approved.min_by_key(|(observed, _)| observed.completed_us)?;
        let is_gone = |(list, held): &&(&Event, &[Held])| held.is_empty() && observed.completed_us < list.invoked_us;
        self.listed.iter().find(is_gone).map(|(list, _)| about(Rule::Lost, &[observed, list]))
    }

    fn before_start(&self) -> Option<Violation> {
        let Asked { event, start_us, .. } = self.asked.as_ref()?;
        let early = self.allows().find(|look| look.completed_us < *start_us)?;
        Some(about(Rule::BeforeStart, &[event, early]))
    }

    /// Finds an allow at or after the grant's end time.
    fn after_end(&self) -> Option<Violation> {
        let (reported, end_us) = self.latest?;
        let is_known = |look: &Event| {
            self.open.is_empty() || self.listed.iter().any(|(list, _)| look.completed_us <= list.invoked_us)
        };
        let late = self.allows().find(|look| end_us <= look.invoked_us && is_known(look))?;
        Some(about(Rule::AfterEnd, &[reported, late]))
    }

    fn allowed_after_it_was_ended(&self) -> Option<Violation> {
        let ended = self.first_ended()?;
        let stale = self.allows().find(|look| ended.completed_us < look.invoked_us)?;
        Some(about(Rule::AllowAfterRevoke, &[ended, stale]))
    }

    fn first_ended(&self) -> Option<&'a Event> {
        self.ended.iter().copied().min_by_key(|ended| ended.completed_us)
    }

    /// Finds evidence that the grant is active after it was observed to have ended.
    fn came_back(&self) -> Option<Violation> {
        let over = self.over().min_by_key(|over| over.completed_us)?;
        let live = self.listed.iter().filter(|(_, held)| held.iter().any(|held| !held.is_over)).map(|(list, _)| *list);
        let back = self.allows().chain(live).find(|back| over.completed_us < back.invoked_us)?;
        Some(about(Rule::CameBack, &[over, back]))
    }

    /// Returns the events that show the grant has ended. A deny qualifies if an allow preceded it.
    fn over(&self) -> impl Iterator<Item = &'a Event> {
        let begun_us = self.allows().map(|look| look.completed_us).min().unwrap_or(u64::MAX);
        let is_end = move |(look, is_allowed): &&(&Event, bool)| !is_allowed && begun_us < look.invoked_us;
        let denials = self.looks.iter().filter(is_end).map(|(look, _)| *look);
        let listed = self.listed.iter().filter(|(_, held)| held.iter().any(|held| held.is_over));
        denials.chain(listed.map(|(list, _)| *list)).chain(self.ended.iter().copied())
    }

    /// Returns the shortest time between the invocation of an allowed check and the return of the call that ended the
    /// grant.
    fn margin_us(&self) -> Option<u64> {
        let ended_us = self.first_ended()?.completed_us;
        self.allows().filter_map(|look| ended_us.checked_sub(look.invoked_us)).min()
    }
}

impl Seen {
    fn add(&mut self, request: &Request<'_>) {
        let is_refusal =
            |(_, standing): &(&Event, RequestState)| matches!(standing, RequestState::Denied | RequestState::Withdrawn);
        self.refused += u64::from(request.stood.iter().any(is_refusal));
        let Some(asked) = request.asked.as_ref().filter(|_| request.allows().next().is_some()) else { return };
        let is_denied_from = |from_us: u64| request.looks.iter().any(|(look, is)| !is && from_us < look.invoked_us);
        self.agreed += u64::from(asked.approvals > 0);
        self.later += u64::from(asked.start_us > 0);
        match request.first_ended() {
            Some(ended) => self.given_up += u64::from(is_denied_from(ended.completed_us)),
            None => self.ran_out += u64::from(request.latest.is_some_and(|(_, end_us)| is_denied_from(end_us))),
        }
    }

    fn lacks(&self) -> Vec<String> {
        let all = [
            (self.agreed, "no reviewer-approved grant was seen in use"),
            (self.refused, "no request was denied or withdrawn"),
            (self.later, "no grant with a future start was seen in use"),
            (self.given_up, "no grant was checked after it had been ended"),
            (self.ran_out, "no grant was seen to expire"),
        ];
        all.into_iter().filter(|(count, _)| *count == 0).map(|(_, what)| what.to_owned()).collect()
    }
}
