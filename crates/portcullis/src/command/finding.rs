//! The results that every verification of a log can have.

use std::process::ExitCode;

use portcullis_cli::output;

/// The exit status of `verify` when it detects tampering.
pub(super) const NOT_INTACT: u8 = 1;

/// The result of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Intact,
    Changed,
    CannotTell,
}

impl Finding {
    /// `shows_change` is `None` if the verification found no problem.
    pub(super) fn of(shows_change: Option<bool>) -> Self {
        match shows_change {
            None => Self::Intact,
            Some(true) => Self::Changed,
            Some(false) => Self::CannotTell,
        }
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Intact => "intact",
            Self::Changed => "NOT INTACT",
            Self::CannotTell => "CANNOT TELL",
        }
    }

    /// Returns the JSON field `status`.
    pub(super) fn status(self) -> &'static str {
        match self {
            Self::Intact => "intact",
            Self::Changed => "changed",
            Self::CannotTell => "cannotTell",
        }
    }

    pub(super) fn exit_code(self) -> ExitCode {
        match self {
            Self::Intact => ExitCode::SUCCESS,
            Self::Changed => ExitCode::from(NOT_INTACT),
            Self::CannotTell => ExitCode::from(output::FAILED),
        }
    }
}
