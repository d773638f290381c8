//! Chooses the wording of a diagnostic by edition.

use crate::edition::Edition;
use crate::error::Error;
use crate::old_rules::{phrases, wording};
use crate::problem::ProblemKind;

impl Error {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording::error(&phrases::error(self)) } else { self.to_string() }
    }
}

impl ProblemKind {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording::problem(&phrases::problem(self)) } else { self.to_string() }
    }
}
