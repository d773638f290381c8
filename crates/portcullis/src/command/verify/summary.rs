//! The verdict on a history, and its figures. A [`Summary`] is also the JSON output.

use std::collections::HashMap;

use clap::ValueEnum;
use portcullis_checker::revocation::{self, WrongAllow};
use portcullis_checker::{Action, Answer, Key, Operation, Outcome};
use serde::Serialize;

use super::Mode;
use super::workload::History;

/// The fewest acknowledged revocations from which a run concludes that the guarantee held.
const REVOCATIONS_MIN: usize = 10;
/// The number of stale answers that are described.
const EXAMPLES_MAX: usize = 10;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub(super) verdict: Verdict,
    pub(super) consistency: String,
    pub(super) duration_us: u64,
    pub(super) stale_answers: usize,
    /// Descriptions of the first stale answers.
    pub(super) stale_examples: Vec<String>,
    /// What the run would have had to observe in order to conclude.
    pub(super) not_observed: Vec<String>,
    pub(super) checks: Calls,
    pub(super) grants: Calls,
    pub(super) revocations: Calls,
    pub(super) endpoints: Vec<EndpointSummary>,
    pub(super) tenant: String,
    pub(super) tenant_deleted: bool,
    pub(super) notes: Vec<String>,
}

/// Whether the guarantee held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    Held,
    Violated,
    Inconclusive,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EndpointSummary {
    pub(super) endpoint: String,
    pub(super) stale_answers: usize,
    pub(super) checks: Calls,
    pub(super) revocations: Calls,
    pub(super) last_error: Option<String>,
    /// When each stale answer returned.
    #[serde(skip)]
    pub(super) stale_at_us: Vec<u64>,
}

/// The figures of one kind of call. Latencies are those of the calls that succeeded.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Calls {
    pub(super) ok: usize,
    /// Calls that were refused or timed out.
    pub(super) failed: usize,
    /// The longest time in which none succeeded, including the start and the end of the run.
    pub(super) longest_gap_us: u64,
    pub(super) p50_us: Option<u64>,
    pub(super) p99_us: Option<u64>,
    pub(super) max_us: Option<u64>,
}

impl Summary {
    /// Judges a history. The caller fills in the tenant and the notes.
    pub(super) fn of(history: &History) -> Self {
        let (mut stale, _) = revocation::check(judged(history));
        stale.sort_by_key(|wrong| allow_of(*wrong).invoked_us);
        let endpoints = history.endpoints.iter().zip(1..).map(|(endpoint, node)| {
            let allows = stale.iter().map(|wrong| allow_of(*wrong)).filter(|allow| allow.node == node);
            let stale_at_us: Vec<u64> = allows.map(|allow| allow.completed_us).collect();
            EndpointSummary {
                endpoint: endpoint.clone(),
                stale_answers: stale_at_us.len(),
                checks: Calls::of(history, Action::Check, Some(node)),
                revocations: Calls::of(history, Action::Revoke, Some(node)),
                last_error: history.operations.iter().rev().filter(|call| call.node == node).find_map(error_of),
                stale_at_us,
            }
        });
        let not_observed = not_observed(history);
        let verdict = match (stale.is_empty(), not_observed.is_empty()) {
            (false, _) => Verdict::Violated,
            (true, false) => Verdict::Inconclusive,
            (true, true) => Verdict::Held,
        };
        Self {
            verdict,
            consistency: history.mode.to_possible_value().map_or_default(|mode| mode.get_name().to_owned()),
            duration_us: history.duration_us,
            stale_answers: stale.len(),
            stale_examples: stale.iter().take(EXAMPLES_MAX).map(|wrong| describe(history, *wrong)).collect(),
            not_observed,
            checks: Calls::of(history, Action::Check, None),
            grants: Calls::of(history, Action::Grant, None),
            revocations: Calls::of(history, Action::Revoke, None),
            endpoints: endpoints.collect(),
            tenant: String::new(),
            tenant_deleted: false,
            notes: Vec::new(),
        }
    }
}

impl Verdict {
    pub(super) fn exit_status(self) -> u8 {
        match self {
            Self::Held => 0,
            Self::Violated => 1,
            Self::Inconclusive => 2,
        }
    }

    pub(super) fn sentence(self) -> &'static str {
        match self {
            Self::Held => "HELD: no endpoint allowed access that had been revoked",
            Self::Violated => "VIOLATED: access was allowed after it had been revoked",
            Self::Inconclusive => "INCONCLUSIVE: too little was observed to tell",
        }
    }
}

impl Calls {
    fn of(history: &History, action: Action, node: Option<u64>) -> Self {
        let is_selected = |call: &&Operation| call.action == action && node.is_none_or(|node| call.node == node);
        let (ok, failed): (Vec<&Operation>, Vec<&Operation>) =
            history.operations.iter().filter(is_selected).partition(|call| call.answer().is_some());
        let mut times_us: Vec<u64> = ok.iter().map(|call| call.completed_us).chain([0, history.duration_us]).collect();
        let mut latencies_us: Vec<u64> = ok.iter().map(|call| call.completed_us - call.invoked_us).collect();
        times_us.sort_unstable();
        latencies_us.sort_unstable();
        let percentile = |percent: usize| latencies_us.get((ok.len() * percent).div_ceil(100).checked_sub(1)?).copied();
        Self {
            ok: ok.len(),
            failed: failed.len(),
            longest_gap_us: times_us.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default(),
            p50_us: percentile(50),
            p99_us: percentile(99),
            max_us: percentile(100),
        }
    }
}

/// Formats a time with three or four digits.
pub(super) fn time(us: u64) -> String {
    match us {
        0..100_000 => format!("{}.{} ms", us / 1_000, us / 100 % 10),
        100_000..1_000_000 => format!("{} ms", us / 1_000),
        1_000_000.. => format!("{}.{:02} s", us / 1_000_000, us / 10_000 % 100),
    }
}

/// Returns the calls to judge. The checker takes a denial as proof of a revocation, and blames every later allow, so the
/// denials that prove nothing are left out: those that fail closed, and those of a node that lacks the grant.
fn judged(history: &History) -> impl Iterator<Item = &Operation> {
    let grants = history.operations.iter().filter(|call| call.action == Action::Grant);
    let granted: HashMap<Key, u64> = grants.filter_map(|call| Some((call.key, call.revision()?))).collect();
    history.operations.iter().filter(move |call| {
        !call.is_check_answered(Answer::Deny)
            || (history.mode != Mode::FailClosed && call.revision() >= granted.get(&call.key).copied())
    })
}

/// A run concludes only if every endpoint was seen both to allow a grant and to answer for a revoked one.
fn not_observed(history: &History) -> Vec<String> {
    let revocations = history.operations.iter().filter(|call| call.action == Action::Revoke && call.answer().is_some());
    let revoked_us: HashMap<Key, u64> = revocations.map(|call| (call.key, call.completed_us)).collect();
    let mut missing = Vec::new();
    if revoked_us.len() < REVOCATIONS_MIN {
        missing.push(format!(
            "{} revocations were acknowledged, and {REVOCATIONS_MIN} are needed: give a longer --for, with a majority connected",
            revoked_us.len()
        ));
    }
    let is_revoked = |call: &Operation| revoked_us.get(&call.key).is_some_and(|at_us| *at_us < call.invoked_us);
    for (endpoint, node) in history.endpoints.iter().zip(1..) {
        let calls = || history.operations.iter().filter(|call| call.node == node);
        let lack = if !calls().any(|call| call.is_check_answered(Answer::Allow)) {
            "allowed no check of a live grant"
        } else if !calls().any(|call| call.action == Action::Check && call.answer().is_some() && is_revoked(call)) {
            "answered no check of a revoked grant"
        } else {
            continue;
        };
        missing.push(format!("`{endpoint}` {lack}: let it serve for a part of the run, or leave it out of --endpoint"));
    }
    missing
}

fn allow_of(wrong: WrongAllow<'_>) -> &Operation {
    match wrong {
        WrongAllow::BeforeGrant { allow }
        | WrongAllow::AfterRevoke { allow, .. }
        | WrongAllow::AfterDeny { allow, .. } => allow,
    }
}

fn describe(history: &History, wrong: WrongAllow<'_>) -> String {
    let address = |call: &Operation| {
        let found = history.endpoints.iter().zip(1..).find(|(_, node)| *node == call.node);
        found.map_or_default(|(address, _)| address.as_str())
    };
    let allow = allow_of(wrong);
    let after = |earlier: &Operation| time(allow.invoked_us - earlier.completed_us);
    let when = match wrong {
        WrongAllow::BeforeGrant { .. } => "before it was created".to_owned(),
        WrongAllow::AfterRevoke { revoke, .. } => {
            format!("{} after its revocation had returned from {}", after(revoke), address(revoke))
        }
        WrongAllow::AfterDeny { deny, .. } => format!("{} after {} had denied it", after(deny), address(deny)),
    };
    format!("at {}, {} allowed grant {} in a check sent {when}", time(allow.invoked_us), address(allow), allow.key)
}

fn error_of(call: &Operation) -> Option<String> {
    match &call.outcome {
        Outcome::Ok { .. } => None,
        Outcome::Fail { error } | Outcome::Unknown { error } => Some(error.clone()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn call(key: u64, action: Action, answer: Answer, invoked_us: u64) -> Operation {
        let way = String::new();
        let outcome = Outcome::Ok { answer, revision: 1 };
        Operation { client: 1, node: 1, key: Key(key), way, action, invoked_us, completed_us: invoked_us + 5, outcome }
    }

    /// Returns a run of 100 µs in which one endpoint grants, allows, revokes and denies each key.
    pub(in crate::command::verify) fn history(keys: u64) -> History {
        let life = |key| {
            [
                call(key, Action::Grant, Answer::Done, 0),
                call(key, Action::Check, Answer::Allow, 10),
                call(key, Action::Revoke, Answer::Done, 40),
                call(key, Action::Check, Answer::Deny, 50),
            ]
        };
        let operations = (0..keys).flat_map(life).collect();
        History { endpoints: vec!["a:1".to_owned()], mode: Mode::Linearizable, operations, duration_us: 100 }
    }

    #[test]
    fn a_run_concludes_with_enough_revocations_and_answers_from_every_endpoint() {
        let mut run = history(10);
        let summary = Summary::of(&run);
        assert_eq!((summary.verdict, summary.checks.p99_us), (Verdict::Held, Some(5)));
        assert_eq!((summary.checks.longest_gap_us, summary.revocations.longest_gap_us), (45, 55));
        assert_eq!(Summary::of(&history(9)).verdict, Verdict::Inconclusive);
        run.endpoints.push("silent:1".to_owned());
        assert_eq!(Summary::of(&run).verdict, Verdict::Inconclusive);
    }

    #[test]
    fn one_stale_answer_is_a_violation_however_little_was_observed() {
        let mut run = history(1);
        run.operations.push(call(0, Action::Check, Answer::Allow, 46));
        let summary = Summary::of(&run);
        assert_eq!((summary.verdict, summary.endpoints[0].stale_answers), (Verdict::Violated, 1));
    }

    #[test]
    fn a_denial_shows_no_revocation_if_it_fails_closed_or_predates_the_grant() {
        let mut run = history(10);
        run.operations.extend([call(0, Action::Check, Answer::Deny, 20), call(0, Action::Check, Answer::Allow, 30)]);
        assert_eq!(Summary::of(&run).verdict, Verdict::Violated);
        run.mode = Mode::FailClosed;
        assert_eq!(Summary::of(&run).verdict, Verdict::Held);
        run.mode = Mode::MinimizeLatency;
        run.operations[0].outcome = Outcome::Ok { answer: Answer::Done, revision: 2 };
        assert_eq!(Summary::of(&run).verdict, Verdict::Held);
    }
}
