//! Checks that API keys and permissions work until they are revoked, and never afterwards.
//!
//! An accepted call is a violation if it began after the revocation of its secret had returned, or after the revocation
//! of every permission that its service account may have held. A rejected call is a violation if the key and the
//! permission were created before it began and no revocation of either had been invoked when it ended, since a write
//! applies on every node once it has returned. Calls without a response are ignored.
//!
//! Revoking all secrets covers those whose creation had returned when the revocation began. A concurrently created
//! secret may survive.

use std::collections::BTreeMap;

use crate::history::{Event, EventOutcome, History, TypedEvent};
use crate::workload::keys::{Answer, CallKind, ClientAction, KEPT_OUT, SHARD};

use super::{Checker, Findings, Rule, Violation, about, unreadable};

/// The checker.
pub const CHECKER: Checker = Checker {
    name: "keys",
    what: "API keys and permissions work until they are revoked, and never afterwards",
    analyse,
};

/// The observations about one API key and its service account's permission.
#[derive(Default)]
struct Key<'a> {
    /// The calls that created its secrets, by secret number.
    made: BTreeMap<u32, &'a Event>,
    /// Revocations that took effect or may have, with the secret number; 0 means all secrets.
    revoked: Vec<(&'a Event, u32)>,
    /// The grants of the permission, by round number.
    rounds: BTreeMap<u32, Round<'a>>,
    calls: Vec<Call<'a>>,
}

/// One round of granting and revoking the permission. Each event took effect or may have.
#[derive(Default)]
struct Round<'a> {
    given: Vec<&'a Event>,
    taken: Vec<&'a Event>,
}

/// A call that was accepted or rejected.
struct Call<'a> {
    event: &'a Event,
    secret: u32,
    kind: CallKind,
    is_accepted: bool,
}

/// Coverage counters, in calls.
#[derive(Default)]
struct Seen {
    let_in: u64,
    without_key: u64,
    without_right: u64,
}

fn analyse(history: &History) -> Findings {
    let events = match history.told::<ClientAction>() {
        Ok(events) => events,
        Err(foreign) => return unreadable(&foreign),
    };
    let mut findings = Findings::default();
    let mut seen = Seen::default();
    let keys = keys(&events);
    let has_shard = history.run.workload == SHARD.name;
    for key in keys.values() {
        for call in &key.calls {
            seen.add(key, call);
            findings.margin_us = [findings.margin_us, key.margin_us(call)].into_iter().flatten().min();
        }
        // One violation of each kind per key is enough.
        findings.violations.extend(key.calls.iter().find_map(|call| key.let_in_after_revoke(call)));
        findings.violations.extend(key.calls.iter().find_map(|call| key.kept_out(call, has_shard)));
    }
    findings.untried = seen.lacks();
    let Seen { let_in, without_key, without_right } = seen;
    findings.facts.push(format!(
        "{} keys; {let_in} calls accepted, {without_key} rejected after a key revocation, {without_right} \
         rejected after a permission revocation",
        keys.len()
    ));
    findings.facts.extend(findings.margin_us.map(|us| format!("smallest margin: {us} us")));
    findings
}

fn keys<'a>(events: &'a [TypedEvent<'a, ClientAction>]) -> BTreeMap<u64, Key<'a>> {
    let mut keys: BTreeMap<u64, Key<'a>> = BTreeMap::new();
    for TypedEvent { deed, answer, event } in events {
        let may_be = event.may_have_happened();
        match *deed {
            ClientAction::Create { key } | ClientAction::Rotate { key } => {
                if let Some(Answer::Made(secret)) = answer {
                    keys.entry(key).or_default().made.insert(*secret, event);
                }
            }
            ClientAction::Revoke { key, secret } if may_be => {
                keys.entry(key).or_default().revoked.push((event, secret));
            }
            ClientAction::Give { key, round } if may_be => {
                keys.entry(key).or_default().rounds.entry(round).or_default().given.push(event);
            }
            ClientAction::Take { key, round } if may_be => {
                keys.entry(key).or_default().rounds.entry(round).or_default().taken.push(event);
            }
            ClientAction::Revoke { .. } | ClientAction::Give { .. } | ClientAction::Take { .. } => {}
            ClientAction::Call { key, secret, call_kind } => {
                let call = is_accepted(event, answer.as_ref());
                let call = call.map(|is_accepted| Call { event, secret, kind: call_kind, is_accepted });
                keys.entry(key).or_default().calls.extend(call);
            }
        }
    }
    keys
}

/// Returns whether a call was accepted, or `None` if that is unknown.
fn is_accepted(event: &Event, answer: Option<&Answer>) -> Option<bool> {
    match (&event.came, answer) {
        (EventOutcome::Ok { .. }, Some(Answer::LetIn)) => Some(true),
        (EventOutcome::Ok { .. }, Some(Answer::KeptOut(_))) => Some(false),
        (EventOutcome::Fail { reason, .. }, _) => KEPT_OUT.contains(&reason.as_str()).then_some(false),
        (EventOutcome::Ok { .. } | EventOutcome::Unknown { .. }, _) => None,
    }
}

impl<'a> Key<'a> {
    /// Returns the first acknowledged revocation that definitely covers this secret.
    fn revocation(&self, secret: u32) -> Option<&'a Event> {
        let made_us = self.made.get(&secret)?.completed_us;
        let is_of = |(revoked, of): &&(&Event, u32)| {
            revoked.is_ok() && (*of == secret || *of == 0 && made_us < revoked.invoked_us)
        };
        self.revoked.iter().filter(is_of).map(|(revoked, _)| *revoked).min_by_key(|revoked| revoked.completed_us)
    }

    fn let_in_after_revoke(&self, call: &Call<'a>) -> Option<Violation> {
        if !call.is_accepted {
            return None;
        }
        let is_before = |revoked: &&Event| revoked.completed_us < call.event.invoked_us;
        if let Some(revoked) = self.revocation(call.secret).filter(is_before) {
            return Some(about(Rule::LetInAfterRevoke, &[revoked, call.event]));
        }
        if !call.kind.needs_right() || self.rounds.values().any(|round| round.may_hold(call.event)) {
            return None;
        }
        let taken = self.rounds.values().rev().find_map(Round::first_taken);
        let events: Vec<&Event> = taken.into_iter().chain([call.event]).collect();
        Some(about(Rule::LetInAfterRevoke, &events))
    }

    /// Finds a rejection that no concurrent operation explains.
    fn kept_out(&self, call: &Call<'a>, has_shard: bool) -> Option<Violation> {
        let made = *self.made.get(&call.secret)?;
        let is_of = |of: u32| of == 0 || of == call.secret;
        let may_be_revoked =
            self.revoked.iter().any(|(revoked, of)| is_of(*of) && revoked.invoked_us <= call.event.completed_us);
        if call.is_accepted || may_be_revoked || made.completed_us >= call.event.invoked_us {
            return None;
        }
        // A new secret is returned even if a shard has not copied it. Any later write that succeeds has waited for that.
        let mut later = self.rounds.values().flat_map(|round| round.given.iter().chain(&round.taken));
        let confirms = |write: &&Event| {
            write.is_ok() && made.completed_us < write.invoked_us && write.completed_us < call.event.invoked_us
        };
        if has_shard && !later.any(confirms) {
            return None;
        }
        if !call.kind.needs_right() {
            return Some(about(Rule::KeptOut, &[made, call.event]));
        }
        let given = self.rounds.values().find_map(|round| round.surely_given(call.event))?;
        Some(about(Rule::KeptOut, &[made, given, call.event]))
    }

    /// Returns how long an accepted call began before the revocation of its secret returned.
    fn margin_us(&self, call: &Call<'a>) -> Option<u64> {
        if !call.is_accepted {
            return None;
        }
        let revoked_us = self.revocation(call.secret)?.completed_us;
        revoked_us.checked_sub(call.event.invoked_us)
    }
}

impl<'a> Round<'a> {
    /// Returns the first acknowledged revocation of the permission.
    fn first_taken(&self) -> Option<&'a Event> {
        self.taken.iter().copied().filter(|taken| taken.is_ok()).min_by_key(|taken| taken.completed_us)
    }

    /// Returns whether the permission may have been held at some point during the call.
    fn may_hold(&self, call: &Event) -> bool {
        let is_over = self.first_taken().is_some_and(|taken| taken.completed_us < call.invoked_us);
        !is_over && self.given.iter().any(|given| given.invoked_us <= call.completed_us)
    }

    /// Returns the grant, if the permission was definitely held throughout the call.
    fn surely_given(&self, call: &Event) -> Option<&'a Event> {
        if self.taken.iter().any(|taken| taken.invoked_us <= call.completed_us) {
            return None;
        }
        self.given.iter().copied().find(|given| given.is_ok() && given.completed_us < call.invoked_us)
    }
}

impl Seen {
    fn add(&mut self, key: &Key<'_>, call: &Call<'_>) {
        let is_before = |revoked: &Event| revoked.completed_us < call.event.invoked_us;
        if call.is_accepted {
            self.let_in += 1;
        } else if key.revocation(call.secret).is_some_and(is_before) {
            self.without_key += 1;
        } else if key.rounds.values().any(|round| round.first_taken().is_some_and(is_before)) {
            self.without_right += 1;
        }
    }

    fn lacks(&self) -> Vec<String> {
        let all = [
            (self.let_in, "no call was accepted"),
            (self.without_key, "no call used a revoked key"),
            (self.without_right, "no call was made after its permission had been revoked"),
        ];
        all.into_iter().filter(|(count, _)| *count == 0).map(|(_, what)| what.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{event, lost, of_events, ok, refused};

    const KEY: u64 = 1;

    fn create() -> Event {
        event(&ClientAction::Create { key: KEY }, 0, 5, ok(Answer::Made(1), 2))
    }

    fn rotate(invoked_us: u64) -> Event {
        event(&ClientAction::Rotate { key: KEY }, invoked_us, invoked_us + 5, ok(Answer::Made(2), 2))
    }

    fn done() -> EventOutcome {
        ok(Answer::Done, 3)
    }

    fn revoke(secret: u32, invoked_us: u64, came: EventOutcome) -> Event {
        event(&ClientAction::Revoke { key: KEY, secret }, invoked_us, invoked_us + 5, came)
    }

    fn give(round: u32, invoked_us: u64, came: EventOutcome) -> Event {
        event(&ClientAction::Give { key: KEY, round }, invoked_us, invoked_us + 5, came)
    }

    fn take(round: u32, invoked_us: u64, came: EventOutcome) -> Event {
        event(&ClientAction::Take { key: KEY, round }, invoked_us, invoked_us + 5, came)
    }

    fn call(secret: u32, call_kind: CallKind, invoked_us: u64, is_accepted: bool) -> Event {
        let reason = "UNAUTHENTICATED".to_owned();
        let came = match (call_kind, is_accepted) {
            (_, true) => ok(Answer::LetIn, 4),
            (CallKind::Write, false) => EventOutcome::Fail { reason, error: "no".to_owned() },
            (CallKind::Name | CallKind::Check, false) => ok(Answer::KeptOut(reason), 0),
        };
        event(&ClientAction::Call { key: KEY, secret, call_kind }, invoked_us, invoked_us + 5, came)
    }

    /// What is found where the key was made by 5 and its service has the right from 15 on.
    fn found(events: impl IntoIterator<Item = Event>) -> Vec<Rule> {
        judged([create(), give(1, 10, done())].into_iter().chain(events))
    }

    fn judged(events: impl IntoIterator<Item = Event>) -> Vec<Rule> {
        analyse(&of_events(events)).violations.into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn a_key_is_valid_until_it_is_revoked() {
        for call_kind in CallKind::ALL {
            let valid = [call(1, call_kind, 20, true), revoke(0, 30, done()), call(1, call_kind, 40, false)];
            assert_eq!(found(valid), [], "{call_kind:?}");
            assert_eq!(found([revoke(0, 30, done()), call(1, call_kind, 36, true)]), [Rule::LetInAfterRevoke]);
            assert_eq!(found([revoke(1, 30, done()), call(1, call_kind, 36, true)]), [Rule::LetInAfterRevoke]);
            assert_eq!(found([call(1, call_kind, 20, false)]), [Rule::KeptOut], "{call_kind:?}");
        }
    }

    #[test]
    fn a_concurrent_revocation_permits_either_outcome() {
        for is_accepted in [true, false] {
            let during = |came| [revoke(0, 30, came), call(1, CallKind::Check, 32, is_accepted)];
            assert_eq!(found(during(done())), []);
            let after = |came| [revoke(0, 30, came), call(1, CallKind::Check, 90, is_accepted)];
            assert_eq!(found(after(lost())), [], "it may take effect later, or never");
            assert_eq!(found([take(1, 30, lost()), call(1, CallKind::Write, 90, is_accepted)]), []);
        }
        let refused = [revoke(0, 30, refused()), call(1, CallKind::Check, 90, false)];
        assert_eq!(found(refused), [Rule::KeptOut], "it never took effect");
    }

    #[test]
    fn secrets_are_revoked_independently() {
        let rotated = || [rotate(20), revoke(1, 30, done())];
        let calls = |first, second| [call(1, CallKind::Name, 40, first), call(2, CallKind::Name, 40, second)];
        assert_eq!(found(rotated().into_iter().chain(calls(false, true))), []);
        assert_eq!(found(rotated().into_iter().chain(calls(true, true))), [Rule::LetInAfterRevoke]);
        assert_eq!(found(rotated().into_iter().chain(calls(false, false))), [Rule::KeptOut]);
        let meanwhile = [rotate(28), revoke(0, 30, done()), call(2, CallKind::Name, 40, true)];
        assert_eq!(found(meanwhile), [], "it may have been created after the revocation");
    }

    #[test]
    fn a_permission_applies_until_revoked_and_again_once_regranted() {
        let taken = || take(1, 30, done());
        assert_eq!(found([taken(), call(1, CallKind::Check, 40, false), call(1, CallKind::Name, 40, true)]), []);
        assert_eq!(found([taken(), call(1, CallKind::Write, 40, true)]), [Rule::LetInAfterRevoke]);
        assert_eq!(found([taken(), call(1, CallKind::Name, 40, false)]), [Rule::KeptOut], "it needs no permission");
        let back = |is_accepted| [taken(), give(2, 40, done()), call(1, CallKind::Check, 50, is_accepted)];
        assert_eq!(found(back(true)), []);
        assert_eq!(found(back(false)), [Rule::KeptOut]);
        assert_eq!(found([taken(), give(2, 40, lost()), call(1, CallKind::Check, 50, false)]), []);
        assert_eq!(
            judged([create(), call(1, CallKind::Check, 50, true)]),
            [Rule::LetInAfterRevoke],
            "it never had one"
        );
    }

    #[test]
    fn a_run_with_too_little_coverage_is_inconclusive() {
        let lacks = |events: Vec<Event>| analyse(&of_events(events)).untried.len();
        assert_eq!(lacks(vec![create()]), 3);
        let both = vec![
            create(),
            give(1, 10, done()),
            call(1, CallKind::Check, 20, true),
            take(1, 30, done()),
            call(1, CallKind::Check, 40, false),
            revoke(0, 50, done()),
            call(1, CallKind::Check, 60, false),
        ];
        assert_eq!(lacks(both), 0);
    }
}
