//! The commands.

pub(crate) mod check;
mod child;
pub(crate) mod doctor;
mod external;
pub(crate) mod list;
pub(crate) mod matrix;
pub(crate) mod mutants;
mod output;
pub(crate) mod report;
pub(crate) mod run;

use std::process::ExitCode;

use portcullis_jepsen::verdict::{Assessment, Verdict};

/// The exit status of a run that neither passed nor failed.
const UNDECIDED: u8 = 2;

/// Prints a judgement and returns its exit status.
fn tell(assessment: &Assessment) -> ExitCode {
    output::line(assessment);
    exit_status(assessment.verdict)
}

/// Returns the exit status for a verdict.
fn exit_status(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Pass => ExitCode::SUCCESS,
        Verdict::Fail => ExitCode::FAILURE,
        Verdict::Unknown | Verdict::Rejected => ExitCode::from(UNDECIDED),
    }
}
