//! Chooses the wording of a diagnostic by edition.

use crate::edition::Edition;
use crate::error::Error;
use crate::problem::ProblemKind;
use crate::{phrases_v8, wording_v8};

impl Error {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording_v8::error(&phrases_v8::error(self)) } else { self.to_string() }
    }
}

impl ProblemKind {
    /// Returns the message in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording_v8::problem(&phrases_v8::problem(self)) } else { self.to_string() }
    }
}
