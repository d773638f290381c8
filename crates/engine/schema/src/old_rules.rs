//! What differs in `Edition::V8`, whose entries store their diagnostics.
//!
//! INVARIANT: stored logs replay by this code, so its results never change.

pub(crate) mod phrases;
pub(crate) mod wording;
