//! A connected majority keeps acknowledging revocations. In workloads without revocations, any write stands in for them.
//!
//! The run is cut into periods in which the same nodes are down or cut off. Each change may cost an election or a lease, so the
//! bound starts again with each period. A period is exempt if half of the voters are affected, or a fault is active under which
//! progress is not promised.

use std::collections::BTreeSet;

use super::{Checker, Findings, Rule, Violation, about};
use crate::cluster::facility::Facility;
use crate::cluster::shard::ROOT_NODE;
use crate::history::{Action, Call, FaultStart, History, Phase, Run};
use crate::nemesis::Nemesis;
use crate::workload;

/// The checker.
pub const CHECKER: Checker = Checker {
    name: "liveness",
    what: "a connected majority acknowledges a revocation at least every 8 s, or 14.5 s after a wide-area failure",
    analyse: check,
};

/// Covers an election, a lease and the transmission of a large entry.
const STALL_US_MAX: u64 = 8_000_000;
/// Two leases and an election with `--wide-area`.
const WIDE_AREA_STALL_US_MAX: u64 = 14_500_000;
/// A stall is a violation only if at least this many calls were attempted during it.
const ATTEMPTS_MIN: usize = 3;
/// Faults that take their victims out of the cluster without affecting the other nodes.
const OUTAGES: [Nemesis; 12] = [
    Nemesis::Kill,
    Nemesis::Pause,
    Nemesis::Stall,
    Nemesis::Partition,
    Nemesis::Power,
    Nemesis::Region,
    Nemesis::Operator,
    Nemesis::Mtu,
    Nemesis::Minority,
    Nemesis::Flap,
    Nemesis::Lag,
    Nemesis::Ocean,
];

/// An interval during which the same faults are active.
struct Period {
    from_us: u64,
    until_us: u64,
    affected: BTreeSet<u64>,
}

fn check(history: &History) -> Findings {
    let revocations = history.operations.iter().filter(|operation| operation.action == Action::Revoke).map(Call::from);
    let writes = history.calls().filter(|call| call.writes);
    let calls: Vec<Call> = if history.operations.is_empty() { writes.collect() } else { revocations.collect() };
    let (mut findings, mut longest_us) = (Findings::default(), 0);
    let stall_us_max = stall_us_max(history);
    for Period { from_us, until_us, affected } in periods(history) {
        // An isolated leader may still serve its own clients, but that does not help the majority's clients.
        let acknowledged =
            calls.iter().filter(|call| call.answered && !affected.contains(&call.node)).map(|call| call.completed_us);
        let mut times: Vec<u64> =
            acknowledged.filter(|at| (from_us..until_us).contains(at)).chain([from_us, until_us]).collect();
        times.sort_unstable();
        for gap in times.windows(2).map(|pair| pair[0]..pair[1]) {
            let gap_us = gap.end - gap.start;
            longest_us = longest_us.max(gap_us);
            let is_attempt = |call: &&Call| gap.contains(&call.invoked_us) && !affected.contains(&call.node);
            if gap_us > stall_us_max && calls.iter().filter(is_attempt).count() >= ATTEMPTS_MIN {
                let detail = format!("none for {} ms, from {} ms into the run", gap_us / 1_000, gap.start / 1_000);
                findings.violations.push(Violation { detail, ..about(Rule::Liveness, &[]) });
            }
        }
    }
    findings.facts.push(format!("liveness: the longest pause with a connected majority was {} ms", longest_us / 1_000));
    findings
}

/// Slow links alone cost no lease and no election, so they do not raise the bound.
fn stall_us_max(history: &History) -> u64 {
    let mut nemeses = history.run.nemeses.iter().filter_map(|name| Nemesis::named(name));
    let has_failures = nemeses.clone().any(|nemesis| nemesis != Nemesis::Wan);
    let is_wide_area = nemeses.any(|nemesis| nemesis.needs().contains(&Facility::WideArea));
    if has_failures && is_wide_area { WIDE_AREA_STALL_US_MAX } else { STALL_US_MAX }
}

/// Returns the periods in which the cluster must make progress.
fn periods(history: &History) -> Vec<Period> {
    let (Some(&start_us), Some(&end_us)) = (history.phases.get(&Phase::Traffic), history.phases.get(&Phase::Healed))
    else {
        return Vec::new();
    };
    let span = |strike: &FaultStart| strike.at_us..history.relief_us(strike.step).unwrap_or(end_us);
    let is_harmless =
        |strike: &FaultStart| matches!(Nemesis::named(&strike.nemesis), Some(Nemesis::Wan | Nemesis::Move));
    let faults: Vec<&FaultStart> = history.strikes.iter().filter(|strike| !is_harmless(strike)).collect();
    let changes = faults.iter().flat_map(|strike| [span(strike).start, span(strike).end]).chain([start_us, end_us]);
    let changes: Vec<u64> =
        changes.filter(|at| (start_us..=end_us).contains(at)).collect::<BTreeSet<_>>().into_iter().collect();
    let period = |pair: &[u64]| {
        let active = || faults.iter().filter(|strike| span(strike).contains(&pair[0]));
        let retired = history.retired.iter().filter(|retired| retired.at_us < pair[1]).map(|retired| retired.node);
        let affected: BTreeSet<u64> = active().flat_map(|strike| strike.victims.clone()).chain(retired).collect();
        let are_outages = active().all(|strike| OUTAGES.iter().any(|outage| outage.name() == strike.nemesis));
        (are_outages && has_majority(&history.run, &affected)).then_some(Period {
            from_us: pair[0],
            until_us: pair[1],
            affected,
        })
    };
    changes.windows(2).filter_map(period).collect()
}

/// Returns whether the Raft groups that the workload writes to have majorities without these nodes.
fn has_majority(run: &Run, affected: &BTreeSet<u64>) -> bool {
    let has_shard = workload::find(&run.workload).is_some_and(workload::Kind::has_shard);
    let last_voter = run.nodes.saturating_sub(run.learners);
    let has_no_vote = |node: u64| (last_voter + 1..=run.nodes).contains(&node) || (has_shard && node == ROOT_NODE);
    let lost = affected.iter().filter(|node| !has_no_vote(**node)).count() as u64;
    let needs_root =
        run.workload == workload::keys::SHARD.name || run.nemeses.iter().any(|name| name == Nemesis::Move.name());
    lost * 2 < last_voter.saturating_sub(u64::from(has_shard)) && !(needs_root && affected.contains(&ROOT_NODE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::FaultEnd;
    use crate::history::samples::{done, history, unknown};

    const SECOND_US: u64 = 1_000_000;

    /// Returns whether a 30 s run fails if node 1 is called every second and acknowledges nothing during `stall`. Each
    /// fault is a nemesis, its victims, and its first and last second.
    fn fails(stall: std::ops::Range<u64>, faults: &[(Nemesis, &[u64], u64, u64)]) -> bool {
        let revocation = |second: u64| {
            let at_us = second * SECOND_US;
            if stall.contains(&second) {
                unknown(Action::Revoke, at_us, at_us + 1)
            } else {
                done(Action::Revoke, at_us, at_us + 1, 1)
            }
        };
        let mut history = history((0..30).map(revocation));
        history.phases.extend([(Phase::Traffic, 0), (Phase::Healed, 30 * SECOND_US)]);
        for (step, (nemesis, victims, from, until)) in (1..).zip(faults) {
            let (nemesis, victims, at_us) = (nemesis.name().to_owned(), victims.to_vec(), from * SECOND_US);
            history.strikes.push(FaultStart {
                step,
                at_us,
                nemesis,
                what: String::new(),
                victims,
                leader: None,
                holders: Vec::new(),
            });
            history.reliefs.push(FaultEnd { step, at_us: until * SECOND_US });
        }
        !check(&history).violations.is_empty()
    }

    #[test]
    fn a_stall_fails_with_a_connected_majority_even_on_slow_links() {
        assert!(!fails(10..16, &[]));
        assert!(fails(10..20, &[]));
        assert!(fails(21..30, &[]), "until the end");
        assert!(fails(10..20, &[(Nemesis::Wan, &[1, 2, 3], 5, 14), (Nemesis::Wan, &[1, 2, 3], 16, 25)]));
        assert!(fails(10..20, &[(Nemesis::Kill, &[3], 9, 25)]));
        assert!(fails(10..20, &[(Nemesis::Operator, &[3], 9, 25)]));
    }

    #[test]
    fn a_stall_is_allowed_where_progress_is_not_guaranteed() {
        assert!(!fails(10..20, &[(Nemesis::Kill, &[2], 9, 25), (Nemesis::Pause, &[3], 9, 25)]), "no majority");
        assert!(!fails(10..20, &[(Nemesis::Kill, &[1], 9, 25)]), "only the dead node was called");
        assert!(!fails(10..20, &[(Nemesis::Bandwidth, &[3], 9, 25)]), "a link below 2 Mbit/s");
        assert!(!fails(10..20, &[(Nemesis::Kill, &[2], 9, 14), (Nemesis::Kill, &[3], 15, 25)]), "two stalls");
    }
}
