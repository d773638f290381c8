//! The verdict on a history.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checker::{Checker, Findings, Violation, agreement, liveness};
use crate::coverage::{Coverage, Shortfall};
use crate::history::{Action, History, Phase};
use crate::nemesis::Nemesis;
use crate::workload;

/// The maximum number of violations printed in full.
pub const VIOLATIONS_MAX: usize = 50;

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// There was no violation, and coverage was sufficient.
    Pass,
    /// There was a violation.
    Fail,
    /// A checker could not decide, or the history is incomplete.
    Unknown,
    /// Coverage was too low for the run to be conclusive.
    Rejected,
}

/// A verdict and its evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// The verdict.
    pub verdict: Verdict,
    /// The violations found.
    pub violations: Vec<Violation>,
    /// Descriptions of the cases that could not be decided.
    pub doubts: Vec<String>,
    /// The coverage gaps.
    pub shortfalls: Vec<Shortfall>,
    /// The coverage counters.
    pub coverage: Coverage,
    /// The shortest time, in microseconds, between the invocation of an allowed check and the return of a later
    /// revocation.
    pub margin_us: Option<u64>,
    /// Informational notes from the checkers.
    #[serde(default)]
    pub facts: Vec<String>,
}

/// Runs all applicable checkers on a history.
pub fn analyse(history: &History) -> Assessment {
    let mut doubts = Vec::new();
    if !history.phases.contains_key(&Phase::End) {
        doubts.push("the history is incomplete: the run was aborted".to_owned());
    }
    let checkers = workload::find(&history.run.workload).map(|kind| kind.checkers);
    if checkers.is_none() {
        doubts.push(format!("there are no checkers for the workload `{}`", history.run.workload));
    }
    let coverage = Coverage::of(history);
    let mut shortfalls = coverage.shortfalls(history);
    let (mut violations, mut facts, mut margin_us) = (Vec::new(), Vec::new(), None);
    for analyse in checkers.unwrap_or_default().iter().chain([&agreement::CHECKER, &liveness::CHECKER]) {
        let findings = run_checker(analyse, history);
        violations.extend(findings.violations);
        doubts.extend(findings.doubts);
        shortfalls.extend(findings.untried.into_iter().map(Shortfall::Untried));
        facts.extend(findings.facts);
        margin_us = [margin_us, findings.margin_us].into_iter().flatten().min();
    }
    let verdict = if !violations.is_empty() {
        Verdict::Fail
    } else if !doubts.is_empty() {
        Verdict::Unknown
    } else if !shortfalls.is_empty() {
        Verdict::Rejected
    } else {
        Verdict::Pass
    };
    Assessment { verdict, violations, doubts, shortfalls, coverage, margin_us, facts }
}

/// Runs a checker. If clocks drifted beyond the bound that leases assume, only writes and final reads must be correct.
fn run_checker(checker: &Checker, history: &History) -> Findings {
    let mut findings = (checker.analyse)(history);
    let is_wild = history.run.nemeses.iter().any(|nemesis| nemesis == Nemesis::ClockWild.name());
    if is_wild && !findings.violations.is_empty() {
        let finally_us = history.phases.get(&Phase::FinalReads).copied().unwrap_or(u64::MAX);
        let mut promised = history.clone();
        promised.operations.retain(|call| call.action != Action::Check || call.invoked_us >= finally_us);
        let Findings { violations, doubts, .. } = (checker.analyse)(&promised);
        let excused = findings.violations.len().saturating_sub(violations.len());
        findings
            .facts
            .push(format!("{}: {excused} violations by checks under `clock-wild` are tolerated", checker.name));
        findings = Findings { violations, doubts, ..findings };
    }
    findings
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::Unknown => "UNKNOWN",
            Self::Rejected => "REJECTED",
        })
    }
}

impl fmt::Display for Assessment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for violation in self.violations.iter().take(VIOLATIONS_MAX) {
            writeln!(f, "WRONG: {violation}")?;
        }
        if let Some(more) = self.violations.len().checked_sub(VIOLATIONS_MAX).filter(|more| *more > 0) {
            writeln!(f, "and {more} more")?;
        }
        for doubt in &self.doubts {
            writeln!(f, "undecided: {doubt}")?;
        }
        for shortfall in &self.shortfalls {
            writeln!(f, "not covered: {shortfall}")?;
        }
        writeln!(f, "{}", self.coverage)?;
        for fact in &self.facts {
            writeln!(f, "{fact}")?;
        }
        write!(f, "{}", self.verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Rule;
    use crate::history::samples::{check, done, history};
    use crate::history::{Answer, Operation, StateHash};

    /// Returns a fault-free run with sufficient coverage.
    fn sound() -> History {
        let mut operations =
            vec![done(Action::Grant, 0, 10, 5), check(Answer::Allow, 45, 46, 5), done(Action::Revoke, 50, 70, 7)];
        operations.extend((1..=3).map(|node| Operation { node, ..check(Answer::Deny, 101, 102, 7) }));
        let mut history = history(operations);
        history.run.nemeses.clear();
        history.phases.extend([(Phase::Traffic, 0), (Phase::Healed, 90), (Phase::FinalReads, 100), (Phase::End, 110)]);
        history.hashes = (1..=3).map(|node| StateHash { node, revision: 7, hash: "ab".to_owned() }).collect();
        history
    }

    #[test]
    fn a_valid_run_passes() {
        let assessment = analyse(&sound());
        assert_eq!((assessment.verdict, assessment.margin_us), (Verdict::Pass, Some(25)), "{assessment}");
    }

    #[test]
    fn all_checkers_detect_a_stale_allow() {
        let mut history = sound();
        history.operations.push(Operation { node: 3, ..check(Answer::Allow, 103, 104, 6) });
        let assessment = analyse(&history);
        assert_eq!(assessment.verdict, Verdict::Fail);
        let rules: Vec<Rule> = assessment.violations.iter().map(|violation| violation.rule).collect();
        assert_eq!(rules, [Rule::AllowAfterRevoke, Rule::Linearizable, Rule::RevisionOrder]);
    }

    #[test]
    fn clock_wild_tolerates_a_stale_allow_except_in_final_reads() {
        let fails = |nemesis: Nemesis, at_us| {
            let mut history = sound();
            history.run.nemeses = vec![nemesis.name().to_owned()];
            history.operations.push(check(Answer::Allow, at_us, at_us + 1, 6));
            history.operations.sort_by_key(|call| call.invoked_us);
            analyse(&history).verdict == Verdict::Fail
        };
        assert!(!fails(Nemesis::ClockWild, 80));
        assert!(fails(Nemesis::ClockWild, 103) && fails(Nemesis::ClockRate, 80));
    }

    #[test]
    fn an_undecided_run_does_not_pass() {
        let mut history = sound();
        history.phases.remove(&Phase::End);
        assert_eq!(analyse(&history).verdict, Verdict::Unknown);
        let mut history = sound();
        history.hashes.pop();
        assert_eq!(analyse(&history).verdict, Verdict::Unknown);
        let mut history = sound();
        history.run.workload = "weather".to_owned();
        assert_eq!(analyse(&history).verdict, Verdict::Unknown, "it has no checkers");
    }

    #[test]
    fn each_workload_uses_its_own_checkers() {
        let mut history = sound();
        history.run.workload = "new-enemy".to_owned();
        let assessment = analyse(&history);
        assert_eq!(assessment.verdict, Verdict::Rejected, "new content was never checked");
        assert!(matches!(assessment.shortfalls.as_slice(), [Shortfall::Untried(_)]), "{assessment}");
    }

    #[test]
    fn states_and_revisions_of_an_external_system_are_not_checked() {
        let mut history = sound();
        (history.run.system, history.hashes) = (Some("another".to_owned()), Vec::new());
        assert_eq!(analyse(&history).verdict, Verdict::Pass);
        history.operations.push(Operation { node: 3, ..check(Answer::Allow, 103, 104, 0) });
        let rules: Vec<Rule> = analyse(&history).violations.iter().map(|violation| violation.rule).collect();
        assert_eq!(rules, [Rule::AllowAfterRevoke, Rule::Linearizable]);
    }

    #[test]
    fn low_coverage_neither_passes_nor_hides_a_failure() {
        let mut history = sound();
        history.run.revokes_min = 2;
        assert_eq!(analyse(&history).verdict, Verdict::Rejected);
        history.hashes[0].hash = "cd".to_owned();
        assert_eq!(analyse(&history).verdict, Verdict::Fail);
    }
}
