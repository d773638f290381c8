//! The guards of a write. The leader evaluates them, and `apply` only copies its verdict, so the evaluator is no part of the state
//! machine.

use std::fmt;

use portcullis_model::Guard;
use serde::{Deserialize, Serialize};

use super::precondition::Expected;
use crate::command::Stop;
use crate::{Precondition, Refusal, State};

/// The field of a write's metadata that lists its guards. No caller may set it, so that an auditor can rely on it.
pub const ONLY_IF: &str = "portcullis_only_if";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guards {
    pub checks: Vec<Guard>,
    pub verdict: GuardVerdict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardVerdict {
    /// The leader could not evaluate them, as during a move. The write is refused, and the refusal is not final.
    Unevaluated,
    Allowed,
    Refused(FailedGuard),
}

/// It holds no names, because refusals are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedGuard {
    /// Its position among the guards, from 0.
    pub position: usize,
    pub result: GuardResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardResult {
    Denied,
    Conditional,
    /// The check failed with this error reason.
    Failed(String),
}

impl Guards {
    pub fn among(preconditions: &[Precondition]) -> Option<&Self> {
        preconditions.iter().find_map(|it| if let Precondition::Guards(guards) = it { Some(&**guards) } else { None })
    }

    pub(crate) fn check(&self, state: &impl State) -> Result<(), Stop> {
        match &self.verdict {
            GuardVerdict::Allowed => Ok(()),
            GuardVerdict::Refused(failed) => Err(self.refusal(failed).into()),
            GuardVerdict::Unevaluated => Err(Refusal::RightsChanged(state.rights_reduced()?).into()),
        }
    }

    pub(crate) fn refusal(&self, failed: &FailedGuard) -> Refusal {
        let what = self.checks.get(failed.position).map_or_default(|guard| format!("`{guard}`"));
        Refusal::PreconditionFailed { what, expected: Expected::Allows(failed.clone()) }
    }
}

impl fmt::Display for FailedGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "(guard {}) ", self.position.saturating_add(1))?;
        match &self.result {
            GuardResult::Denied => f.write_str("is denied"),
            GuardResult::Conditional => {
                f.write_str("is conditional: add the missing parameters to the guard's context")
            }
            GuardResult::Failed(reason) => write!(f, "failed with `{reason}`: run the check by itself to see why"),
        }
    }
}
