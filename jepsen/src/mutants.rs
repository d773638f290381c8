//! Mutants: rules that nodes deliberately break, and how each is detected.
//!
//! A passing run is meaningful only if the harness can detect real bugs. A node built with the feature `planted-faults`
//! breaks the one rule that its environment names.

mod all;
pub mod scenario;
pub mod stage;

use crate::checker::{Rule, Violation};
use crate::schedule::Nemesis;

pub use all::ALL;
use scenario::Scenario;

/// The environment variable that selects the mutant.
pub const VARIABLE: &str = "PORTCULLIS_PLANTED_FAULT";

/// The suffix to a mutant's name that makes the leader also grant leases to nodes that make no progress, and stay in
/// office when it makes none itself. Neither causes a wrong decision, but some rules matter only then.
const WITHOUT_GATES: &str = " without gates";

/// A rule that nodes deliberately break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// Its name in the harness.
    pub name: &'static str,
    /// Its name in `crates/base/fault`.
    pub fault: &'static str,
    /// A description of the faulty behavior.
    pub what: &'static str,
    /// How to detect it.
    pub hunt: Detection,
}

/// How a mutant is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detection {
    /// By randomized runs.
    Runs(Runs),
    /// By a scripted scenario that randomized runs rarely reach.
    Scene(Scenario),
}

/// The randomized runs that detect a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Runs {
    /// The name of the workload.
    pub workload: &'static str,
    /// The nemeses.
    pub nemeses: &'static [Nemesis],
    /// Whether nodes that make no progress are refused leases, as in a normal build.
    pub gates: bool,
}

impl Mutant {
    /// Returns the value of the environment variable that enables this mutant.
    pub fn told(&self) -> String {
        let has_gates = match self.hunt {
            Detection::Runs(runs) => runs.gates,
            Detection::Scene(scene) => scene.has_gates(),
        };
        format!("{}{}", self.fault, if has_gates { "" } else { WITHOUT_GATES })
    }
}

/// Returns the violation that detects a mutant. A node that stops itself, or a stall, is not a wrong decision and is
/// ignored.
pub fn noticed(violations: &[Violation]) -> Option<&Violation> {
    violations.iter().find(|violation| ![Rule::Health, Rule::Liveness].contains(&violation.rule))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn mutant_names_are_unique() {
        let mut seen = BTreeSet::new();
        let names = ALL.iter().flat_map(|mutant| [mutant.name, mutant.fault]);
        let repeated: Vec<&str> = names.filter(|name| !seen.insert(*name)).collect();
        // Only this fault has two scenarios. Any other repetition is a copied entry, whose own fault goes untested.
        assert_eq!(repeated, ["UnconfirmedReadIndex"]);
    }

    #[test]
    fn every_scenario_has_a_mutant() {
        let is_for = |scene: &Scenario| ALL.iter().any(|mutant| mutant.hunt == Detection::Scene(*scene));
        assert!(Scenario::ALL.iter().all(is_for));
    }

    #[test]
    fn every_workload_exists() {
        for mutant in ALL {
            if let Detection::Runs(Runs { workload, .. }) = mutant.hunt {
                assert!(crate::workload::find(workload).is_some(), "{workload}");
            }
        }
    }

    #[test]
    fn a_node_that_stopped_itself_does_not_count_as_detection() {
        let of =
            |rule| Violation { rule, key: None, operations: Vec::new(), events: Vec::new(), detail: String::new() };
        assert_eq!(noticed(&[of(Rule::Health)]), None);
        let stale = [of(Rule::Health), of(Rule::AllowAfterRevoke)];
        assert_eq!(noticed(&stale).map(|violation| violation.rule), Some(Rule::AllowAfterRevoke));
    }
}
