//! The reasons of the error domain `portcullis`, each with its code, meaning and remedy. `docs/reference/errors.md` is
//! generated from them.
//!
//! The state machine, the node and the transport are below this crate and name their reasons as text. Tests compare
//! those with these declarations.

use crate::{Code, Error};

/// Declares a constant for each reason, and the sections of the reference page. A section may have a note.
macro_rules! reasons {
    ($($title:literal $(, $note:literal)? { $($name:ident: $($code:ident)|+, $meaning:literal, $remedy:literal;)+ })+) => {
        $($(
            pub const $name: super::Reason =
                super::Reason { name: stringify!($name), codes: &[$(crate::Code::$code),+] };
        )+)+

        pub(super) const SECTIONS: &[super::Section] = &[$(super::Section {
            title: $title,
            notes: &[$($note)?],
            entries: &[$(($name, $meaning, $remedy)),+],
        }),+];
    };
}

mod cluster;
mod data;
mod governance;
#[cfg(test)]
mod tests;

pub use cluster::*;
pub use data::*;
pub use governance::*;

/// A machine-readable reason for an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason {
    pub name: &'static str,
    /// The usual code comes first.
    codes: &'static [Code],
}

#[cfg_attr(not(test), expect(dead_code, reason = "only the test that generates the page reads the text"))]
struct Section {
    title: &'static str,
    notes: &'static [&'static str],
    /// Each reason with its meaning and remedy.
    entries: &'static [(Reason, &'static str, &'static str)],
}

impl Reason {
    /// Returns an error with this reason and its usual code.
    pub fn error(self, message: String) -> Error {
        Error::new(self.codes[0], self.name, message)
    }
}

/// Returns an error for a reason that a lower layer names as text.
pub(crate) fn named(code: Code, name: &str, message: String) -> Error {
    let is_declared = |reason: Reason| reason.name == name && reason.codes.contains(&code);
    debug_assert!(reasons().any(is_declared), "the reason {name} is not declared with the code {code:?}");
    Error::new(code, name, message)
}

fn sections() -> impl Iterator<Item = &'static Section> {
    [data::SECTIONS, governance::SECTIONS, cluster::SECTIONS].into_iter().flatten()
}

fn reasons() -> impl Iterator<Item = Reason> {
    sections().flat_map(|section| section.entries).map(|(reason, ..)| *reason)
}
